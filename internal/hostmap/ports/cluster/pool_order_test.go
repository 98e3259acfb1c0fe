package cluster

import (
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFreeInventsNothing gives the option "free" the wrong byte order. The agent must push no port
// that the queue never had, whichever host ends a connection, and the status must suggest the
// correct option.
func TestFreeInventsNothing(t *testing.T) {
	for free, way := range map[string]string{
		"key+0x0000":               "write ntohs(key)+0x0000",
		"key[1:2]+key[0:1]+0x0000": "", // this is right
		"0xffff+key":               "must match an item of the queue",
	} {
		t.Run(free, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const first, size = 1024, 1000
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				add := func(free string) *nodetest.Router {
					h := &nodetest.Router{Size: size}
					c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 4 * size})
					c.Maps[0].Free = nodetest.PortsPin + "=" + free
					h.Host = r.HostOf(c, kernel, m)
					h.Ports = kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin, Type: mapwatch.TypeQueue, ValueBytes: 4, MaxEntries: 4 * size})
					for port := range uint32(size) {
						if err := h.Ports.Push(binary.LittleEndian.AppendUint32(nil, first+port)); err != nil {
							t.Fatal(err)
						}
					}
					h.Up()
					return h
				}
				// The program has ports in network byte order in its keys, and in the order of the
				// host in the queue.
				connect := func(h *nodetest.Router, client uint32) []byte {
					for {
						port, err := h.Ports.Pop()
						if err != nil {
							t.Fatal(err)
						}
						key := binary.BigEndian.AppendUint16(nil, binary.LittleEndian.Uint16(port))
						if h.Map.Insert(key, binary.LittleEndian.AppendUint32(nil, client), 0) == nil {
							return key
						}
						if err := h.Ports.Push(port); err != nil { // the other host uses it
							t.Fatal(err)
						}
					}
				}
				end := func(h *nodetest.Router, key []byte) {
					if err := h.Map.Remove(key, 0); err != nil {
						t.Fatal(err)
					}
					if err := h.Ports.Push(binary.LittleEndian.AppendUint32(nil, uint32(binary.BigEndian.Uint16(key)))); err != nil {
						t.Fatal(err)
					}
				}
				a, b := add("ntohs(key)+0x0000"), add(free)
				nodetest.Pass(5 * time.Second)
				var theirs [][]byte
				for client := range uint32(60) {
					theirs = append(theirs, connect(a, client))
				}
				nodetest.Pass(3 * time.Second)
				for client := range uint32(15) { // too few to reveal the mistake by themselves
					theirs = append(theirs, connect(b, 1000+client))
				}
				nodetest.Pass(3 * time.Second)
				if problem := b.MapStatus(t).Error; !strings.Contains(problem, way) || way == "" && problem != "" {
					t.Errorf("the status says %q, want %s", problem, way)
				}
				for _, key := range theirs {
					end(a, key)
				}
				nodetest.Pass(5 * time.Second)
				for _, port := range b.Ports.Free() {
					if n := binary.LittleEndian.Uint32(port); n < first || n >= first+size {
						t.Errorf("the queue has %x, which was never in it", port)
					}
				}
				if problem := a.MapStatus(t).Error; problem != "" {
					t.Errorf("where free is right, the status says %q", problem)
				}
			})
		})
	}
}
