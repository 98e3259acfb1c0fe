package reconcile

// ages reports whether any option makes entries depend on their age: they are refreshed, have parents or expire.
func (o *Options) ages() bool {
	return o.Refresh > 0 || o.Kept > 0 || o.Expire > 0 || o.IdleTimeout > 0 || o.movesTimers()
}

// connects reports whether the elements are parts of connections: each has one owner, and gets new versions while it is in use.
func (o *Options) connects() bool { return o.OneHost && o.ages() || o.Kept > 0 }

// owned reports whether entries have owners. Rules that a pair of hosts shares have none: a delete on the active host always
// counts.
func (o *Options) owned() bool {
	return o.Deletes == FateOwn || o.IdleTimeout > 0 || o.OneHost && (o.Refresh > 0 || o.Kept > 0 || o.adoptsTimers())
}

// impliesExpiry reports whether implied expiry deletes entries. It does with Options.IdleTimeout, unless Options.Expire takes
// over.
func (o *Options) impliesExpiry() bool { return o.IdleTimeout > 0 && o.Expire == 0 }

// endsByOthers reports whether no program of this host would ever delete a copy of another host's element, because its parent
// is gone or its timer is stopped.
func (o *Options) endsByOthers() bool { return o.Kept > 0 || o.movesTimers() }

// tracksUse reports whether options or types suggest that packets keep the elements alive.
func (o *Options) tracksUse() bool {
	return o.Refresh > 0 || o.Kept > 0 || o.IdleTimeout > 0 || o.Timer > 0 || o.HasTimer
}

// adoptsTimers reports whether the agent starts the bpf_timers of elements.
func (o *Options) adoptsTimers() bool { return o.Timer > 0 }

func (o *Options) sameTimers(p *Options) bool { return o.Timer == p.Timer }

// movesTimers reports whether an element's timer runs only on the host that owns the element.
func (o *Options) movesTimers() bool { return o.Timer > 0 && !o.Pair }
