package finding

// Source gives the agent and the HTTP server the Board of a Node. It has no exported method, so it
// adds nothing to the API of a type that embeds it, which a release would freeze.
type Source struct {
	board    *Board
	unfilled func(mapName string) string
}

// NewSource returns a Source. unfilled says why a map is not filled yet, or returns "". It must be
// safe for concurrent use.
func NewSource(board *Board, unfilled func(mapName string) string) Source {
	return Source{board, unfilled}
}

func (s Source) findingSource() Source { return s }

type embedder interface{ findingSource() Source }

// BoardOf returns the Board of a value that embeds a Source at any depth, or else nil.
func BoardOf(v any) *Board {
	if e, embeds := v.(embedder); embeds {
		return e.findingSource().board
	}
	return nil
}

// UnfilledWarning returns the warning for a reader of a map that may still miss entries of the
// cluster. It returns "" if the map is filled, or if v embeds no Source.
func UnfilledWarning(v any, mapName string) string {
	e, embeds := v.(embedder)
	if !embeds {
		return ""
	}
	why := e.findingSource().unfilled(mapName)
	if why == "" {
		return ""
	}
	return "map " + mapName + " is not filled yet, so entries of the cluster may be missing (" + why + "): " +
		"wait with 'mapgossip status --self --map " + mapName + " --wait 5m', or ask another host"
}
