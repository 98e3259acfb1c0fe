package swim

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
	"github.com/vmihailenco/msgpack/v5"
)

// These tests run the real memberlist. If one fails after an upgrade, memberlist has changed something
// that this package describes. TestPacketWith and TestFrameOf do the same for packets with frames.

// sentStream runs send on a new memberlist, and returns all bytes that the memberlist writes to its
// stream. The stream gets no answer.
func sentStream(n *network, config *memberlist.Config, send func(*agent)) []byte {
	a, other := n.start("a", addrA, config), n.listen(addrB)
	go send(a)
	conn := <-other.StreamCh()
	defer conn.Close()
	stream, _ := io.ReadAll(conn) // The read ends when the sender closes the stream or times out.
	return stream
}

// Opening finds the end of an encrypted memberlist message, and rejects a compressed message.
func TestContractOpening(t *testing.T) {
	send := func(a *agent) { _ = a.SendReliable(nodeAt(addrB), make([]byte, 1000)) }
	virtual(t, func(t *testing.T, n *network) {
		stream := sentStream(n, Config(cluster, keyringOf(1)), send)
		var o Opening
		if err := o.Inspect(stream); err != nil || !o.Complete(int64(len(stream))) || o.Complete(int64(len(stream)-1)) {
			t.Errorf("a stream of %d bytes counts as %d: %v", len(stream), o.length, err)
		}
	})
	virtual(t, func(t *testing.T, n *network) {
		config := Config(cluster, nil)
		config.EnableCompression = true
		if stream := sentStream(n, config, send); new(Opening).Inspect(stream) == nil {
			t.Errorf("a compressed stream passes: %x", stream)
		}
	})
}

// Decoding and re-encoding a push/pull of memberlist loses no field.
func TestContractPushPullFields(t *testing.T) {
	virtual(t, func(t *testing.T, n *network) {
		theirs := sentStream(n, Config(cluster, nil), func(a *agent) { _, _ = a.Join([]string{addrB}) })
		theirs = theirs[labelBytes(theirs):]
		list, err := readPushPull(bytes.NewReader(theirs[1:]), 1)
		if err != nil {
			t.Fatal(err)
		}
		ours := list.Encode()
		if ours[0] != theirs[0] {
			t.Errorf("a push/pull has type %d, want %d", theirs[0], ours[0])
		}
		names := func(message []byte) (names [2][]string) { // names returns the field names of the header and of the first member.
			d := msgpack.NewDecoder(bytes.NewReader(message[1:]))
			for i := range names {
				m, err := d.DecodeMap()
				if err != nil {
					t.Fatal(err)
				}
				names[i] = slices.Sorted(maps.Keys(m))
			}
			return names
		}
		if got, want := names(theirs), names(ours); !reflect.DeepEqual(got, want) {
			t.Errorf("a push/pull has the fields %q, want %q", got, want)
		}
	})
}

// Stream can decode the push/pulls of a join, and memberlist can decode them after they are edited.
func TestContractPushPull(t *testing.T) {
	for _, keys := range []*Keyring{nil, keyringOf(1)} {
		virtual(t, func(t *testing.T, n *network) {
			var editor, answerer cardEditor
			var dialed memberlist.Address
			configA, configB := Config(cluster, keys), Config(cluster, keys)
			for _, c := range []*memberlist.Config{configA, configB} {
				c.DelegateProtocolMin, c.DelegateProtocolMax, c.DelegateProtocolVersion = 2, 4, 3
			}
			configA.Transport = &wrapped{NodeAwareTransport: n.listen(addrA), dialed: func(to memberlist.Address, conn net.Conn) net.Conn {
				dialed = to
				return &Stream{Conn: conn, Cluster: cluster, Keys: keys, MaxMembers: 2, Editor: &editor}
			}}
			configB.Transport = n.accepting(addrB, func(conn net.Conn) net.Conn {
				return &Stream{Conn: conn, Cluster: cluster, Keys: keys, MaxMembers: 2, Editor: &answerer}
			})
			a, b := n.start("a", addrA, configA), n.start("b", addrB, configB)
			n.join(a, JoinTarget("a call", addrB))
			synctest.Wait()
			list := func(name, addr string) PushPull {
				return PushPull{Join: true, Card: []byte("card"), State: []byte("state"), Members: []Member{
					{Name: name, Addr: nodeAt(addr).Addr, Port: 7946, Meta: []byte("meta"), Incarnation: 1, Vsn: []byte{1, 5, Protocol, 2, 4, 3}}}}
			}
			for _, got := range []*PushPull{&answerer.in, &editor.in} {
				for i := range got.Members {
					got.Members[i].Addr = net.IP(got.Members[i].Addr).To4()
				}
			}
			if got, want := []PushPull{answerer.in, editor.in}, []PushPull{list("a", addrA), list("b", addrB)}; !reflect.DeepEqual(got, want) {
				t.Fatalf("keys: %t\ngot  %+v\nwant %+v", keys != nil, got, want)
			}
			if m := editor.in.Members[0]; !m.Alive() {
				t.Errorf("%+v is not alive", m)
			}
			if a.NumMembers() != 2 || b.NumMembers() != 2 || dialed != (memberlist.Address{Name: "a call", Addr: addrB}) {
				t.Errorf("%d and %d members after a join at %+v", a.NumMembers(), b.NumMembers(), dialed)
			}
		})
	}
}

