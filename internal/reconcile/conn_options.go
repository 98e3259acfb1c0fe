package reconcile

// ages reports whether the age of an entry matters in this map. It does if a use renews entries, if
// they live only as long as a parent, or if an idle time or a timer deletes them.
func (o *Options) ages() bool {
	renewedByUse := o.Refresh > 0 || o.Kept > 0
	deletedIfIdle := o.Expire > 0 || o.IdleTimeout > 0 || o.movesTimers()
	return renewedByUse || deletedIfIdle
}

// connects reports whether the elements are parts of connections: each has one owner, and gets new
// versions while it is in use.
func (o *Options) connects() bool { return (o.OneHost && o.ages()) || o.Kept > 0 }

// owned reports whether each entry belongs to the one host that last wrote or used it, its owner.
// An example of entries without owners is a table of rules that an active host and its standby
// share: a delete on the active host is always replicated.
func (o *Options) owned() bool {
	declared := o.Deletes == FateOwn || o.IdleTimeout > 0
	followsUse := o.Refresh > 0 || o.Kept > 0 || o.adoptsTimers()
	return declared || (o.OneHost && followsUse)
}

// HasOwners reports whether the entries have owners, or are parts of connections that do.
func (m *Map) HasOwners() bool { return m.options.owned() || m.options.Kept > 0 || m.options.Keeps }

// isList reports whether the map is a list, settings or counters, and no table of connections.
func (o *Options) isList() bool {
	isLinked := o.Kept > 0 || o.Keeps
	return !o.owned() && !o.OneHost && !isLinked && !o.adoptsTimers() && !o.TakesPorts && !o.Connections
}

// keepsDeletes reports whether the map is a list whose entries stay until they are deleted.
func (o *Options) keepsDeletes() bool { return o.isList() && o.Expire == 0 }

// impliesExpiry reports whether the agent deletes the entries that no program will ever delete,
// such as the idle connections of a host that has died. Options.IdleTimeout turns this implied
// expiry on, unless Options.Expire deletes all old entries anyway.
func (o *Options) impliesExpiry() bool { return o.IdleTimeout > 0 && o.Expire == 0 }

// endsByOthers reports whether this host's programs cannot be relied on to delete an element that
// was replicated from another host. They cannot find a dependent once its parent is gone, and a
// timer that the agent has stopped never fires.
func (o *Options) endsByOthers() bool { return o.Kept > 0 || o.movesTimers() }

// tracksUse reports whether the options, or a bpf_timer in the value, suggest that elements are
// deleted once no packet uses them.
func (o *Options) tracksUse() bool {
	renewedByUse := o.Refresh > 0 || o.Kept > 0
	timesOut := o.IdleTimeout > 0 || o.Timer > 0 || o.HasTimer
	return renewedByUse || timesOut
}

// adoptsTimers reports whether the agent starts the bpf_timers of elements.
func (o *Options) adoptsTimers() bool { return o.Timer > 0 }

func (o *Options) sameTimers(p *Options) bool { return o.Timer == p.Timer }

// movesTimers reports whether an element's timer runs only on the host that owns the element.
func (o *Options) movesTimers() bool { return o.Timer > 0 && !o.Pair }
