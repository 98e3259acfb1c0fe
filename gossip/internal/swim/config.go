package swim

import (
	"math"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// Protocol is the version of memberlist's own protocol that this member speaks. It is fixed,
	// because one member out of range breaks every push/pull.
	Protocol = 5
	// A probe fails if no answer comes within ProbeInterval, or later.
	ProbeInterval = time.Second

	retransmitMult = 4
	// These are the values of memberlist's presets for a LAN and for a WAN.
	suspicionMult, largeSuspicionMult = 4, 6
)

// Config returns memberlist's settings, without name, addresses, transport, delegates and logger. keys
// is nil without encryption.
func Config(cluster string, keys *Keyring) *memberlist.Config {
	ml := memberlist.DefaultLANConfig()
	ml.Label, ml.ProtocolVersion = cluster, Protocol
	ml.EnableCompression = false // small binary entries gain less than it costs
	ml.ProbeInterval, ml.RetransmitMult = ProbeInterval, retransmitMult
	// Each ping carries membership updates, too. The caller pings when there are some, so that an idle
	// host seldom wakes up.
	ml.GossipInterval = 5 * ProbeInterval
	ml.QueueCheckInterval = time.Hour // for metrics that nobody reads
	ml.HandoffQueueDepth = 8192       // an overflow drops suspicions
	// A push/pull finds members of which gossip informed only some. It carries
	// digests, no maps. The interval grows with the cluster, threefold at 100 members.
	ml.PushPullInterval = 10 * time.Second
	ml.UDPBufferSize = 1200 // almost every tunnel has room for it
	if keys != nil {
		ml.Keyring = keys.ring
		ml.UDPBufferSize -= sealedBytes
	}
	return ml
}

// SetSuspicion gives a suspect member of a large cluster more time to refute, and asks for more confirmations. Under
// overload, many refutations queue up there. Call it only from an EventDelegate: memberlist then holds the
// lock under which it reads the setting (state.go, suspectNode).
func SetSuspicion(ml *memberlist.Config, large bool) {
	if ml.SuspicionMult = suspicionMult; large {
		ml.SuspicionMult = largeSuspicionMult
	}
}

// RetransmitLimit returns how often memberlist sends each membership update in a cluster of so many members.
func RetransmitLimit(members int) int {
	return retransmitMult * int(math.Ceil(math.Log10(float64(members+1))))
}

// UntilTick returns how long to wait for the tick that is nearest to a time d from now. memberlist's
// tickers fire at multiples of ProbeInterval after it was created. Shorter times stay as they are.
func UntilTick(created time.Time, d time.Duration) time.Duration {
	if d < ProbeInterval {
		return d
	}
	since := time.Since(created)
	at := (since + d).Round(ProbeInterval)
	if at < since { // a Duration cannot say it
		return d
	}
	return at - since
}

// JoinTarget returns the argument with which Memberlist.Join dials addr, IP:port, and passes the name
// on to the transport. A name with a slash is left out, because memberlist would cut it there.
func JoinTarget(name, addr string) string {
	if strings.Contains(name, "/") {
		return addr
	}
	return name + "/" + addr
}
