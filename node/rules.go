package node

import (
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// ownRules returns the options in the form that reconcile.Map takes.
func ownRules(c MapConfig) reconcile.Options {
	o := c.MapOptions
	updates, deletes := fates(o)
	return reconcile.Options{
		Updates:      updates,
		Deletes:      deletes,
		OneHost:      o.Deletes == DeletesNewest || o.Apply == ApplyTakeover,
		Copies:       option.HasCopies(c),
		Apart:        c.Into != "",
		SendOnly:     o.Direction == DirectionSend,
		EvictDeletes: o.Evict == EvictDelete,
		Refresh:      o.Refresh,
		Expire:       o.Expire,
		Timer:        o.Timer,
		Pair:         o.Apply == ApplyTakeover,
		PerCPU:       o.PerCPU != "",
		AnyCPU:       o.PerCPU == PerCPUAny || o.PerCPU == PerCPUSum,
	}
}

// fates returns what becomes of the changes that programs of this host make.
func fates(o MapOptions) (updates, deletes reconcile.Fate) {
	switch {
	case o.Direction == DirectionReceive:
		return reconcile.FateUndo, reconcile.FateUndo
	case o.Events == EventsDelete:
		return reconcile.FateStay, reconcile.FateSpread
	case o.Events == EventsUpdate:
		return reconcile.FateSpread, reconcile.FateStay
	case o.Deletes == DeletesNone:
		return reconcile.FateSpread, reconcile.FateUndo
	case o.Deletes == DeletesNewest && o.Apply != ApplyTakeover: // else the active host ends what the other one wrote
		return reconcile.FateSpread, reconcile.FateOwn
	}
	return reconcile.FateSpread, reconcile.FateSpread
}
