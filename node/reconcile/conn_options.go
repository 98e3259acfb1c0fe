package reconcile

// ages reports whether entries are refreshed, are kept or expire.
func (o *Options) ages() bool {
	return o.Refresh > 0 || o.Kept > 0 || o.Expire > 0 || o.IdleTimeout > 0 || o.movesTimers()
}

// connects reports whether the elements are parts of connections: each has one owner, and a new version
// while it is in use.
func (o *Options) connects() bool { return o.OneHost && o.ages() || o.Kept > 0 }

// owned reports whether entries have owners. Rules that a pair of hosts shares have none: whichever host is active
// deletes a rule for good.
func (o *Options) owned() bool {
	return o.Deletes == FateOwn || o.IdleTimeout > 0 || o.OneHost && (o.Refresh > 0 || o.Kept > 0 || o.adoptsTimers())
}

// impliesExpiry reports whether Options.IdleTimeout ends entries.
func (o *Options) impliesExpiry() bool { return o.IdleTimeout > 0 && o.Expire == 0 }

// endsByOthers reports whether no program of this host would delete a copy: what kept it is gone, or its timer is stopped.
func (o *Options) endsByOthers() bool { return o.Kept > 0 || o.movesTimers() }

// tracksUse reports whether options or types suggest that packets keep the elements alive.
func (o *Options) tracksUse() bool {
	return o.Refresh > 0 || o.Kept > 0 || o.IdleTimeout > 0 || o.Timer > 0 || o.HasTimer
}

// adoptsTimers reports whether the agent starts timers.
func (o *Options) adoptsTimers() bool { return o.Timer > 0 }

func (o *Options) sameTimers(p *Options) bool { return o.Timer == p.Timer }

// movesTimers reports whether timers follow the owner.
func (o *Options) movesTimers() bool { return o.Timer > 0 && !o.Pair }
