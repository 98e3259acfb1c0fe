package swim

import (
	"math"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// Protocol is the version of memberlist's own protocol that this member speaks. It is fixed,
	// because a single member with an incompatible version breaks every push/pull.
	Protocol = 5
	// ProbeInterval is the time between two failure-detection probes, and the least time that a
	// probe waits for its answer.
	ProbeInterval = time.Second
	// ProbeTimeout is how long a ping waits for its answer. A probe then also tries other members and TCP.
	ProbeTimeout = 500 * time.Millisecond
	// StreamTimeout limits how long a member waits to open a stream, or to read one.
	StreamTimeout = 10 * time.Second

	retransmitMult = 4
	// These are the values of memberlist's presets for a LAN and for a WAN.
	suspicionMult, largeSuspicionMult = 4, 6
)

// Config returns memberlist's settings, without name, addresses, transport, delegates and logger. keys
// is nil without encryption.
func Config(cluster string, keys *Keyring) *memberlist.Config {
	ml := memberlist.DefaultLANConfig()
	ml.Label = cluster
	ml.ProtocolVersion = Protocol
	ml.TCPTimeout = StreamTimeout
	ml.EnableCompression = false // Compression costs more than it saves on small binary entries.
	ml.ProbeInterval = ProbeInterval
	ml.ProbeTimeout = ProbeTimeout
	ml.RetransmitMult = retransmitMult
	// Pings also carry membership updates, and package gossip sends extra pings while updates are
	// pending. So the gossip timer can be slow, and an idle host seldom wakes up.
	ml.GossipInterval = 5 * ProbeInterval
	ml.QueueCheckInterval = time.Hour // The check only feeds metrics that nobody reads.
	ml.HandoffQueueDepth = 8192       // An overflow of this queue would drop suspicion messages.
	// A push/pull repairs membership updates that gossip did not deliver to everyone. It carries
	// map digests, but no entries. memberlist scales the interval with the cluster, threefold at
	// 100 members.
	ml.PushPullInterval = 10 * time.Second
	ml.UDPBufferSize = 1200 // This size fits the MTU of almost every tunnel.
	if keys != nil {
		ml.Keyring = keys.ring
		ml.UDPBufferSize -= sealedBytes
	}
	return ml
}

// SetSuspicion gives a suspect member of a large cluster more time to refute, and requires more
// confirmations, because refutations queue up in an overloaded large cluster. Call it only from an
// EventDelegate: memberlist then holds the lock under which it reads the setting (state.go,
// suspectNode).
func SetSuspicion(ml *memberlist.Config, large bool) {
	ml.SuspicionMult = suspicionMult
	if large {
		ml.SuspicionMult = largeSuspicionMult
	}
}

// RetransmitLimit returns how often memberlist sends each membership update in a cluster of the
// given size.
func RetransmitLimit(members int) int {
	return retransmitMult * int(math.Ceil(math.Log10(float64(members+1))))
}

// UntilTick rounds the delay d so that it ends at the nearest tick of memberlist's timers, which fire
// at multiples of ProbeInterval after created. A delay below ProbeInterval is returned unchanged.
func UntilTick(created time.Time, d time.Duration) time.Duration {
	if d < ProbeInterval {
		return d
	}
	since := time.Since(created)
	at := (since + d).Round(ProbeInterval)
	if at < since { // The sum has overflowed.
		return d
	}
	return at - since
}

// JoinTarget returns the argument that makes Memberlist.Join dial addr (IP:port) and pass name to
// the transport. A name that contains a slash is omitted, because memberlist would split the
// argument at that slash.
func JoinTarget(name, addr string) string {
	if strings.Contains(name, "/") {
		return addr
	}
	return name + "/" + addr
}