// memberlist writes a message in one call, so the whole message gets the outer encryption layer.
// The receiving memberlist can read the message only through OpenStream.
func TestContractSealedStream(t *testing.T) {
	keys, frame := keyringOf(1), bytes.Repeat([]byte("a frame"), 20000)
	for _, opens := range []bool{true, false} {
		virtual(t, func(t *testing.T, n *network) {
			configA, configB := Config(cluster, keys), Config(cluster, keys)
			configA.Transport = &wrapped{NodeAwareTransport: n.listen(addrA), dialed: func(_ memberlist.Address, conn net.Conn) net.Conn { return keys.SealStream(conn) }}
			if opens {
				configB.Transport = n.accepting(addrB, unsealOnly(keys))
			}
			a, b := n.start("a", addrA, configA), n.start("b", addrB, configB)
			_ = a.SendReliable(nodeAt(addrB), frame) // b may close first
			synctest.Wait()
			if arrived := len(b.frames) == 1 && bytes.Equal(<-b.frames, frame); arrived != opens {
				t.Errorf("opened: %t, arrived: %t; %q", opens, arrived, b.logged())
			}
		})
	}
}

// The outer encryption layer keeps memberlist's packets within PacketOverhead. memberlist refuses a
// packet that still has the outer layer, or that Disarm has changed.
func TestContractPackets(t *testing.T) {
	keys, frame := keyringOf(1), []byte("a frame")
	packet := packetOf(t, frame, cluster, keys)
	sealed, err := keys.SealPacket(packet)
	if err != nil || len(sealed) > len(frame)+PacketOverhead(cluster) || !bytes.Equal(keys.OpenPacket(sealed), packet) {
		t.Errorf("%x was sealed as %x: %v", packet, sealed, err)
	}
	disarmed := bytes.Clone(packet)
	disarmed[labelBytes(packet)] = 0
	Disarm(disarmed)
	virtual(t, func(t *testing.T, n *network) {
		a, other := n.start("a", addrA, Config(cluster, keys)), n.listen(addrB)
		for _, refused := range [][]byte{sealed, disarmed} {
			_, _ = other.WriteTo(refused, addrA)
			time.Sleep(time.Millisecond)
			wantEvent(t, a, Event{Refusal: OtherKey, From: "10.0.0.2", Fault: true})
		}
	})
}

// Package gossip relies on these memberlist defaults, which Config does not set.
func TestContractDefaults(t *testing.T) {
	c := Config(cluster, nil)
	for name, test := range map[string]struct{ got, want any }{
		"TCPTimeout":              {c.TCPTimeout, 10 * time.Second},
		"ProbeTimeout":            {c.ProbeTimeout, 500 * time.Millisecond},
		"GossipToTheDeadTime":     {c.GossipToTheDeadTime, 30 * time.Second},
		"DeadNodeReclaimTime":     {c.DeadNodeReclaimTime, time.Duration(0)},
		"IndirectChecks":          {c.IndirectChecks, 3},
		"SuspicionMult":           {c.SuspicionMult, 4},
		"SuspicionMaxTimeoutMult": {c.SuspicionMaxTimeoutMult, 6},
		"AwarenessMaxMultiplier":  {c.AwarenessMaxMultiplier, 8},
		"GossipNodes":             {c.GossipNodes, 3},
		"DisableTcpPings":         {c.DisableTcpPings, false},
	} {
		if test.got != test.want {
			t.Errorf("%s is %v, want %v", name, test.got, test.want)
		}
	}
}

