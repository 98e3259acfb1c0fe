package inspect

// WarningHeader is the HTTP header that warns of an answer which may be incomplete.
const WarningHeader = "Mapgossip-Warning"

// FilterHeader is the HTTP header by which an agent confirms that it has applied the parameter q to a
// listing. Without it, a client could not tell that an agent ignores the parameter.
const FilterHeader = "Mapgossip-Filtered"

// ErrorHeader is the HTTP header that names the error of package node which a refusal wraps, so that
// a client can wrap it, too.
const ErrorHeader = "Mapgossip-Error"
