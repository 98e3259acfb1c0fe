package gossip

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

const (
	// memberlistProtocol is the version of memberlist's own protocol that this member
	// speaks. It is fixed, because one member out of range breaks every push/pull.
	memberlistProtocol = 5
	// A probe fails if no answer comes within probeInterval, or later.
	probeInterval = time.Second
	// After stateTimeout a push/pull goes without our digests; all of it may take 10 s.
	stateTimeout = 2 * time.Second
)

// listConfig returns memberlist's configuration for a run at an address; doc.go says why it
// differs from the defaults.
func (c *Cluster) listConfig(r *run, at netip.Addr) *memberlist.Config {
	ml := memberlist.DefaultLANConfig()
	d := &delegate{c, r}
	ml.Name = r.name
	ml.Label = c.cfg.Cluster
	ml.Transport = c.link
	ml.AdvertiseAddr, ml.AdvertisePort = "", int(cmp.Or(c.cfg.Advertise.Port(), c.cfg.Bind.Port()))
	if c.transport != nil {
		ml.BindPort = c.transport.Port()
		ml.AdvertisePort = int(cmp.Or(c.cfg.Advertise.Port(), uint16(ml.BindPort)))
	}
	if at.IsValid() {
		ml.AdvertiseAddr = at.String()
	}
	ml.ProtocolVersion = memberlistProtocol
	ml.DelegateProtocolMin, ml.DelegateProtocolMax, ml.DelegateProtocolVersion = wire.Protocol, wire.Protocol, wire.Protocol
	ml.Delegate, ml.Events, ml.Alive, ml.Merge, ml.Ping = d, d, d, d, d
	ml.EnableCompression = false
	ml.ProbeInterval = probeInterval
	ml.GossipInterval, ml.RetransmitMult = 5*probeInterval, newsTold // see tellNews
	ml.QueueCheckInterval = time.Hour                                // for metrics that nobody reads
	ml.HandoffQueueDepth = 8192
	// A push/pull finds members of which gossip informed only some. It carries
	// digests, no maps. The interval grows with the cluster, threefold at 100 members.
	ml.PushPullInterval = 10 * time.Second
	ml.UDPBufferSize = 1200 // almost every tunnel has room for it
	ml.LogOutput, ml.Logger = nil, c.netLog
	if c.keys != nil {
		ml.Keyring = c.keys.ring
		ml.UDPBufferSize -= sealedBytes
	}
	return ml
}

// delegate is what memberlist calls. Its methods run inside memberlist's loops and locks,
// some before Open returns. They never block and never call memberlist.
type delegate struct {
	c *Cluster
	r *run
}

var (
	_ memberlist.Delegate      = (*delegate)(nil)
	_ memberlist.EventDelegate = (*delegate)(nil)
	_ memberlist.AliveDelegate = (*delegate)(nil)
	_ memberlist.MergeDelegate = (*delegate)(nil)
	_ memberlist.PingDelegate  = (*delegate)(nil)
)

func (d *delegate) NodeMeta(int) []byte { return d.c.metaOf(d.r).Encode() }

// NotifyMsg copies what may be a packet, because memberlist uses its buffer again. A
// message of a stream has a buffer of its own (memberlist: readUserMsg).
func (d *delegate) NotifyMsg(frame []byte) {
	if len(frame) < transport.MaxPacketBytes {
		frame = bytes.Clone(frame)
	}
	d.c.deliver(frame)
}

// GetBroadcasts is empty: entries travel by messages of our own, because
// memberlist's queue is far too small for them.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }

func (d *delegate) LocalState(join bool) []byte {
	ctx, cancel := context.WithTimeout(d.c.ctx, stateTimeout)
	defer cancel()
	s, _ := d.c.state(ctx)
	return d.c.abridgeForAll(s, join).Encode(d.r.name)
}

func (d *delegate) MergeRemoteState(frame []byte, _ bool) { d.c.deliver(bytes.Clone(frame)) }

// NotifyAlive refuses members that this one cannot talk to. The cluster's name
// is memberlist's label and was checked before.
func (d *delegate) NotifyAlive(node *memberlist.Node) error {
	if node.DCur == wire.Protocol2 {
		d.c.introduce(node.Name, node.Addr, node.Port, !wire.KnowsGuests(node.Name))
		return errUntranslated
	}
	if err := speaksWithUs(node); err != nil {
		return err
	}
	m, _ := wire.DecodeMeta(node.Meta) // speaksWithUs did it, too
	now := d.c.cfg.Now()
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	if err := d.c.members.roomFor(node.Name, now); err != nil {
		return err
	}
	return d.c.admitsLocked(node.Name, m.Cluster)
}

// speaksWithUs returns why this member cannot talk to another one; nil if it can.
func speaksWithUs(node *memberlist.Node) error {
	if n := len(node.Addr); n != net.IPv4len && n != net.IPv6len {
		return fmt.Errorf("member has an address of %d bytes", n)
	}
	m, err := wire.DecodeMeta(node.Meta)
	if err != nil {
		return fmt.Errorf("not a member of mapgossip: %w", err)
	}
	if m.Protocol != wire.Protocol && m.Protocol != wire.Protocol2 {
		return fmt.Errorf("member %s speaks protocol %d, this one %d and %d", m.Node, m.Protocol, wire.Protocol2, wire.Protocol)
	}
	if m.Name() != node.Name {
		return fmt.Errorf("member %s calls itself %s", m.Name(), node.Name)
	}
	return nil
}

