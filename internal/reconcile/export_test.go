package reconcile

const UnseenKeys = unseenKeys

// QueueAllFound makes the scans of a plain map leave each difference to engine.Unsettled.
func (m *Map) QueueAllFound() { m.isPlain = false }
