package status

// A Query selects one page of a map's entries, in the order of their keys.
type Query struct {
	Text       string   // Text is a filter, as docs/operating.md describes it. An empty Text matches all entries.
	Keys       []string // Keys, if set, are texts as for Node.ParseKey, which may leave out fields. An entry must match one of them.
	Writer     string   // Writer, if set, is the node ID of the member that wrote the entries.
	Tombstones bool     // Tombstones includes deleted keys.

	// Cursor is Page.Next, or Page.Previous together with Backward. Without a Cursor, the page is
	// the first one, or with Backward the last one. A cursor is a key in shared form, so every
	// member understands it, also after its entry was deleted.
	Cursor   []byte
	Backward bool
	Limit    int // Limit is the most entries of the page, at least 1. A page of large entries has fewer.
}

// A Page is the answer to a Query. The JSON names are a contract.
type Page struct {
	Entries  []Entry `json:"entries"`
	Matches  int     `json:"matches"`  // Matches counts the entries of all pages.
	Offset   int     `json:"offset"`   // Offset counts the matches before this page.
	Previous string  `json:"previous"` // Previous is the cursor of the page before, in hex. It is empty on the first page.
	Next     string  `json:"next"`     // Next is the cursor of the page after, in hex. It is empty on the last page.
}