// memberlist sends packets only at the moments that UntilTick predicts, and sends one probe per tick.
func TestContractTicks(t *testing.T) {
	virtual(t, func(t *testing.T, n *network) {
		time.Sleep(ProbeInterval / 3) // This keeps the ticks off whole seconds.
		created := time.Now()
		const members, ticks = 4, 20 // With fewer members, memberlist skips some probes.
		for i := range members {
			addr := fmt.Sprintf("10.0.0.%d:7946", i+1)
			n.join(n.start(addr, addr, Config(cluster, nil)), addrA)
		}
		time.Sleep(2*time.Minute + ProbeInterval/2) // All membership updates are sent meanwhile.
		var packets atomic.Int64
		n.SetFilter(func(string, string, []byte) bool {
			if packets.Add(1); UntilTick(created, ProbeInterval) != ProbeInterval {
				t.Errorf("a packet %v after the creation", time.Since(created))
			}
			return true
		})
		time.Sleep(ticks * ProbeInterval)
		if got := packets.Load(); got != 2*members*ticks { // Each probe is a ping and its answer.
			t.Errorf("%d packets in %d ticks, want %d", got, ticks, 2*members*ticks)
		}
	})
}

// memberlist piggybacks each membership update on RetransmitLimit pings. An unanswered ping fails
// after half a second.
func TestContractRetransmits(t *testing.T) {
	for _, members := range []int{2, 9, 10} {
		virtual(t, func(t *testing.T, n *network) {
			config := Config(cluster, nil)
			// Only the test's own pings are sent.
			config.ProbeInterval, config.GossipInterval, config.PushPullInterval = 1000*time.Hour, 0, 0
			a, other := n.start("a", addrA, config), n.listen(addrB)
			for i := range members - 1 {
				_, _ = other.WriteTo(alive(fmt.Sprint("member-", i), addrB, 1), addrA)
			}
			time.Sleep(time.Millisecond)
			sent := 0
			for range 2 * RetransmitLimit(members) {
				began := time.Now()
				_, err := a.Ping("b", net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addrB)))
				if took := time.Since(began); !errors.As(err, new(memberlist.NoPingResponseError)) || took != 500*time.Millisecond {
					t.Fatalf("a ping ended after %v: %v", took, err)
				}
				sent += bytes.Count((<-other.PacketCh()).Buf, []byte("member-0"))
			}
			if want := RetransmitLimit(members); sent != want {
				t.Errorf("%d members: an update was sent %d times, want %d", members, sent, want)
			}
		})
	}
}

// wantEvent fails the test unless a line that the agent has logged since the last call parses to want.
func wantEvent(t *testing.T, a *agent, want Event) {
	t.Helper()
	if lines := a.logged(); !slices.ContainsFunc(lines, func(line string) bool { return ParseLine(line) == want }) {
		t.Errorf("no line is %+v: %q", want, lines)
	}
}

// memberlist logs a failed probe, and declares the member dead 4 s later.
func TestContractSuspect(t *testing.T) {
	virtual(t, func(t *testing.T, n *network) {
		a, _ := n.start("a", addrA, Config(cluster, nil)), n.start("b", addrB, Config(cluster, nil))
		n.join(a, addrB)
		time.Sleep(time.Minute + ProbeInterval/2)
		if lines := a.logged(); slices.ContainsFunc(lines, func(line string) bool { return ParseLine(line) != Event{} }) {
			t.Errorf("an event while all is well: %q", lines)
		}
		n.Kill(addrB)
		for i := 0; i < 100 && a.GetHealthScore() == 0; i++ { // The loop waits until a probe has failed.
			time.Sleep(ProbeInterval)
		}
		wantEvent(t, a, Event{Suspect: "b"})
		time.Sleep(3 * ProbeInterval)
		before := a.NumMembers()
		time.Sleep(ProbeInterval)
		if after := a.NumMembers(); before != 2 || after != 1 {
			t.Errorf("%d members after 3.5 s of suspicion, and %d after 4.5 s; want 2 and 1", before, after)
		}
	})
}

