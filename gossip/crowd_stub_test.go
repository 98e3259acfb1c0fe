//go:build e2e

package gossip

import (
	"encoding/binary"
	"net"
	"net/netip"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/vmihailenco/msgpack/v5"
)

// extra is a stub member that only answers probes and refutes suspicions. The crowd generates its
// summaries, watermarks and changes.
type extra struct {
	wire.Meta
	conn *net.UDPConn
}

// serve answers the packets that a stub gets.
func (c *crowd) serve(e *extra) {
	packet := make([]byte, 1500)
	for {
		n, from, err := e.conn.ReadFromUDPAddrPort(packet)
		if err != nil {
			return
		}
		for _, message := range messagesIn(packet[len(label()):n]) {
			switch message[0] {
			case mlPing:
				e.acknowledge(message[1:], from)
			case mlSuspect:
				c.refute(message[1:], from)
			}
		}
	}
}

// messagesIn returns memberlist's messages in a packet without its label.
func messagesIn(packet []byte) [][]byte {
	const checksumBytes = 5
	if packet[0] == mlCRC {
		packet = packet[checksumBytes:]
	}
	if packet[0] != mlCompound {
		return [][]byte{packet}
	}
	messages := make([][]byte, packet[1])
	lengths := packet[2:]
	rest := lengths[2*len(messages):]
	for i := range messages {
		length := binary.BigEndian.Uint16(lengths[2*i:])
		messages[i] = rest[:length]
		rest = rest[length:]
	}
	return messages
}

func (e *extra) acknowledge(body []byte, to netip.AddrPort) {
	var ping struct{ SeqNo uint32 }
	if msgpack.Unmarshal(body, &ping) != nil {
		return
	}
	ack := struct {
		SeqNo   uint32
		Payload []byte
	}{ping.SeqNo, binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))}
	e.send(memberMessage(mlAck, ack), to)
}

// refute lets a suspected stub answer the member that spreads the suspicion. Stubs forward no gossip,
// so any stub's hearing of it counts. All stubs share one process, and miss a probe whenever that
// process stalls for a second.
func (c *crowd) refute(body []byte, to netip.AddrPort) {
	var suspicion struct {
		Incarnation uint32
		Node        string
	}
	if msgpack.Unmarshal(body, &suspicion) != nil {
		return
	}
	stub, isStub := c.stubs.Load(suspicion.Node)
	if !isStub {
		return
	}
	e := stub.(*extra)
	addr := e.conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	e.send(aliveMessageOf(suspicion.Incarnation+1, e.Meta, addr.AsSlice(), extraPort), to)
}

func (e *extra) send(message []byte, to netip.AddrPort) {
	_, _ = e.conn.WriteToUDPAddrPort(append(label(), message...), to) // Probes and gossip are repeated.
}
