package status

// Rehearsal says what would happen to the connections of another host if that host died now:
// whether the programs of this host would find them. The JSON names are a contract.
type Rehearsal struct {
	Host  string `json:"host"`  // Host is the node ID of the other host.
	State string `json:"state"` // State is the member's state: alive, suspect, dead or left.
	// Counted is the unit of the numbers: "connections", "entries" (no map has keeps) or
	// "connections and other entries".
	Counted   string     `json:"counted"`
	Total     int        `json:"total"`     // Total is how many connections the other host has.
	GoOn      int        `json:"go_on"`     // GoOn is how many of them would survive on this host.
	Takeover  bool       `json:"takeover"`  // Takeover is true if they survive only after a takeover, because some maps are on standby.
	OK        bool       `json:"ok"`        // OK is true if the verdict is yes.
	Obstacles []Obstacle `json:"obstacles"` // Obstacles are sorted by the number of lost connections, highest first.

	// Verdict is "no" if there are obstacles, else "cannot tell" if there are questions, else "yes".
	Verdict   string     `json:"verdict"`
	Questions []Question `json:"questions"`
	ReadCode  bool       `json:"read_code"` // ReadCode is true if the code of the programs was read.

	// NoticeDelay is how long the other host takes to notice a new connection, or 0 if unknown. A
	// crash would lose any connection that is more recent, whatever the verdict. MapDelays has that
	// delay for each map.
	NoticeDelay float64            `json:"notice_delay_seconds,omitempty"`
	MapDelays   map[string]float64 `json:"map_notice_delay_seconds,omitempty"`
}

// These are the values of Rehearsal.Verdict. They are a contract.
const (
	VerdictYes        = "yes"
	VerdictNo         = "no"
	VerdictCannotTell = "cannot tell"
)

// Obstacle is a reason why connections would not survive a failover. The JSON names are a contract.
type Obstacle struct {
	Map  string `json:"map"`  // Map is empty if the obstacle concerns the whole host.
	Kind string `json:"kind"` // Kind is one of the Obstacle constants.
	// Ends counts the connections that this obstacle would break. No connection is counted under
	// two obstacles. Ends is 0 if the number is unknown, or if the harm comes later.
	Ends int    `json:"ends"`
	Text string `json:"text"` // Text gives the cause and the remedy.
}

// These are the kinds of obstacles. The values are a contract, and later releases may add more.
const (
	ObstacleMap       = "map"       // This host lacks the map, or has it with another layout.
	ObstacleProgram   = "program"   // No program on this host uses the map.
	ObstacleDirection = "direction" // The option direction keeps other hosts' entries out of the map.
	ObstacleFrozen    = "frozen"    // The loader has frozen the map, so the agent cannot write to it.
	ObstacleStandby   = "standby"   // The map is on standby, and nothing would make this host take over.
	ObstacleInterface = "interface" // This host lacks a network interface.
	ObstacleRow       = "row"       // A table of this host lacks a row that entries refer to.
	ObstacleRoom      = "room"      // The map is too small.
	ObstacleRefused   = "refused"   // The kernel refuses the entries.
	ObstacleRemoved   = "removed"   // Something on this host has removed the elements.
	ObstacleLate      = "late"      // The entries have not arrived yet.
	ObstacleTime      = "time"      // The clocks of the hosts differ, so times in the entries have already passed here.
	ObstacleHeldBack  = "held-back" // One of the two hosts holds the map back.
	ObstacleFields    = "fields"    // Some bytes of the map mean something else on this host.
	ObstacleFree      = "free"      // New connections would get ports or addresses that are in use.
	ObstacleBehind    = "behind"    // The other host's latest changes may be missing.
	ObstacleKeeps     = "keeps"     // A line of the option keeps leads to no element.
	ObstacleTimer     = "timer"     // The values have a bpf_timer, and the map lacks the option timer.
	ObstacleUnshared  = "unshared"  // Programs keep state in a map that is not replicated.
	ObstacleExpire    = "expire"    // The option expire deletes connections that the program would keep.
	ObstacleOther     = "other"     // The obstacle is a finding that fits no other kind.
)

// Question is an uncertainty that keeps a rehearsal from saying yes, but does not justify a no. The
// JSON names are a contract.
type Question struct {
	Map  string `json:"map"`  // Map is empty if the question concerns the whole host.
	Kind string `json:"kind"` // Kind is one of the Obstacle or Question constants.
	Text string `json:"text"` // Text gives the evidence, and says how to resolve the question.
	// Settings are configuration lines, any one of which resolves the question. The first is the
	// safest.
	Settings []string `json:"settings"`

	// Local is the line that declares a map local, if Text ends in that line.
	Local string `json:"local,omitempty"`
	// Cause is the part of Text that questions about other bytes or maps can have in common. Values
	// has a few sampled values of the bytes in question.
	Cause  string `json:"cause,omitempty"`
	Values string `json:"values,omitempty"`
}

// These kinds occur only in questions. The values are a contract, and later releases may add more.
const (
	QuestionCode   = "code"   // The programs cannot be read.
	QuestionMember = "member" // The other member does not report what its maps hold.
	QuestionEmpty  = "empty"  // No map has an entry.
	QuestionIdle   = "idle"   // The other host keeps idle elements for much longer than idle-timeout or timer.
	QuestionHost   = "host"   // This host is not healthy or not ready, or one of its patterns matches no map.
)
