package counter

// backlog has the elements that need an exchange for which no write or scan waits, such as all
// elements of a new kernel map. A million exchanges take seconds, so the caller makes them due in
// steps. An element that becomes due for another reason leaves the backlog with that exchange.
type backlog struct {
	len  int   // This many elements have sumState.backlogged.
	last rowID // QueueBacklog continues after this row of Counts.sums.
}

// awaitsExchange reports whether an element is due or in the backlog. Its row must then stay.
func (s *sumState) awaitsExchange() bool { return s.due || s.backlogged }

func (c *Counts) addToBacklog(row rowID) {
	if s := &c.sums.cell(row).state; !s.backlogged {
		s.backlogged = true
		c.backlog.len++
	}
}

func (c *Counts) removeFromBacklog(row rowID) {
	if s := &c.sums.cell(row).state; s.backlogged {
		s.backlogged = false
		c.backlog.len--
	}
}

// Backlog returns how many elements wait for QueueBacklog. The kernel map may lack their sums.
func (c *Counts) Backlog() int { return c.backlog.len }

// MoveDueToBacklog moves the queued elements (see Due) to the Backlog. Call it while no exchange can
// run, so that the queue does not grow with the map.
func (c *Counts) MoveDueToBacklog() {
	for _, row := range c.due {
		c.sumAt(row).due = false
		c.addToBacklog(row)
	}
	c.due = nil
}

// QueueBacklog queues at most limit elements of the Backlog (see Due).
func (c *Counts) QueueBacklog(limit int) {
	b := &c.backlog
	for left := min(limit, b.len); left > 0; {
		b.last = b.last%c.sums.end + 1
		if c.sums.cell(b.last).state.backlogged {
			c.queue(c.sumAt(b.last))
			left--
		}
	}
}
