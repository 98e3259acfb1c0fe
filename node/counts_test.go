package node_test

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const countedFields = `
value[0:8]: count
value[8:12]: count
`

// counted returns a value with a packet counter, a byte counter modulo 2^32, and a last-writer-wins state.
func counted(packets uint64, bytes, state uint32) []byte {
	value := binary.NativeEndian.AppendUint64(nil, packets)
	return binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(value, bytes), state)
}

// prepareCounting returns a member whose map has countedFields.
func prepareCounting(r *nodetest.Rig, i int, mapType string) *nodetest.Host {
	l := r.PrepareHost(i)
	l.Map = l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapType, KeyBytes: 4, ValueBytes: 16, MaxEntries: 64})
	l.Config.Maps[0].Fields = countedFields
	if l.Map.Shape().IsPerCPU() {
		l.Config.Maps[0].PerCPU = node.PerCPUSum
	}
	return l
}

func countedKey(i int) []byte { return binary.NativeEndian.AppendUint32(nil, uint32(i)) }

// count is a program that counts a packet of 1500 bytes, on any CPU.
func count(t *testing.T, l *nodetest.Host, key int) {
	t.Helper()
	cpu := rand.New(rand.NewPCG(seed.Base(), l.Rig.Packets.Add(1))).Uint32N(uint32(max(l.Map.Shape().CPUs, 1)))
	if err := l.Map.Add(countedKey(key), 0, 8, 1, cpu); err != nil {
		t.Fatal(err)
	}
	if err := l.Map.Add(countedKey(key), 8, 4, 1500, cpu); err != nil {
		t.Fatal(err)
	}
}

// readCounted returns a value in the format of counted, summed over all CPUs. All CPUs must have the same state.
func readCounted(l *nodetest.Host, key int) []byte {
	element, there := l.Map.Get(countedKey(key))
	shape := l.Map.Shape()
	if !there || shape.CPUs == 0 {
		return element
	}
	var packets uint64
	var bytes uint32
	state := binary.NativeEndian.Uint32(element[12:])
	for cpu := range shape.CPUs {
		value := shape.Slot(element, cpu)
		packets += binary.NativeEndian.Uint64(value)
		bytes += binary.NativeEndian.Uint32(value[8:])
		if binary.NativeEndian.Uint32(value[12:]) != state {
			return element
		}
	}
	return counted(packets, bytes, state)
}

// wantCounted waits until each host has this value at a key.
func wantCounted(t *testing.T, hosts []*nodetest.Host, key int, want []byte) {
	t.Helper()
	for begin := time.Now(); ; nodetest.Pass(100 * time.Millisecond) {
		wrong := ""
		for _, l := range hosts {
			if got := readCounted(l, key); string(got) != string(want) {
				wrong += fmt.Sprintf("\n%s has %x", l.Config.Node, got)
			}
		}
		if wrong == "" {
			return
		}
		if time.Since(begin) > 2*time.Minute {
			t.Fatalf("key %d: want %x%s", key, want, wrong)
		}
	}
}

// TestCountFields lets programs on three hosts count packets while their agents run, are killed or are cut off. Every host must
// get the full sum, including the counts of a host that has left for good.
func TestCountFields(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeArray, mapwatch.TypePerCPUHash, mapwatch.TypePerCPUArray} {
		t.Run(mapType, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond, Loss: 0.1})
				var hosts []*nodetest.Host
				for i := range 3 {
					hosts = append(hosts, prepareCounting(r, i, mapType))
				}
				if err := hosts[0].Map.Write(countedKey(1), counted(10, 15000, 7), 0); err != nil { // before there was an agent
					t.Fatal(err)
				}
				for _, l := range hosts {
					l.Up()
				}
				wantCounted(t, hosts, 1, counted(10, 15000, 7))
				packets := 10
				for round := range 60 {
					for i, l := range hosts {
						for range i + 1 {
							count(t, l, 1)
							packets++
						}
					}
					switch l := hosts[round%3]; round % 20 {
					case 3:
						l.Down(true)
					case 6:
						hosts[(round-3)%3].Up()
					case 10:
						cut := []string{l.Config.Bind.String()}
						var rest []string
						for _, other := range hosts {
							if other != l {
								rest = append(rest, other.Config.Bind.String())
							}
						}
						r.Net.Partition(cut, rest)
					case 14:
						r.Net.Heal()
					case 18:
						l.Down(false)
						l.Up()
					}
					nodetest.Pass(300 * time.Millisecond)
				}
				sum := counted(uint64(packets), uint32(1500*packets), 7)
				wantCounted(t, hosts, 1, sum)
				hosts[2].Down(false)
				hosts = hosts[:2]
				hosts[0].Down(true)
				hosts[0].Up()
				count(t, hosts[1], 1)
				wantCounted(t, hosts, 1, counted(uint64(packets+1), uint32(1500*(packets+1)), 7))
			})
		})
	}
}

