package option

// Fault is one fault of a Config, and says where it is.
type Fault struct {
	Field  string // of Config, such as "Bind"
	Map    int    // the index in Maps, if Field is "Maps"
	Option string // of that map, by its name in ParseMap, or "name", "target", "types", or "fields." and the name of a field
	Err    error
}

func (f Fault) Error() string { return f.Err.Error() }

func (f Fault) Unwrap() error { return f.Err }
