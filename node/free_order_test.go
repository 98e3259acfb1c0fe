package node

import (
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestFreeInventsNothing: if free names the bytes of a port in another order than the queue has them, the agent puts
// nothing there that was never in it, whichever host ends a connection. The status says what to write.
func TestFreeInventsNothing(t *testing.T) {
	for free, way := range map[string]string{
		"key+0x0000":               "write ntohs(key)+0x0000",
		"key[1:2]+key[0:1]+0x0000": "", // this is right
		"0xffff+key":               "must match an item of the queue",
	} {
		t.Run(free, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const first, size = 1024, 1000
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				add := func(free string) *router {
					h := &router{size: size}
					c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 4 * size})
					c.Maps[0].Free = portsPin + "=" + free
					h.lasting = r.prepareLastingOf(c, kernel, m)
					h.ports = kernel.AddMap(mapwatch.Shape{Target: portsPin, Type: mapwatch.TypeQueue, ValueBytes: 4, MaxEntries: 4 * size})
					for port := range uint32(size) {
						if err := h.ports.Push(binary.LittleEndian.AppendUint32(nil, first+port)); err != nil {
							t.Fatal(err)
						}
					}
					h.up()
					return h
				}
				// The program has ports in network byte order in its keys, and in the order of the host in the queue.
				connect := func(h *router, client uint32) []byte {
					for {
						port, err := h.ports.Pop()
						if err != nil {
							t.Fatal(err)
						}
						key := binary.BigEndian.AppendUint16(nil, binary.LittleEndian.Uint16(port))
						if h.m.Insert(key, binary.LittleEndian.AppendUint32(nil, client), 0) == nil {
							return key
						}
						if err := h.ports.Push(port); err != nil { // the other host uses it
							t.Fatal(err)
						}
					}
				}
				end := func(h *router, key []byte) {
					if err := h.m.Remove(key, 0); err != nil {
						t.Fatal(err)
					}
					if err := h.ports.Push(binary.LittleEndian.AppendUint32(nil, uint32(binary.BigEndian.Uint16(key)))); err != nil {
						t.Fatal(err)
					}
				}
				a, b := add("ntohs(key)+0x0000"), add(free)
				pass(5 * time.Second)
				var theirs [][]byte
				for client := range uint32(60) {
					theirs = append(theirs, connect(a, client))
				}
				pass(3 * time.Second)
				for client := range uint32(15) { // less than what shows the mistake by itself
					theirs = append(theirs, connect(b, 1000+client))
				}
				pass(3 * time.Second)
				if problem := b.state(t).Error; !strings.Contains(problem, way) || way == "" && problem != "" {
					t.Errorf("the status says %q, want %s", problem, way)
				}
				for _, key := range theirs {
					end(a, key)
				}
				pass(5 * time.Second)
				for _, port := range b.ports.Free() {
					if n := binary.LittleEndian.Uint32(port); n < first || n >= first+size {
						t.Errorf("the queue has %x, which was never in it", port)
					}
				}
				if problem := a.state(t).Error; problem != "" {
					t.Errorf("where free is right, the status says %q", problem)
				}
			})
		})
	}
}
