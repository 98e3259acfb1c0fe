package finding

// Source lets the HTTP server read the notices of a Node for which a status has no field. It has no
// exported method, so it adds nothing to the API of a type that embeds it, which a release would
// freeze.
type Source struct{ list func() List }

// NewSource returns a Source that calls list, which must be safe for concurrent use.
func NewSource(list func() List) Source { return Source{list} }

func (s Source) findings() List { return s.list() }

// OfSource returns the findings of a value that embeds a Source at any depth, or else nil.
func OfSource(v any) List {
	if s, embeds := v.(interface{ findings() List }); embeds {
		return s.findings()
	}
	return nil
}
