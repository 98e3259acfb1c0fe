package gossip

import (
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/throttle"
)

// memberlist passes each packet through two goroutines and a queue before it hands out the frame. So
// this member puts frames into packets and takes them out itself, in memberlist's form. memberlist gets
// all other packets, and says what is wrong with them.

// readPackets delivers the frames of packets, and passes other packets on to memberlist. It merges a
// batch itself if no other merge is in progress, so that a single change wakes no other goroutine. It ends
// with Close, or if relieveReader has replaced it.
func (rc *receiver) readPackets() {
	// After a merge, it only reads for as long as that took. So no packet waits behind a burst of merges.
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
		switch p, f := rc.open(frame); {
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

// relieveReader starts another readPackets if the present one merges. A merge can wait long, for a disk or
// for a stream, and probes must not. So it is called when memberlist sends a packet or opens a stream, and
// when a stream arrives: that is how another member repeats a probe that got no answer.
func (rc *receiver) relieveReader() {
	if rc.readerAway.Swap(false) {
		rc.life.launch(rc.readPackets)
	}
}
