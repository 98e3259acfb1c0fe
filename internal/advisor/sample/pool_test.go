package sample

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// pooled simulates a NAT table, whose elements have a protocol, a client port and a public port,
// and its queues of free ports.
type pooled struct {
	Watched
	dice     *rand.Rand
	elements map[string]string
	queues   []*[]uint16
	pools    []*Pool
	now      time.Duration
}

func newPooled(queues ...*[]uint16) *pooled {
	p := &pooled{Watched: Watched{Key: schema.Type{Bytes: 8}, Value: schema.Type{Bytes: 8}}, dice: rand.New(rand.NewPCG(1, 2)), elements: make(map[string]string), now: time.Hour, queues: queues}
	for range queues {
		p.pools = append(p.pools, &Pool{Bytes: 4})
	}
	return p
}

func shuffled(p *rand.Rand, from, to int) *[]uint16 {
	var all []uint16
	for _, i := range p.Perm(to - from) {
		all = append(all, uint16(from+i))
	}
	return &all
}

// add inserts a connection with a public port.
func (p *pooled) add(protocol byte, public uint16) {
	key := string(binary.BigEndian.AppendUint16([]byte{10, 0, 0, byte(p.dice.IntN(9)), protocol, 0}, uint16(p.dice.IntN(1<<16))))
	p.elements[key] = string(append(binary.BigEndian.AppendUint16([]byte{1, 2}, public), 0, 0, 0, 0))
}

// watch samples the map and the front of each queue.
func (p *pooled) watch() {
	for i, q := range p.queues {
		var next []byte
		if len(*q) > 0 {
			next = append(binary.NativeEndian.AppendUint16(nil, (*q)[0]), 0, 0)
		}
		p.pools[i].See(next, p.now)
	}
	var keys, values []byte
	for key, value := range p.elements {
		keys, values = append(keys, key...), append(values, value...)
	}
	p.Add(keys, values, len(p.elements), p.now+time.Millisecond, p.now+2*time.Millisecond, &schema.Host{})
	p.EndRead(true)
}

func take(q *[]uint16) (port uint16) {
	port, *q = (*q)[0], (*q)[1:]
	return port
}

// TestTakesBothWays covers a map with two elements for each port, one for each direction, and a
// queue that few connections use. One element has the public port in its key, and the other has the
// client's port in the same place.
func TestTakesBothWays(t *testing.T) {
	dice := rand.New(rand.NewPCG(3, 4))
	for takes := minAllocated; takes < 20; takes++ {
		p := newPooled(shuffled(dice, 1024, 9000), shuffled(dice, 1024, 9000))
		for i := range takes + 1 {
			p.watch()
			p.now += 300 * time.Millisecond
			for j, protocol := range []byte{17, 6, 6, 6, 6} {
				public := string(binary.NativeEndian.AppendUint16(nil, take(p.queues[min(j, 1)])))
				client := string(binary.NativeEndian.AppendUint16(nil, uint16(30000+100*i+j)))
				p.elements[string([]byte{0, protocol})+public+"wan0"] = "\x00\x00" + client + "lan0"
				p.elements[string([]byte{1, protocol})+client+"lan0"] = "\x00\x00" + public + "wan0"
			}
			p.now += 400 * time.Millisecond
		}
		taken, _ := p.Takes(p.pools[0])
		if got, want := fmt.Sprint(taken.Port, taken.When, taken.Unclear), "key[2:4]+0x0000[key[0:1]=0 key[1:2]=17] []"; got != want {
			t.Errorf("%d ports: %s, want %s", takes, got, want)
		}
		if once := (Taken{Port: "value[2:4]", When: []string{"a", "b", "c"}}); taken.Compare(once) <= 0 {
			t.Errorf("%d ports: it is better than a map with one element for each port", takes)
		}
	}
}

