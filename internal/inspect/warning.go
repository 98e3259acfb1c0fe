package inspect

// WarningHeader is the HTTP header that warns of an answer which may be incomplete.
const WarningHeader = "Mapgossip-Warning"