// NotifyMerge refuses a whole other cluster if one of its living members speaks another
// protocol, or if it has another ID.
func (d *delegate) NotifyMerge(nodes []*memberlist.Node) error {
	var living []party
	for _, n := range nodes {
		if n.State != memberlist.StateAlive {
			continue
		}
		if err := speaksWithUs(n); err != nil {
			d.c.log.Warn("refused to merge with other members", "addr", n.Address(), "error", err)
			return err
		}
		p, _ := listed{Name: n.Name, Meta: n.Meta}.party() // speaksWithUs decoded it, too
		living = append(living, p)
	}
	if _, foreign := d.c.foreign("", slices.Values(living)); foreign {
		return errOtherCluster
	}
	return nil
}

func (d *delegate) NotifyJoin(node *memberlist.Node) {
	wake(d.c.news)
	d.c.arrive(d.r, node)
}

func (d *delegate) NotifyLeave(node *memberlist.Node) {
	wake(d.c.news)
	d.c.depart(d.r, node.Name)
}

// NotifyUpdate takes what a member says of the cluster now.
func (d *delegate) NotifyUpdate(node *memberlist.Node) {
	wake(d.c.news)
	m, err := wire.DecodeMeta(node.Meta)
	if err != nil {
		return // refused by NotifyAlive before
	}
	d.c.mu.Lock()
	defer d.c.unlock()
	if r := d.c.members.byName[node.Name]; r != nil && !r.self {
		r.cluster = m.Cluster
		if wake(d.c.identityChanged); m.Cluster.ID != d.c.identity.ID {
			d.c.settleLocked() // what other members say comes right after this
		}
	}
}

// AckPayload is this member's wall clock. The member that probes compares it with its own.
func (d *delegate) AckPayload() []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(d.c.cfg.Now().UnixNano()))
}

func (d *delegate) NotifyPingComplete(node *memberlist.Node, rtt time.Duration, payload []byte) {
	boot := d.c.cfg.Boot()
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	r := d.c.members.byName[node.Name]
	if r == nil {
		return
	}
	if r.state == StateSuspect {
		r.clear(d.c.cfg.Now())
	}
	if len(payload) != 8 {
		return
	}
	theirs := int64(binary.BigEndian.Uint64(payload))
	if theirs < 0 { // no time of a clock, and far enough to overflow
		return
	}
	r.heard = boot
	// If this goroutine stood still since the answer came, their clock seems to be
	// behind. So it is behind only if two answers in a row say so.
	clock := theirs - (boot - int64(rtt/2))
	if r.rtt == 0 {
		r.lastClock = clock
	}
	r.rtt, r.clock, r.lastClock = max(rtt, 1), max(clock, r.lastClock), clock
	if r.peer != nil {
		r.peer.rtt.Store(int64(rtt))
	}
}

const (
	repeatAfter = 10 * time.Second
	maxTopics   = 256
)

// logBridge logs the lines of memberlist and yamux: what an operator can fix at warn,
// all else at debug. Of warnings that differ only in numbers it writes one in ten
// seconds, with the number of those that it skipped. Safe for concurrent use.
type logBridge struct {
	cluster *Cluster // learns of suspicions and refused senders; may be nil
	log     *slog.Logger
	now     func() time.Time

	mu     sync.Mutex
	topics map[string]*topic
}

type topic struct {
	last    time.Time
	skipped int
}

// worthWarning reports whether a line means a fault outside this process.
func worthWarning(line string) bool {
	if strings.HasSuffix(line, errUntranslated.Error()) || strings.HasSuffix(line, errOtherCluster.Error()) ||
		strings.Contains(line, errNothingSaid.Error()) {
		return false // merge.go and member_guest.go see to that
	}
	for _, part := range []string{
		"unacceptable label", "label header", "ecrypt", "ignoring alive message", "is incompatible",
		"handler queue full", "UDP probes failed", "Too many pending", "invalid msgType", "not supported",
		"without encryption", "exceeds limit", "larger than limit", "Conflicting address",
		"Failed to decode", "failed to receive",
	} {
		if strings.Contains(line, part) {
			return true
		}
	}
	return false
}