// TestTakes checks that ports that programs take from a queue for new elements are found, and that
// other uses of a queue are not mistaken for that.
func TestTakes(t *testing.T) {
	dice := rand.New(rand.NewPCG(3, 4))
	for name, test := range map[string]struct {
		step func(p *pooled, i int)
		want string // want is the result for the first queue.
	}{
		"free ports": {func(p *pooled, _ int) { p.add(6, take(p.queues[0])) }, "ntohs(value[2:4])+0x0000"},
		"many at a time": {func(p *pooled, _ int) {
			for range 8 {
				p.add(6, take(p.queues[0]))
			}
		}, "ntohs(value[2:4])+0x0000"},
		"most connections end between two reads": {func(p *pooled, i int) {
			if port := take(p.queues[0]); i%5 == 0 {
				p.add(6, port)
			}
		}, "ntohs(value[2:4])+0x0000"},
		"a queue for each protocol": {func(p *pooled, _ int) {
			p.add(6, take(p.queues[0]))
			p.add(17, take(p.queues[1]))
		}, "ntohs(value[2:4])+0x0000 when key[4:5]=6"},
		"one protocol has come to higher ports": {func(p *pooled, i int) {
			if i == 0 {
				*p.queues[0], *p.queues[1] = *shuffled(p.dice, 0x8100, 0x8200), *shuffled(p.dice, 0x8000, 0x8100)
				return
			}
			p.add(6, take(p.queues[0]))
			p.add(17, take(p.queues[1]))
			p.add(6, uint16(0x8000+i)) // This port looks as if it had been taken earlier.
		}, "ntohs(value[2:4])+0x0000 when key[4:5]=6"},
		"one queue for two protocols": {func(p *pooled, i int) { p.add([]byte{6, 17}[i%2], take(p.queues[0])) }, "ntohs(value[2:4])+0x0000"},
		"a protocol that is rare": {func(p *pooled, i int) {
			if i%20 == 7 {
				p.add(17, take(p.queues[1]))
			}
			for range 8 {
				p.add(6, take(p.queues[0]))
			}
		}, "ntohs(value[2:4])+0x0000 unclear key[4:5]=17"},
		"events: programs tell what is new": {func(p *pooled, i int) {
			port := uint16(20000 + 7*i)
			p.add(6, port)
			*p.queues[0] = []uint16{port} // A daemon has consumed the previous event.
		}, ""},
		"events that are always late": {func(p *pooled, i int) {
			port := uint16(20000 + 7*i)
			p.add(6, port)
			if *p.queues[0] = append(*p.queues[0], port); i == 0 {
				*p.queues[0] = []uint16{5, 6, 7, port}
			}
			take(p.queues[0])
		}, ""},
		"wishes: a daemon adds what is asked for": {func(p *pooled, i int) {
			for len(*p.queues[0]) > 0 {
				p.add(6, take(p.queues[0]))
			}
			if i%2 == 0 {
				*p.queues[0] = []uint16{uint16(20000 + 7*i)}
			}
		}, ""},
		"other ports": {func(p *pooled, i int) {
			take(p.queues[0])
			p.add(6, uint16(p.dice.IntN(1<<16)))
		}, ""},
		"quiet": {func(*pooled, int) {}, ""},
	} {
		p := newPooled(shuffled(dice, 1024, 9000), shuffled(dice, 1024, 9000))
		for i := range 50 {
			p.watch()
			p.now += 300 * time.Millisecond
			test.step(p, i)
			p.now += 400 * time.Millisecond
		}
		got := ""
		if taken, is := p.Takes(p.pools[0]); is {
			got = taken.Port
			for _, of := range []struct {
				word  string
				texts []string
			}{{" when ", taken.When}, {" unclear ", taken.Unclear}} {
				if len(of.texts) > 0 {
					got += of.word + strings.Join(of.texts, " ")
				}
			}
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// TestTakesBeside checks that ports are found in a queue whose items have a use count next to the port.
func TestTakesBeside(t *testing.T) {
	for _, fromQueue := range []bool{true, false} {
		dice := rand.New(rand.NewPCG(3, 4))
		p, others := newPooled(shuffled(dice, 1024, 9000)), shuffled(dice, 1024, 9000)
		for range 30 {
			p.watch()
			port := take(p.queues[0])
			if p.now += 700 * time.Millisecond; !fromQueue {
				port = take(others)
			}
			p.add(6, port)
		}
		for i := range p.pools[0].next {
			f := &p.pools[0].next[i]
			f.value = string([]byte{byte(1 + i%3), 0}) + f.value[:2]
		}
		if _, is := p.Takes(p.pools[0]); is {
			t.Error("no element has all four bytes")
		}
		if got, is := p.TakesBeside(p.pools[0]); is != fromQueue || is && got.Port+" at "+got.At != "ntohs(value[2:4]) at value[2:4]" {
			t.Errorf("from the queue %v: got %+v, %v", fromQueue, got, is)
		}
	}
}
