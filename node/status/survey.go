package status

// Survey is a member's description of its kernel maps, which another member requests for a
// rehearsal. The JSON names are a contract.
type Survey struct {
	Shared   []string  `json:"shared"` // Shared has the targets of the maps that the member replicates.
	Suspects []Suspect `json:"suspects"`
	Digest   Digest    `json:"digest"` // Digest describes the map that the query named.
}

// Suspect describes bytes of a replicated map that seem to be valid on one host only. The other
// member reports them because values that a daemon writes reveal this only on the daemon's host. If
// Settings is empty, the whole map is suspect, and Evidence continues a sentence that begins with
// the map's name.
type Suspect struct {
	Map      string   `json:"map"`
	Evidence string   `json:"evidence"`
	Settings []string `json:"settings"` // Any one of these configuration lines resolves the suspicion.
}

// Digest describes the elements of a kernel map, so that two hosts can tell in which bytes their
// maps differ. Members of different releases compare digests, so the computation never changes.
//
// An element has a raw form and a named form. The named form replaces the host's own interface
// indexes and hardware addresses by the name of their interface. IP addresses are not replaced,
// because a NAT with another address breaks all connections.
//
// Sums is a table of checksums, each a sum of hashes over all elements. It has one row for the
// keys, and one for each column of the values. Each 32-bit word of a value belongs to one column. A
// row has four sums: the raw or named key, combined with the raw or named column.
type Digest struct {
	Shape      string   `json:"shape"`
	Elements   int      `json:"elements"`
	Interfaces uint64   `json:"interfaces"` // Interfaces is a hash of the names and indexes of the host's interfaces.
	Sums       []uint64 `json:"sums"`
}
