package gossip

import (
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// memberlist passes each packet through two goroutines and a queue before it delivers the payload.
// To avoid that cost, this member encodes and decodes the packets that carry frames itself, in
// memberlist's format. All other packets go to memberlist, which also logs the invalid ones.

// readPackets receives UDP packets, dispatches their frames, and passes all other packets to
// memberlist. It merges a batch inline if no other merge is in progress, so that a single change wakes
// no other goroutine. It returns after Close, or after relieveReader has started a replacement.
func (rc *receiver) readPackets() {
	// After an inline merge, the reader hands merges off for as long as that merge took, so no
	// packet waits behind a burst of merges.
	merges := throttle.Throttle{Factor: 2}
	for {
		packet, open := rc.net.nextPacket()
		if !open {
			return
		}
		if rc.net.keys != nil {
			packet.Buf = rc.net.keys.OpenPacket(packet.Buf)
		}
		frame, ours := swim.FrameOf(packet.Buf, rc.cfg.Cluster, rc.net.keys)
		if !ours {
			select {
			case rc.listPackets <- new(packet):
			case <-rc.life.ctx.Done():
			}
			continue
		}
		now := time.Now()
		switch p, f := rc.open(frame, true); {
		case p == nil:
		case f.Kind == wire.KindBatch && merges.Delay(now) == 0 && rc.replica.Idle() && p.merger.Claim():
			rc.readerAway.Store(true)
			rc.dispatcher.receive(p, f)
			p.merger.Release()
			if !rc.readerAway.Swap(false) {
				return
			}
			merges.Charge(now, time.Since(now))
		default:
			rc.dispatcher.discard(p.Node, f.Kind, rc.dispatcher.accept(p, f))
		}
	}
}

// relieveReader starts a new readPackets goroutine if the current one is busy with a merge. A merge
// can block on a disk or a stream, and must not delay probes. So relieveReader is called when
// memberlist sends a packet or opens a stream, and when a stream arrives, because other members
// repeat an unanswered probe by TCP.
func (rc *receiver) relieveReader() {
	if rc.readerAway.Swap(false) {
		rc.life.launch(rc.readPackets)
	}
}