func (b *logBridge) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	if rest, ok := strings.CutPrefix(line, "[INFO] memberlist: Suspect "); ok && b.cluster != nil {
		// HAZARD: this is the only way to learn of a suspicion, see doc.go.
		if name, _, ok := strings.Cut(rest, " has failed"); ok {
			b.cluster.suspect(name)
		}
	}
	if b.cluster != nil && strings.HasPrefix(line, "[WARN] memberlist: Refuting a ") {
		wake(b.cluster.news)
		b.cluster.launch(b.cluster.introduceToGuests) // they do not understand the refutation
	}
	if b.cluster != nil {
		b.cluster.refusedSenders.note(line, b.cluster.cfg.Now())
	}
	level := slog.LevelDebug
	if worthWarning(line) {
		level = slog.LevelWarn
	}
	if !b.log.Enabled(context.Background(), level) {
		return len(p), nil
	}
	if level == slog.LevelDebug {
		b.log.Debug("network", "line", line)
		return len(p), nil
	}
	skipped, ok := b.admit(line)
	if !ok {
		return len(p), nil
	}
	if skipped > 0 {
		b.log.Warn("network", "line", line, "repeated", skipped)
	} else {
		b.log.Warn("network", "line", line)
	}
	return len(p), nil
}

// admit reports whether a line of this kind is due, and how many were skipped.
func (b *logBridge) admit(line string) (skipped int, ok bool) {
	key := withoutDigits(line)
	key = key[:min(len(key), 48)]
	now := b.now()
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.topics[key]
	if t == nil {
		if len(b.topics) >= maxTopics || b.topics == nil {
			b.topics = make(map[string]*topic)
		}
		b.topics[key] = &topic{last: now}
		return 0, true
	}
	if now.Sub(t.last) < repeatAfter {
		t.skipped++
		return 0, false
	}
	skipped, t.skipped, t.last = t.skipped, 0, now
	return skipped, true
}

// withoutDigits returns the same text for lines that differ only in addresses and counts.
func withoutDigits(line string) string {
	return strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, line)
}

const (
	maxRefusedSenders = 64
	refusedFor        = time.Minute // how long a sender is reported after its last packet or stream
)

// refusedSenders remembers which hosts send what no member of this cluster sends: it is
// encrypted with another key, encrypted where this cluster is not or the reverse, or has
// another cluster's name. Safe for concurrent use.
type refusedSenders struct {
	mu      sync.Mutex
	senders map[refusedSender]time.Time // when it last sent
}

type refusedSender struct{ host, why string }

// Why something was refused, in words that say how to fix it.
const (
	otherKey     = "is encrypted with none of the keys here, or not at all: give both the same --keyring"
	encrypted    = "is encrypted, and this member has no --keyring: give both the same"
	otherCluster = "is of another cluster: is --cluster the same on both, and --join meant for this one?"
)

// whyRefused returns why a line of memberlist's says that something was refused; empty
// for all other lines.
//
// HAZARD: the wording is that of memberlist v0.7.0 (net.go, security.go). If it changes,
// refused senders are not reported; TestRecycledAddress notices.
func whyRefused(line string) string {
	switch {
	case strings.Contains(line, "Decrypt packet failed"), strings.Contains(line, "no installed keys could decrypt"),
		strings.Contains(line, "remote state is not encrypted"):
		return otherKey
	case strings.Contains(line, "remote state is encrypted"):
		return encrypted
	case strings.Contains(line, "with unacceptable label"):
		return otherCluster
	}
	return ""
}

// note remembers the sender if a line of memberlist's says that something was refused.
func (r *refusedSenders) note(line string, now time.Time) {
	why := whyRefused(line)
	_, from, named := strings.Cut(line, "from=")
	if why == "" || !named {
		return
	}
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	r.add(from, why, now)
}

func (r *refusedSenders) add(from, why string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := refusedSender{from, why}
	if _, known := r.senders[s]; !known && len(r.senders) >= maxRefusedSenders {
		r.forgetLocked(now)
		if len(r.senders) >= maxRefusedSenders {
			return
		}
	}
	if r.senders == nil {
		r.senders = make(map[refusedSender]time.Time)
	}
	r.senders[s] = now
}

// why returns why something of a host was refused in the last minute; empty if nothing was.
func (r *refusedSenders) why(host string, now time.Time) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s, last := range r.senders {
		if s.host == host && now.Sub(last) <= refusedFor {
			return s.why
		}
	}
	return ""
}

// joined forgets what was refused of a host, because a member is there now. If something
// else there still sends, it is noted again.
func (r *refusedSenders) joined(host string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.senders, func(s refusedSender, _ time.Time) bool { return s.host == host })
}

func (r *refusedSenders) forgetLocked(now time.Time) {
	for s, last := range r.senders {
		if now.Sub(last) > refusedFor {
			delete(r.senders, s)
		}
	}
}

// sentences returns who was refused in the last minute, sorted by host.
func (r *refusedSenders) sentences(now time.Time) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(now)
	list := make([]refusedSender, 0, len(r.senders))
	for s := range r.senders {
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b refusedSender) int {
		return cmp.Or(strings.Compare(a.host, b.host), strings.Compare(a.why, b.why))
	})
	sentences := make([]string, len(list))
	for i, s := range list {
		sentences[i] = fmt.Sprintf("what %s sends %s", s.host, s.why)
	}
	return sentences
}

// RefusedSenders returns which hosts sent, within the last minute, what no member of this
// cluster sends, and why it was refused: one sentence each, at most 64. Sender addresses of
// packets can be forged. It does not block.
func (c *Cluster) RefusedSenders() []string {
	return append(c.refusedSenders.sentences(c.cfg.Now()), c.strangerSentences()...)
}