// memberlist logs when it refutes a claim that it is suspect or dead.
func TestContractRefuted(t *testing.T) {
	virtual(t, func(t *testing.T, n *network) {
		a, other := n.start("a", addrA, Config(cluster, nil)), n.listen(addrB)
		for _, claim := range [][]byte{
			message(suspectByte, fields{"Node": "a", "From": "b", "Incarnation": 10}),
			message(deadByte, fields{"Node": "a", "From": "b", "Incarnation": 20}),
		} {
			_, _ = other.WriteTo(claim, addrA)
			time.Sleep(time.Millisecond)
			wantEvent(t, a, Event{Refuted: true, Accuser: "b"})
		}
	})
}

// The packet of AlivePacket revives a member at a memberlist that holds it for dead, and gives that
// memberlist no reason to contradict the member later.
func TestContractAlivePacket(t *testing.T) {
	for _, key := range []byte{0, 1} {
		virtual(t, func(t *testing.T, n *network) {
			keys := keyringOf(key)
			a, b := n.start("a", addrA, Config(cluster, keys)), n.start("b", addrB, Config(cluster, keyringOf(key)))
			n.join(a, addrB)
			other := n.listen(addrC)
			send := func(packet []byte, to string) {
				_, _ = other.WriteTo(packet, to)
				time.Sleep(time.Millisecond) // No timer of memberlist fires meanwhile.
			}
			body, _ := msgpack.Marshal(fields{"Node": "a", "From": "c", "Incarnation": 20})
			send(encodePacket(deadByte, body, cluster, keys), addrA)
			send(encodePacket(deadByte, body, cluster, keys), addrB)
			packet, ok := AlivePacket(a.Memberlist, cluster, keys)
			before := b.NumMembers()
			send(packet, addrB)
			if after := b.NumMembers(); !ok || before != 1 || after != 2 {
				t.Fatalf("packet made: %v; %d members before it and %d after it, want 1 and 2", ok, before, after)
			}
			a.logged()
			n.join(a, addrB)
			if lines := a.logged(); slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, "Refuting") }) {
				t.Errorf("the packet differs from memberlist's own state: %q", lines)
			}
		})
	}
}

// memberlist's log names a sender that has another key or cluster name, and the error of the
// sender's Join says why the answer was refused.
func TestContractRefusals(t *testing.T) {
	for name, test := range map[string]struct {
		ours, theirs           byte // These are the arguments of keyringOf for the two members.
		cluster                string
		packet, stream, answer Refusal
	}{
		"another key":         {1, 2, cluster, OtherKey, OtherKey, OtherKey},
		"they do not encrypt": {1, 0, cluster, OtherKey, Unencrypted, Encrypted},
		"we do not encrypt":   {0, 1, cluster, NotRefused, Encrypted, Unencrypted},
		"another cluster":     {0, 0, "other", OtherLabel, OtherLabel, NotRefused},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, n *network) {
				a, b := n.start("a", addrA, Config(cluster, keyringOf(test.ours))), n.start("b", addrB, Config(test.cluster, keyringOf(test.theirs)))
				_, err := b.Join([]string{addrA})
				if err == nil || RefusalOf(err) != test.answer || test.answer != NotRefused && !Answered(err) || strings.Contains(JoinCause(addrA, err.Error()), addrA) {
					t.Errorf("the join ended with %v, want refusal %d", err, test.answer)
				}
				wantEvent(t, a, Event{Refusal: test.stream, From: "10.0.0.2", Fault: true})
				if test.packet != NotRefused {
					_ = b.SendBestEffort(nodeAt(addrA), make([]byte, 100))
					time.Sleep(time.Millisecond)
					wantEvent(t, a, Event{Refusal: test.packet, From: "10.0.0.2", Fault: true})
				}
			})
		})
	}
}

