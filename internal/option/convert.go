package option

// Converts reports whether the agent looks after the entries when the map gets another layout.
func Converts(o MapOptions) bool { return o.Convert != "off" }

// IsConnectionTable reports whether the options of p show that its elements are connections.
func (s Set) IsConnectionTable(p *Parsed) bool {
	return s.ownEvidence(p, func(string) bool { return false }) != ""
}

// HasConnectionTable reports whether IsConnectionTable is true of any map.
func (s Set) HasConnectionTable() bool {
	for i := range s {
		if s.IsConnectionTable(&s[i]) {
			return true
		}
	}
	return false
}
