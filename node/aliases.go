package node

import (
	"github.com/mapgossip/mapgossip/node/option"
	"github.com/mapgossip/mapgossip/node/status"
)

// The options of one map.
type (
	// MapConfig is one map to replicate, or a pattern that stands for several.
	// See [github.com/mapgossip/mapgossip/node/option.MapConfig].
	MapConfig = option.MapConfig
	// MapOptions are the options of one map. The zero value has all defaults.
	// See [github.com/mapgossip/mapgossip/node/option.MapOptions].
	MapOptions = option.MapOptions
	// Direction says which way changes of a map go.
	// See [github.com/mapgossip/mapgossip/node/option.Direction].
	Direction = option.Direction
	// Events says which local changes of a map are replicated.
	// See [github.com/mapgossip/mapgossip/node/option.Events].
	Events = option.Events
	// Evict says what happens when an LRU map evicts a key to make room.
	// See [github.com/mapgossip/mapgossip/node/option.Evict].
	Evict = option.Evict
	// Deletes says which local deletes count for the cluster. The agent undoes the others.
	// See [github.com/mapgossip/mapgossip/node/option.Deletes].
	Deletes = option.Deletes
	// Apply says when entries of other members are written to this host's map.
	// See [github.com/mapgossip/mapgossip/node/option.Apply].
	Apply = option.Apply
	// PerCPU says what the values of the CPUs are in a per-CPU map.
	// See [github.com/mapgossip/mapgossip/node/option.PerCPU].
	PerCPU = option.PerCPU
	// Option describes an option of a map.
	// See [github.com/mapgossip/mapgossip/node/option.Option].
	Option = option.Option
	// Fault is one fault of a Config, and says where it is.
	// See [github.com/mapgossip/mapgossip/node/option.Fault].
	Fault = option.Fault
)

// HostFacts is what Config.Host returns.
// See [github.com/mapgossip/mapgossip/node/option.HostFacts].
type HostFacts = option.HostFacts

// The values of the options that have choices.
const (
	DirectionBoth    = option.DirectionBoth
	DirectionSend    = option.DirectionSend    // replicate local changes, and never write to this host's map
	DirectionReceive = option.DirectionReceive // write the changes of others to this host's map, and send none of its own

	EventsAll    = option.EventsAll
	EventsUpdate = option.EventsUpdate // a local delete stays local
	EventsDelete = option.EventsDelete // a local update stays local

	EvictLocal  = option.EvictLocal  // the other members keep the key; this one writes it again when it changes
	EvictDelete = option.EvictDelete // all members delete the key

	DeletesAll    = option.DeletesAll
	DeletesNewest = option.DeletesNewest // those of entries whose newest version this member wrote
	DeletesNone   = option.DeletesNone

	ApplyNow      = option.ApplyNow
	ApplyTakeover = option.ApplyTakeover // when this host takes over from another one, see Node.SetRole

	PerCPUSame = option.PerCPUSame // one value for all CPUs, as rules and settings have
	PerCPUAny  = option.PerCPUAny  // what the program on one CPU writes is good for all, as with connections
	PerCPUSum  = option.PerCPUSum  // like any, but for the Count fields: each CPU counts for itself
)

// Options describes the options that MapOptions.Set takes.
func Options() []Option { return option.Options() }

// ParseMap reads NAME=TARGET[,OPTION…], or just an absolute pin path, whose last element becomes
// the name. An option is NAME=VALUE, as MapOptions.Set takes them; one that can be there several
// times is also NAME=VALUE,VALUE. Config.Validate checks the values.
func ParseMap(text string) (MapConfig, error) { return option.ParseMap(text) }

// The state of a member. The JSON names are a contract.
type (
	// Status is the state of this member and its view of the cluster.
	// See [github.com/mapgossip/mapgossip/node/status.Status].
	Status = status.Status
	// Finding is one fact about a host that an operator should know.
	// See [github.com/mapgossip/mapgossip/node/status.Finding].
	Finding = status.Finding
	// Member is one member of the cluster as this one sees it.
	// See [github.com/mapgossip/mapgossip/node/status.Member].
	Member = status.Member
	// Room says what the kernel map of one member can hold.
	// See [github.com/mapgossip/mapgossip/node/status.Room].
	Room = status.Room
	// Missing counts the entries that a kernel map of one member should hold and does not.
	// See [github.com/mapgossip/mapgossip/node/status.Missing].
	Missing = status.Missing
	// MapStatus is the state of one map on this member.
	// See [github.com/mapgossip/mapgossip/node/status.MapStatus].
	MapStatus = status.MapStatus
	// FirstRead says what happened to the elements that a kernel map held when the agent first read it.
	// See [github.com/mapgossip/mapgossip/node/status.FirstRead].
	FirstRead = status.FirstRead
	// Counters of one map since the agent started. They never decrease.
	// See [github.com/mapgossip/mapgossip/node/status.Counters].
	Counters = status.Counters
	// Role says what this host does with a map that has ApplyTakeover.
	// See [github.com/mapgossip/mapgossip/node/status.Role].
	Role = status.Role
)

// The roles of a host.
const (
	RoleActive  = status.RoleActive  // it carries the traffic: the map is like any other
	RoleStandby = status.RoleStandby // entries of other members wait until it is active
)

// The results of queries. The JSON names are a contract.
type (
	// Entry is what one member has of a key.
	// See [github.com/mapgossip/mapgossip/node/status.Entry].
	Entry = status.Entry
	// KernelValue is what a kernel map holds for a key.
	// See [github.com/mapgossip/mapgossip/node/status.KernelValue].
	KernelValue = status.KernelValue
	// Copy is one member's answer to Node.Copies.
	// See [github.com/mapgossip/mapgossip/node/status.Copy].
	Copy = status.Copy
	// Difference is a key of which two members have different entries.
	// See [github.com/mapgossip/mapgossip/node/status.Difference].
	Difference = status.Difference
	// Change is one change of a map, as it happens.
	// See [github.com/mapgossip/mapgossip/node/status.Change].
	Change = status.Change
	// Writer says who made a local change.
	// See [github.com/mapgossip/mapgossip/node/status.Writer].
	Writer = status.Writer
	// View is what one member says of its maps and of the other members.
	// See [github.com/mapgossip/mapgossip/node/status.View].
	View = status.View
	// MapView is one map of a View.
	// See [github.com/mapgossip/mapgossip/node/status.MapView].
	MapView = status.MapView
	// MemberView is one other member of a View.
	// See [github.com/mapgossip/mapgossip/node/status.MemberView].
	MemberView = status.MemberView
	// Observation is what the metrics report.
	// See [github.com/mapgossip/mapgossip/node/status.Observation].
	Observation = status.Observation
	// Rehearsal says what would become of the connections of another host if that died now.
	// See [github.com/mapgossip/mapgossip/node/status.Rehearsal].
	Rehearsal = status.Rehearsal
	// Obstacle is a reason why connections would not survive a failover.
	// See [github.com/mapgossip/mapgossip/node/status.Obstacle].
	Obstacle = status.Obstacle
	// Question is a reason why a rehearsal cannot tell.
	// See [github.com/mapgossip/mapgossip/node/status.Question].
	Question = status.Question
	// Survey is a member's description of its kernel maps.
	// See [github.com/mapgossip/mapgossip/node/status.Survey].
	Survey = status.Survey
)

// The origins of a Change.
const (
	OriginLocal  = status.OriginLocal
	OriginRemote = status.OriginRemote
)
