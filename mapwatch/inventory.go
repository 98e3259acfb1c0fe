package mapwatch

// Listed is a map of this host, as Host.List finds it.
type Listed struct {
	ID   uint32
	Name string // Name is the kernel's name, and may be empty.
	Type string // Type is as in Shape, or empty for a type that is newer than this program.
	// Target is the most durable target that leads to this map alone: a pin, dev:INTERFACE/NAME,
	// name:NAME or id:NUMBER, in that order.
	Target string

	Programs   []User   // Programs use the map directly, and not through an outer map.
	Processes  []User   // Processes hold the map open.
	Interfaces []string // Interfaces have an attached program that reaches the map.
}

// User is a program or a process that uses a map. Name can have any bytes.
type User struct {
	ID   uint32 `json:"id"`
	Name string `json:"name"`
}