// TestCountsOfDeleted checks that deleting an element deletes its counts on all hosts, so that a new element begins at 0. If the
// delete is undone, the counts stay.
func TestCountsOfDeleted(t *testing.T) {
	need.Long(t)
	for _, deletes := range []node.Deletes{node.DeletesAll, node.DeletesNone} {
		t.Run(string(deletes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				var hosts []*nodetest.Host
				for i := range 3 {
					l := prepareCounting(r, i, mapwatch.TypeHash)
					l.Config.Maps[0].Deletes = deletes
					nodetest.Forgets(&l.Config)
					l.Up()
					hosts = append(hosts, l)
				}
				nodetest.Pass(5 * time.Second)
				insert := func(l *nodetest.Host) {
					t.Helper()
					if err := l.Map.Insert(countedKey(1), counted(1, 1500, 7), 0); err != nil {
						t.Fatal(err)
					}
				}
				insert(hosts[0])
				nodetest.Pass(time.Second)
				for _, l := range hosts {
					count(t, l, 1)
				}
				wantCounted(t, hosts, 1, counted(4, 6000, 7))
				for i, l := range hosts {
					if err := l.Map.Remove(countedKey(1), 0); err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(5 * time.Second)
					if deletes == node.DeletesNone {
						count(t, l, 1)
						wantCounted(t, hosts, 1, counted(uint64(5+i), uint32(1500*(5+i)), 7))
						continue
					}
					wantCounted(t, hosts, 1, nil)
					insert(hosts[(i+1)%3])
					nodetest.Pass(3 * time.Second)
					count(t, l, 1)
					wantCounted(t, hosts, 1, counted(2, 3000, 7))
				}
				nodetest.Pass(5 * time.Minute) // tombstones are collected
				for _, l := range hosts {
					if n, tombstones := l.CountsStore("flows").Len(); n > 3 || tombstones > 0 {
						t.Errorf("%s still has %d counts and %d deletes of counts", l.Config.Node, n, tombstones)
					}
				}
			})
		})
	}
}

// TestCountsSetToZero checks that a counter never falls below zero when programs on two hosts reset it at once.
func TestCountsSetToZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := []*nodetest.Host{prepareCounting(r, 0, mapwatch.TypeHash), prepareCounting(r, 1, mapwatch.TypeHash)}
		for _, l := range hosts {
			l.Up()
		}
		nodetest.Pass(5 * time.Second)
		if err := hosts[0].Map.Write(countedKey(1), counted(100, 0, 7), 0); err != nil {
			t.Fatal(err)
		}
		wantCounted(t, hosts, 1, counted(100, 0, 7))
		for _, l := range hosts {
			if err := l.Map.Poke(countedKey(1), counted(0, 0, 7)); err != nil {
				t.Fatal(err)
			}
		}
		for range 50 {
			nodetest.Pass(100 * time.Millisecond)
			for _, l := range hosts {
				if got := int64(binary.NativeEndian.Uint64(readCounted(l, 1))); got < 0 {
					t.Fatalf("%s counts %d packets", l.Config.Node, got)
				}
			}
		}
		wantCounted(t, hosts, 1, counted(0, 0, 7))
	})
}

// TestCountsInNewMap checks that counters get their sums back after a boot or in a replaced map. With loader=fresh, they also
// get what the new map has counted by then.
func TestCountsInNewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := []*nodetest.Host{prepareCounting(r, 0, mapwatch.TypeHash), prepareCounting(r, 1, mapwatch.TypeHash)}
		for _, l := range hosts {
			l.Config.Maps[0].Loader = "fresh"
			l.Up()
		}
		nodetest.Pass(5 * time.Second)
		if err := hosts[0].Map.Write(countedKey(1), counted(100, 150000, 7), 0); err != nil {
			t.Fatal(err)
		}
		wantCounted(t, hosts, 1, counted(100, 150000, 7))
		count(t, hosts[1], 1)
		wantCounted(t, hosts, 1, counted(101, 151500, 7))
		for i, l := range hosts {
			l.Map = l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, KeyBytes: 4, ValueBytes: 16, MaxEntries: 64})
			if err := l.Map.Write(countedKey(1), counted(10, 15000, 7), 0); err != nil {
				t.Fatal(err)
			}
			packets := 101 + 10*(i+1)
			wantCounted(t, hosts, 1, counted(uint64(packets), uint32(1500*packets), 7))
		}
	})
}

