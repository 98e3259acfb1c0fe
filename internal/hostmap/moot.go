package hostmap

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/schema"
)

// An entry with a missing row is moot if no failover needs it: its owner lacks the row, too, or the row is a service whose
// connections are not shared. Only verdicts ignore a moot entry: it is replicated, and is written once its row appears.

// profiled is what a map's profile says about its rows. The zero value is for a map without a profile.
type profiled struct {
	tables       []string
	served       schema.Selection // of the contents of rows, see option.Parsed.Served; nil: all services count
	addressBytes int
}

func newProfiled(c option.Parsed) profiled {
	if c.Profile == "" {
		return profiled{}
	}
	known, _ := option.ProfileOf(c.MapOptions) // option.FitsProfile has reported the errors
	m, _ := option.Known(c.MapConfig, known)
	p := profiled{addressBytes: m.Services.AddressBytes}
	for _, t := range m.Tables {
		p.tables = append(p.tables, t.Name)
	}
	// After an error, all services count. The maps of connections report the faults of their conditions.
	if only, err := schema.ParseOnly(c.Served); err == nil {
		address, _ := schema.Compile(nil, schema.Type{Bytes: p.addressBytes}, schema.Type{})
		p.served, _ = schema.Select(address, only)
	}
	return p
}

// noteMootKey completes the error for a key whose row is missing. value is the entry's, in shared form.
func (m *Translated) noteMootKey(keyErr error, value []byte) {
	if row, p := missingRow(keyErr), &m.profiled; row != nil {
		row.Removed = schema.IsAllMarked(m.schema, value)
		row.Unserved = p.served != nil && len(row.Content) >= p.addressBytes && !p.served.InKey(row.Content)
	}
}

// rowless is schema.Rowless. A number without a row suggests a wrong field, unless a profile names the table: then the
// owner has removed the row before its agent could read it.
func (m *Translated) rowless(value []byte) error {
	err := schema.Rowless(m.schema, value)
	if err == nil {
		return nil
	}
	if row := new(schema.MissingRow); errors.As(err, &row) {
		row.Removed = slices.Contains(m.profiled.tables, row.Table)
	}
	return err
}
