// Package schema has the released names of the translator of fields, and of the advisor's samples.
// The code and its documentation are in internal/schema and internal/advisor/sample.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
package schema

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/schema"
)

// Types that translate keys and values between hosts.
type (
	Counter          = schema.Counter
	Field            = schema.Field
	Host             = schema.Host
	Interfaces       = schema.Interfaces
	Kind             = schema.Kind
	MissingInterface = schema.MissingInterface
	Part             = schema.Part
	Reference        = schema.Reference
	Schema           = schema.Schema
	Type             = schema.Type
	When             = schema.When
)

// Kinds of a Field.
const (
	Time            = schema.Time
	Interface       = schema.Interface
	Number          = schema.Number
	HardwareAddress = schema.HardwareAddress
	Local           = schema.Local
	Count           = schema.Count
	Same            = schema.Same
)

// ParseFields reads fields, one a line: NAME: KIND, as for ParseField.
func ParseFields(text string) ([]Field, error) { return schema.ParseFields(text) }

// ParseField reads the kind of a field, such as "time ms when type=NAT".
func ParseField(name, text string) (Field, error) { return schema.ParseField(name, text) }

// Compile finds the fields in a map's types.
func Compile(fields []Field, key, value Type) (*Schema, error) {
	return schema.Compile(fields, key, value)
}

// CheckReference returns an error if text cannot be a valid reference, whatever the map's types.
func CheckReference(text string) error { return schema.CheckReference(text) }

// CompileReference finds the pieces of a reference in a map's types.
func CompileReference(text string, key, value Type) (*Reference, error) {
	return schema.CompileReference(text, key, value)
}

// CheckWhen returns an error if text cannot be a valid condition, whatever the map's types.
func CheckWhen(text string) error { return schema.CheckWhen(text) }

// CompileWhen finds what conditions name in a map's types.
func CompileWhen(text string, key, value Type) (When, error) {
	return schema.CompileWhen(text, key, value)
}

// Types of the samples that node.Study returns, and of what follows from them.
type (
	Watched = sample.Watched
	Advice  = sample.Advice
	Advised = sample.Advised
	Keeper  = sample.Keeper
	Life    = sample.Life
	Pool    = sample.Pool
	Round   = sample.Round
	Taken   = sample.Taken
)

// Limits of a Watched.
const (
	FewElements = sample.FewElements
	MostJudged  = sample.MostJudged
	MostRead    = sample.MostRead
	MostWatched = sample.MostWatched
)

// PoolOf returns the samples of a map whose keys are free ports.
//
// Deprecated: it is a part of node.Suggest, and was never meant for programs.
func PoolOf(taken []string, free, gone time.Duration) *Pool { return sample.PoolOf(taken, free, gone) }