// TestCountsWithoutState checks that no count is lost when agents without a state directory are killed. A member's own counts are
// in its kernel map, and other members resend theirs.
func TestCountsWithoutState(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := []*nodetest.Host{prepareCounting(r, 0, mapwatch.TypeArray), prepareCounting(r, 1, mapwatch.TypeArray)}
		for _, l := range hosts {
			l.Up()
		}
		packets := 0
		for round := range 20 {
			for _, l := range hosts {
				count(t, l, 1)
				packets++
			}
			l := hosts[round%2]
			l.Down(true)
			count(t, l, 1)
			packets++
			l.Disk = fakefs.New()
			l.Up()
			nodetest.Pass(7 * time.Second)
		}
		wantCounted(t, hosts, 1, counted(uint64(packets), uint32(1500*packets), 0))
	})
}

// TestCountsShown checks that users see one element with its sum.
func TestCountsShown(t *testing.T) {
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeArray} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			hosts := []*nodetest.Host{prepareCounting(r, 0, mapType), prepareCounting(r, 1, mapType)}
			for _, l := range hosts {
				l.Up()
			}
			nodetest.Pass(5 * time.Second)
			if err := hosts[0].Map.Write(countedKey(1), counted(5, 7500, 0), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(3 * time.Second)
			count(t, hosts[1], 1)
			sum := counted(6, 9000, 0)
			wantCounted(t, hosts, 1, sum)
			for _, l := range hosts {
				if s := l.MapStatus(t); s.Entries != 1 || s.Error != "" {
					t.Errorf("%s, %s: %d entries, error %q", mapType, l.Config.Node, s.Entries, s.Error)
				}
				var all []node.Entry
				if err := l.Entries(t.Context(), "flows", false, func(some []node.Entry) error { all = append(all, some...); return nil }); err != nil {
					t.Fatal(err)
				}
				one, err := l.Entry(t.Context(), "flows", countedKey(1))
				if err != nil {
					t.Fatal(err)
				}
				want := hex.EncodeToString(sum)
				if len(all) != 1 || all[0].Value != want || one.Value != want || one.Kernel.Value != want {
					t.Errorf("%s, %s: want the value %s, have %+v and %+v", mapType, l.Config.Node, want, all, one)
				}
				status, err := l.Status(t.Context())
				if err != nil || !status.InSync || len(status.Maps) != 1 {
					t.Errorf("%s, %s: in sync %v, %d maps (%v)", mapType, l.Config.Node, status.InSync, len(status.Maps), err)
				}
			}
		})
	}
}

// TestCountsTakeOver checks that a takeover writes other hosts' elements with their sums, including elements that a program on
// the standby had removed.
func TestCountsTakeOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := []*nodetest.Host{prepareCounting(r, 0, mapwatch.TypeHash), prepareCounting(r, 1, mapwatch.TypeHash)}
		for _, l := range hosts {
			l.Config.Maps[0].Apply = node.ApplyTakeover
			l.Up()
		}
		nodetest.Pass(3 * time.Second)
		hosts[0].GiveRole(t, node.RoleActive)
		if err := hosts[0].Map.Write(countedKey(1), counted(10, 15000, 7), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Second)
		packets := 10
		for round := range 4 {
			from, to := hosts[round%2], hosts[(round+1)%2]
			count(t, from, 1)
			packets++
			nodetest.Pass(3 * time.Second)
			if _, there := to.Map.Get(countedKey(1)); there {
				t.Fatalf("round %d: the host on standby has the element", round)
			}
			from.GiveRole(t, node.RoleStandby)
			to.GiveRole(t, node.RoleActive)
			nodetest.Pass(3 * time.Second)
			wantCounted(t, []*nodetest.Host{to}, 1, counted(uint64(packets), uint32(1500*packets), 7))
			if err := from.Map.Remove(countedKey(1), 0); err != nil { // it sees no packets
				t.Fatal(err)
			}
			nodetest.Pass(3 * time.Second)
		}
	})
}

// TestCountsExpire checks that an element stays on all hosts while one host counts in it. Afterwards it expires everywhere with
// its counts, even if a host that counted is gone.
func TestCountsExpire(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*nodetest.Host
		for i := range 3 {
			l := prepareCounting(r, i, mapwatch.TypeHash)
			l.Config.Maps[0].Refresh, l.Config.Maps[0].Expire = 15*time.Second, time.Minute
			l.Up()
			hosts = append(hosts, l)
		}
		nodetest.Pass(5 * time.Second)
		if err := hosts[0].Map.Write(countedKey(1), counted(1, 1500, 7), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Second)
		packets := 1
		for range 60 {
			count(t, hosts[2], 1)
			packets++
			nodetest.Pass(5 * time.Second)
		}
		wantCounted(t, hosts, 1, counted(uint64(packets), uint32(1500*packets), 7))
		hosts[2].Down(true)
		hosts = hosts[:2]
		nodetest.Pass(5 * time.Minute)
		wantCounted(t, hosts, 1, nil)
		for _, l := range hosts {
			if entries, _ := l.CountsStore("flows").Len(); entries != 0 {
				t.Errorf("%s still has %d counts", l.Config.Node, entries)
			}
		}
	})
}
