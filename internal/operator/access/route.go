package access

import "strings"

// A Route is a route of the HTTP API, with the level that guards it.
type Route struct {
	Method  string
	Pattern string // Pattern is the path, as http.ServeMux takes it.
	Level   Level
}

// Path returns the route's path as OpenAPI writes it.
func (r Route) Path() string {
	if strings.HasSuffix(r.Pattern, "/") { // Such a pattern matches all paths below it.
		return r.Pattern + "{file}"
	}
	return strings.TrimSuffix(r.Pattern, "{$}")
}

// A Router is a handler that lists its routes, as that of api.Server does.
type Router interface{ Routes() []Route }
