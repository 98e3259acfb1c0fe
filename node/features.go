package node

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// features lists all features. Their order is the order of their effects at each hook.
func (n *owner) features() []feature {
	return []feature{
		n.sampling,

		featureFunc(func(on *hooks) { // keeps
			on.keys.add(func(b *binding, on *keyHooks) {
				if b.Keeps != "" {
					on.deleting.add(n.keepShortLived)
				}
			})
			on.saved.add(func(b *binding, r reconcile.Ready) {
				if b.Keeps != "" {
					n.noteUsed(b, r.Spread)
				}
			})
			on.finished.add(func() bool {
				if len(n.used) == 0 {
					return false
				}
				n.keepUsed()
				return true
			})
			on.tick.add(n.hear)
			on.maintain.add(func(_ context.Context, b *binding, now int64) { n.keepAwaited(b, now) })
			on.fault.add(func(b *binding) error { return b.keepError })
		}),

		featureFunc(n.subscribeInPlace),
		featureFunc(n.subscribeCounts),

		featureFunc(func(on *hooks) { // timers
			on.executed.add(func(b *binding, r reconcile.Ready) { b.tendTimers(r, n.role(b.MapConfig) == RoleActive) })
			on.lookingUp.add(func(b *binding, keys []string) {
				n.askTimers(b, len(keys), func(i int) []byte { return []byte(keys[i]) })
			})
			on.scanning.add(func(b *binding) scanHooks {
				return scanHooks{compared: func(c scan.Chunk) {
					if b.Timer > 0 {
						n.askTimers(b, c.Len, c.Key)
						n.noteTimed(b, c.Len, c.Key)
					}
				}}
			})
			on.fault.add(func(b *binding) error { // that of references comes before that of ports
				if err := b.timerError(); err != nil {
					return fmt.Errorf("elements in use here may have no timer yet: %w", err)
				}
				if r := b.references(); r != nil && r.err != nil {
					return fmt.Errorf("elements count too few or too many references: %w", r.err)
				}
				return nil
			})
		}),

		&portsFeature{
			self: n.config.Node, wall: n.wall, withKernel: n.withKernel, call: n.call,
			filled: func(name string) bool {
				filled, _ := n.cluster.Filled(name)
				return filled
			},
			watermark: func(b *binding) int64 {
				if mode, _ := n.captureOf(b); mode == mapwatch.ModeScan {
					return b.readFrom
				}
				return n.upto
			},
		},

		featureFunc(func(on *hooks) { // references
			on.executed.add(n.followReferences)
			on.maintain.add(func(_ context.Context, b *binding, _ int64) { n.tendReferences(b) })
		}),

		featureFunc(func(on *hooks) { on.maintain.add(retryRefused) }),
		featureFunc(n.subscribeCache),
		featureFunc(n.subscribeFollowers),
		featureFunc(func(on *hooks) {
			on.maintain.add(func(ctx context.Context, b *binding, _ int64) { n.sweepOthers(ctx, b) })
		}),
	}
}
