package node_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestKilledWhileBinding checks that a kill at any moment of rebinding a map causes no false delete and no later loss.
func TestKilledWhileBinding(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const keys = 10_000
	for _, after := range []time.Duration{0, 300, 900, 1000, 1019, 1020, 1021, 1022, 1023, 1025, 1030, 1100, 2000, 2050, 6000} {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 10, simnet.Link{Delay: time.Millisecond})
				a, b := r.StartHost(0), r.StartHost(1)
				for i := range keys {
					a.Write(t, i, i)
				}
				r.Converge(t, 20*time.Second)
				nodetest.Pass(7 * time.Second)
				b.Member.ReplaceMap(mapwatch.Shape{})
				b.Write(t, 7, 1) // This write precedes the capture of the new map, so its age is unknown.
				nodetest.Pass(after * time.Millisecond)
				m := b.Map
				b.Down(true)
				if m.Len() > 10 {
					if err := m.Remove(nodetest.Number(9), 0); err != nil {
						t.Error(err)
					}
				}
				nodetest.Pass(2 * time.Second)
				b.Up()
				nodetest.Pass(30 * time.Second)
				r.Converge(t, 20*time.Second)
				if n := a.Map.Len(); n < keys-1 {
					t.Errorf("%d of %d keys", n, keys)
				}
				if got, _ := a.Map.Get(nodetest.Number(7)); string(got) != string(nodetest.Number(7)) {
					t.Errorf("key 7 is %x", got)
				}
			})
		})
	}
}

// TestBindingStories applies random faults to one member's map, its agent and the network. In the end all maps are equal, no key
// that another member wrote is lost, and each value is one that a program wrote to that key.
func TestBindingStories(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range nodetest.Seeds(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { bindingStory(t, seed) })
		})
	}
}

func bindingStory(t *testing.T, seed uint64) {
	dice := rand.New(rand.NewPCG(seed, 5))
	r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond, Loss: 0.02})
	a := r.Add()
	b := r.PrepareHost(1)
	k := &moody{Kernel: b.Kernel}
	b.Config.Kernel = k
	if seed%2 == 1 {
		b.Config.CapturePins = "/sys/fs/bpf/capture"
	}
	b.Config.Maps = append(b.Config.Maps, node.MapConfig{Name: "late", Target: latePin})
	b.Up()
	c := r.Add()
	var story []string
	log := func(format string, args ...any) {
		story = append(story, fmt.Sprintf(format, args...))
	}
	defer func() {
		if t.Failed() {
			t.Log(strings.Join(story, "; "))
		}
	}()
	const permanent = 1 << 20
	written, kept, last, up, without := map[int]bool{}, 0, 0, true, false
	write := func(n *nodetest.Member, key int) {
		last++
		value := key<<32 | last
		if n.Map.Write(nodetest.Number(key), nodetest.Number(value), 0) == nil {
			written[value] = true
		}
	}
	nodetest.Pass(3 * time.Second)
	for range 60 {
		for range dice.IntN(40) {
			n := []*nodetest.Member{a, b.Member, c}[dice.IntN(3)]
			if key := dice.IntN(50); dice.IntN(3) == 0 {
				_ = n.Map.Remove(nodetest.Number(key), 0)
			} else {
				write(n, key)
			}
		}
		for range 20 {
			write(a, permanent+kept)
			kept++
		}
		nodetest.Pass(time.Duration(dice.IntN(1500)) * time.Millisecond)
		switch what := dice.IntN(11); {
		case what == 0:
			log("replace")
			old := b.Map
			b.Member.ReplaceMap(mapwatch.Shape{})
			for range dice.IntN(20) {
				write(b.Member, dice.IntN(50))
			}
			nodetest.Pass(1100*time.Millisecond + time.Duration(dice.IntN(1500))*time.Millisecond) // the agent has noticed by now
			for key := range old.Content() {
				_ = old.Remove([]byte(key), 0)
			}
		case what == 1:
			log("unpin")
			b.Kernel.Unpin(nodetest.Pin)
		case what == 2 && up:
			kill := dice.IntN(2) == 0
			log("down %t", kill)
			m := b.Map
			b.Down(kill)
			b.Map, up = m, false
		case what == 3 || what == 2:
			if !up {
				log("up")
				m := b.Map
				b.Up()
				b.Map, up = m, true
			}
		case what == 4 && up:
			refuse := dice.IntN(2) == 0
			log("refuse %t", refuse)
			k.refuse.Store(refuse)
		case what == 5:
			k.noReplace.Store(dice.IntN(2) == 0)
			k.beginning.Store(int64(dice.IntN(3)) * int64(time.Second))
			k.ending.Store(int64(dice.IntN(2)) * int64(time.Second))
			log("slow %t %v %v", k.noReplace.Load(), k.beginning.Load(), k.ending.Load())
		case what == 6:
			log("late")
			b.Kernel.AddMap(mapwatch.Shape{Target: latePin})
		case what == 7:
			log("cut")
			r.Net.Partition([]string{a.Addr, c.Addr}, []string{"10.0.0.2:7946"})
		case what == 8:
			log("heal")
			r.Net.Heal()
		case what == 9 && up:
			if without = !without; without {
				log("reload without the late map")
			} else {
				log("reload with the late map")
			}
			b.Config.Maps = []node.MapConfig{{Name: "flows", Target: nodetest.Pin}, {Name: "late", Target: latePin}}
			if without {
				b.Config.Maps = b.Config.Maps[:1]
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // the kernel may be refusing every Watch
			err := b.Reload(ctx, b.Config)
			cancel()
			if err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
		case what == 10:
			size := 8 * (1 + dice.IntN(2))
			log("late with values of %d bytes", size)
			b.Kernel.AddMap(mapwatch.Shape{Target: latePin, ValueBytes: size})
		}
		if !up {
			k.refuse.Store(false) // the agent cannot start without a Watch
		}
	}
	r.Net.Heal()
	k.refuse.Store(false)
	if !up {
		m := b.Map
		b.Up()
		b.Map = m
	}
	b.Member.ReplaceMap(mapwatch.Shape{})
	nodetest.Pass(90 * time.Second)
	r.Converge(t, 2*time.Minute)
	content := a.Map.Content()
	for i := range kept {
		if _, ok := content[string(nodetest.Number(permanent+i))]; !ok {
			t.Fatalf("permanent key %d of %d is lost", i, kept)
		}
	}
	for key, value := range content {
		v := int(binary.BigEndian.Uint64([]byte(value)))
		if k := int(binary.BigEndian.Uint64([]byte(key))); v>>32 != k || !written[v] {
			t.Fatalf("nobody wrote %d at %d", v, k)
		}
	}
}