// Answered is false for a join that gets no connection or no reply. A stream that closes without
// data is not logged as a fault.
func TestContractSilence(t *testing.T) {
	virtual(t, func(t *testing.T, n *network) {
		config := Config(cluster, nil)
		config.Transport = n.accepting(addrA, func(conn net.Conn) net.Conn { return &Stream{Conn: conn, Editor: new(cardEditor)} })
		a, mute := n.start("a", addrA, config), n.listen(addrB)
		for _, addr := range []string{addrB, addrC} {
			if _, err := a.Join([]string{addr}); err == nil || Answered(err) {
				t.Errorf("the join at %s ended with %v", addr, err)
			}
		}
		a.logged()
		conn, err := mute.DialTimeout(addrA, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		time.Sleep(time.Millisecond)
		if lines := a.logged(); len(lines) == 0 || slices.ContainsFunc(lines, func(line string) bool { return ParseLine(line) != Event{} }) {
			t.Errorf("an empty stream: %q", lines)
		}
	})
}

// refuser is a memberlist.AliveDelegate that refuses the member "b".
type refuser struct{}

var errRefused = errors.New("the delegate refuses it")

func (refuser) NotifyAlive(node *memberlist.Node) error {
	if node.Name == "b" {
		return errRefused
	}
	return nil
}

// TestContractFaults provokes each log line that faults lists, and checks that ParseLine recognizes
// the line.
func TestContractFaults(t *testing.T) {
	type provocation struct {
		config func(*memberlist.Config)
		addr   string // addr is the member's address, and defaults to addrA.
		packet []byte
		stream []byte
		times  int  // times is how often the stream is repeated.
		cut    bool // cut makes a second member join, and then drops all packets.
		suffix string
	}
	encrypts := func(c *memberlist.Config) { c.Keyring = keyringOf(1).ring }
	provocations := map[string]provocation{
		"unacceptable label":     {packet: []byte{labelByte, 1, 'x', pingByte}},
		"label header":           {packet: []byte{labelByte, 0, pingByte}},
		"ecrypt":                 {config: encrypts, packet: message(pingByte, nil)},
		"ignoring alive message": {config: func(c *memberlist.Config) { c.Alive = refuser{} }, packet: alive("b", addrB, 1), suffix: errRefused.Error()},
		"is incompatible":        {stream: append(label(), (&PushPull{Members: []Member{{Name: "b", Vsn: []byte{1, 5, Protocol, 9, 9, 9}}}}).Encode()...)},
		"handler queue full":     {config: func(c *memberlist.Config) { c.HandoffQueueDepth = 0 }, packet: message(userByte, nil)},
		"UDP probes failed":      {cut: true},
		"Too many pending":       {stream: append(label(), pushPullByte), times: 128},
		"invalid msgType":        {stream: message(unknownByte, nil)},
		"not supported":          {packet: message(unknownByte, nil)},
		"without encryption":     {addr: "8.0.0.1:7946"}, // The address is public, but exists only on the simulated network.
		"exceeds limit":          {stream: message(pushPullByte, fields{"UserStateLen": maxPushPull + 1})},
		"larger than limit":      {config: encrypts, stream: binary.BigEndian.AppendUint32(append(label(), encryptByte), maxPushPull+1)},
		"Conflicting address":    {packet: alive("a", addrB, 9)},
		"Failed to decode":       {packet: append(label(), compoundByte)},
		"failed to receive":      {config: encrypts, stream: message(pingByte, nil)},
	}
	for _, fault := range faults {
		t.Run(fault, func(t *testing.T) {
			p := provocations[fault]
			virtual(t, func(t *testing.T, n *network) {
				config := Config(cluster, nil)
				if p.config != nil {
					p.config(config)
				}
				a, other := n.start("a", cmp.Or(p.addr, addrA), config), n.listen(addrB)
				if p.packet != nil {
					_, _ = other.WriteTo(p.packet, addrA)
				}
				for i := 0; p.stream != nil && i <= p.times; i++ {
					conn, err := other.DialTimeout(addrA, time.Second)
					if err != nil {
						t.Fatal(err)
					}
					defer conn.Close()
					_, _ = conn.Write(p.stream) // the member may close first
				}
				if p.cut {
					n.join(n.start("c", addrC, Config(cluster, nil)), addrA)
					n.SetFilter(func(string, string, []byte) bool { return false })
				}
				time.Sleep(5 * ProbeInterval)
				lines := a.logged()
				if !slices.ContainsFunc(lines, func(line string) bool {
					return strings.Contains(line, fault) && strings.HasSuffix(line, p.suffix) && ParseLine(line).Fault
				}) {
					t.Errorf("no line is this fault: %q", lines)
				}
			})
		})
	}
}
