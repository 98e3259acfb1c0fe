package advisor

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestProposeNumbers covers a NAT that allocates ports in sequence from a block for each client. The
// agent must accept the proposed option free, and the port counter must stay local to each host.
func TestProposeNumbers(t *testing.T) {
	const clients, ports = 10, 512
	blocks := sampledMap("subscribers", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, nil)
	reverse := sampledMap("reverse", mapwatch.Shape{KeyBytes: 6, ValueBytes: 4}, nil)
	var keys, values []byte
	var given [clients]int
	for step := range 60 {
		now := time.Hour + time.Duration(step)*readInterval
		var names, elements []byte
		for i := range clients {
			first := 1024 + i*ports
			names = binary.BigEndian.AppendUint32(names, uint32(0x0a000002+i))
			for _, n := range []int{first + given[i], 0, first, first + ports - 1} {
				elements = binary.NativeEndian.AppendUint16(elements, uint16(n))
			}
		}
		blocks.samples.Add(names, elements, clients, now, now+time.Millisecond, &schema.Host{})
		blocks.samples.EndRead(true)
		reverse.samples.Add(keys, values, len(values)/4, now, now+time.Millisecond, &schema.Host{})
		reverse.samples.EndRead(true)
		i := step * 7 % clients
		keys = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(keys, 0xc0000201), uint16(1024+i*ports+given[i]))
		values = binary.BigEndian.AppendUint32(values, uint32(0x0a000002+i))
		given[i]++
	}
	for _, m := range []*natMap{blocks, reverse} {
		m.has = func(key []byte) bool { return m == reverse || key[0] == 10 }
	}
	var shared []option.MapConfig
	for _, p := range propose([]observation{blocks.observation, reverse.observation}) {
		if !p.Shared {
			t.Fatalf("%s is not shared: %s", p.Name, p.Why)
		}
		shared = append(shared, p.MapConfig)
	}
	if got, want := shared[0].Fields, "value[0:2]: local initial"; got != want {
		t.Errorf("the subscribers have fields %q, want %q", got, want)
	}
	if got, want := shared[1].Free, "/sys/fs/bpf/nat/subscribers=ntohs(key[4:6]) from value[4:6] to value[6:8] at value[0:2] of value[0:4]"; got != want {
		t.Errorf("the ports are from %q, want %q", got, want)
	}
	wantValid(t, shared)
}

// TestProposeQuietQueue checks that the code alone shows where the ports of a queue go if no
// connection begins, provided that the code is unambiguous.
func TestProposeQuietQueue(t *testing.T) {
	takes := func(at int, queue uint32) code.Use {
		return code.Use{Member: code.Member{Key: true, At: at, Bytes: 2}, Does: code.TakesPort, From: code.Member{Map: queue, Bytes: 2}, Swapped: true}
	}
	for _, test := range []struct {
		uses []code.Use
		want string
	}{
		{[]code.Use{takes(4, 7)}, "/sys/fs/bpf/nat/free=ntohs(key[4:6])"},
		{[]code.Use{takes(4, 7), takes(2, 7)}, ""},
		{[]code.Use{takes(4, 7), takes(4, 8)}, ""},
		{[]code.Use{takes(4, 8)}, ""},
	} {
		queue := observation{target: "/sys/fs/bpf/nat/free", Description: mapwatch.Description{ID: 7}, err: mapwatch.ErrType, pool: &sample.Pool{Bytes: 2}}
		queue.pool.See([]byte{1, 2}, time.Hour)
		reverse := sampledMap("reverse", mapwatch.Shape{KeyBytes: 6, ValueBytes: 4}, nil)
		reverse.samples.Uses = append(test.uses, code.Use{Member: code.Member{Key: true, Bytes: 6}, Does: code.Inserts})
		if p := propose([]observation{queue, reverse.observation})[0]; p.Name != "reverse" || p.Free != test.want {
			t.Errorf("%v: %s has free %q, want %q", test.uses, p.Name, p.Free, test.want)
		}
	}
}

// TestProposeQuietCounter checks that the code alone raises a question about the option free for a
// global variable, if no connection begins.
func TestProposeQuietCounter(t *testing.T) {
	bss := sampledMap("bss", mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 16, MaxEntries: 1}, nil)
	bss.Globals, bss.samples.Uses = true, []code.Use{{Member: code.Member{At: 8, Bytes: 8}, Does: code.Adds}, {Member: code.Member{Bytes: 12}, Does: code.Sends}}
	if q := propose([]observation{bss.observation})[0].Questions; len(q) != 1 || !strings.Contains(q[0], "bss=PORT from LOWEST to HIGHEST at value[8:16]'") {
		t.Errorf("questions: %q", q)
	}
}
