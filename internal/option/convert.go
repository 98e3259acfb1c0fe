package option

import "fmt"

// Converts reports whether the agent keeps the entries when the map gets another layout.
func Converts(o MapOptions) bool { return o.Convert == "on" }

// ConvertFault returns an error if p has the option convert, and its other options rule that out.
// The conversion would lose what the agent knows about owners, and about the copies of a key.
func ConvertFault(s Set, p *Parsed) error {
	if !Converts(p.MapOptions) {
		return nil
	}
	if evidence := s.ownEvidence(p, func(string) bool { return false }); evidence != "" {
		return fmt.Errorf("convert is not for tables of connections, and this map has %s: leave convert out, and use 'mapgossip dump' and 'mapgossip load' when its struct changes", evidence)
	}
	if HasCopies(p.MapConfig) {
		return fmt.Errorf("convert is for a single map, and %s stands for several or has into: leave convert out", p.Target)
	}
	return nil
}
