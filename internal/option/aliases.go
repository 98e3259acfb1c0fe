package option

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/option/syntax"
	"github.com/mapgossip/mapgossip/node/option"
)

// These aliases let internal code import a single package for everything about options.
type (
	MapConfig  = option.MapConfig
	Direction  = option.Direction
	Events     = option.Events
	Evict      = option.Evict
	Deletes    = option.Deletes
	Apply      = option.Apply
	MapOptions = option.MapOptions
	PerCPU     = option.PerCPU
	Option     = option.Option
	Fault      = option.Fault
	HostFacts  = option.HostFacts

	Allocator = syntax.Allocator
	Bound     = syntax.Bound
)

// The values of options are documented in node/option.
const (
	DirectionBoth    = option.DirectionBoth
	DirectionSend    = option.DirectionSend
	DirectionReceive = option.DirectionReceive
	EventsAll        = option.EventsAll
	EventsUpdate     = option.EventsUpdate
	EventsDelete     = option.EventsDelete
	EvictLocal       = option.EvictLocal
	EvictDelete      = option.EvictDelete
	DeletesAll       = option.DeletesAll
	DeletesNewest    = option.DeletesNewest
	DeletesNone      = option.DeletesNone
	ApplyNow         = option.ApplyNow
	ApplyTakeover    = option.ApplyTakeover
	HistoryOff       = option.HistoryOff
	PerCPUSame       = option.PerCPUSame
	PerCPUAny        = option.PerCPUAny
	PerCPUSum        = option.PerCPUSum
)

// Options describes the options that MapOptions.Set takes.
func Options() []Option { return option.Options() }

// ParseMap parses the value of --map.
func ParseMap(text string) (MapConfig, error) { return option.ParseMap(text) }

// ParseFree parses MapOptions.Free, which is not empty.
func ParseFree(text string) ([]Allocator, error) { return syntax.ParseFree(text) }

// ParseDuration is time.ParseDuration with days of 24 hours.
func ParseDuration(text string) (time.Duration, error) { return syntax.ParseDuration(text) }
