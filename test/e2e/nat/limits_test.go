//go:build e2e

package nat

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/poll"
)

const (
	limit          = 50 // packets a second that the NAT lets a client send, if it has windows
	stretchSeconds = 20 // rate judges the packets of so long at once
)

// spray is UDP traffic of the client that passes both gateways in turn. Each packet has a label.
type spray struct {
	mu            sync.Mutex
	sent, arrived map[int64]int // by label
}

// spray sends so many packets a second until the test ends. label returns that of the next one.
func (n *network) spray(rate int, label func() int64) *spray {
	s := &spray{sent: make(map[int64]int), arrived: make(map[int64]int)}
	var client, server net.PacketConn
	n.client.Do(func() (err error) { client, err = net.ListenPacket("udp4", clientAddress+":0"); return err })
	n.server.Do(func() (err error) { server, err = net.ListenPacket("udp4", ":7000"); return err })
	var running sync.WaitGroup
	n.t.Cleanup(func() { client.Close(); server.Close(); running.Wait() })
	for _, g := range n.gateways() {
		n.client.IP("route add 10.2.%[1]d.2 via 10.1.%[1]d.1", g.number)
	}
	running.Go(func() {
		for i, begin := 0, time.Now(); ; i++ {
			time.Sleep(time.Until(begin.Add(time.Duration(i) * time.Second / time.Duration(rate))))
			l, to := label(), &net.UDPAddr{IP: net.IPv4(10, 2, byte(n.gateways()[i%2].number), 2), Port: 7000}
			if _, err := client.WriteTo(binary.BigEndian.AppendUint64(nil, uint64(l)), to); err != nil {
				return
			}
			s.note(s.sent, l)
		}
	})
	running.Go(func() {
		for packet := make([]byte, 8); ; {
			if _, _, err := server.ReadFrom(packet); err != nil {
				return
			}
			s.note(s.arrived, int64(binary.BigEndian.Uint64(packet)))
		}
	})
	return s
}

func (s *spray) note(counts map[int64]int, label int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts[label]++
}

func (s *spray) count(label int64) (sent, arrived int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent[label], s.arrived[label]
}

// ban: a ban that lasts longer than expire holds on both gateways until its end, and then goes.
func ban(n *network, _ habits) {
	const lasts = 3 * expire
	t, end := n.t, time.Now().Add(lasts)
	must(t, n.a.Bans.Put(clientKey(), natBan{Until: uint64(n.a.Now() + lasts)}))
	poll.Eventually(t, patience, "b has the ban", func() error {
		return poll.Want(n.b.elements(n.b.Bans) == 1, "")
	})
	const banned, unclear, free = 0, 1, 2
	s := n.spray(10, func() int64 {
		switch left := time.Until(end); {
		case left > 3*time.Second: // a packet may wait for a CPU before it leaves
			return banned
		case left > -time.Second:
			return unclear
		}
		return free
	})
	poll.Eventually(t, patience, "packets pass both gateways again", func() error {
		if sent, arrived := s.count(banned); arrived > 0 {
			t.Fatalf("%d of %d packets passed, %v before the end of the ban", arrived, sent, time.Until(end))
		}
		sent, arrived := s.count(free)
		return poll.Want(sent >= 10 && arrived >= sent, fmt.Sprint(arrived, " of ", sent, " did"))
	})
	if sent, _ := s.count(banned); sent == 0 {
		t.Error("the ban was over before the client sent a packet")
	}
	poll.Eventually(t, patience, "no gateway has the ban", func() error {
		return poll.Want(n.a.elements(n.a.Bans)+n.b.elements(n.b.Bans) == 0, "")
	})
}

// rate: a client sends one and a half times its limit, so each gateway alone would let all pass.
// Together they let the limit pass, within 10 %. A busy machine may spoil a stretch; then the next
// one counts.
func rate(n *network, _ habits) {
	const want, offered = limit * stretchSeconds, limit * stretchSeconds * 3 / 2
	stretch := func() int64 {
		var now unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_TAI, &now); err != nil {
			panic(err) // the clock exists since Linux 3.10
		}
		return now.Sec / stretchSeconds
	}
	s := n.spray(offered/stretchSeconds, stretch)
	var state string
	poll.Eventually(n.t, patience, "the limit holds for both gateways together", func() error {
		sent, arrived := s.count(stretch() - 1)
		state = fmt.Sprintf("%d of %d packets passed, and the limit is %d", arrived, sent, want)
		return poll.Want(sent >= offered*95/100 && arrived >= want*90/100 && arrived <= want*110/100, state)
	})
	n.t.Log(state)
}
