package policy

const RankSamples, TrustScanAfter = rankSamples, trustScanAfter

// Outdate makes the next pass rank the entries again.
func (c *Cache) Outdate() { c.stale = true }
