package hostmap

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
)

// An entry can refer to a row of a lookup table, such as a backend server. If this host lacks the
// row, the entry is "moot" (ignorable) if no failover needs it: either its owner lacks the row too,
// or the row is a service whose connections are not shared. Only the health verdicts ignore a moot
// entry. It is still replicated, and is written once its row appears.

// profiled holds what a map's profile declares about its lookup tables. It is zero for a map
// without a profile.
type profiled struct {
	tables       []string
	served       schema.Selection // the services that are shared, see option.Parsed.Served; nil means all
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
	// After an error, all services count as shared. The connection maps report invalid conditions
	// themselves.
	if only, err := schema.ParseOnly(c.Served); err == nil {
		address, _ := schema.Compile(nil, schema.Type{Bytes: p.addressBytes}, schema.Type{})
		p.served, _ = address.Select(only)
	}
	return p
}

// noteMootKey does nothing unless keyErr says that an entry's key refers to a table row that this
// host lacks. It then records in the error whether no failover needs the entry: the owner has
// removed the row too, or the row is a service whose connections are not shared. value is the
// entry's value in shared form.
func (m *Translated) noteMootKey(keyErr error, value []byte) {
	if row, p := missingRow(keyErr), &m.profiled; row != nil {
		row.Removed = m.schema.IsAllMarked(value)
		row.Unserved = p.served != nil && len(row.Content) >= p.addressBytes && !p.served.InKey(row.Content)
	}
}

// rowless returns an error if value has a number for which the writing host had no row in its
// lookup table. That usually suggests a wrongly declared field. But if the map's profile names the
// table, the declaration is trusted: the row was removed before the agent on that host could read
// it, and the error says so.
func (m *Translated) rowless(value []byte) error {
	err := m.schema.Rowless(value)
	if err == nil {
		return nil
	}
	if row := new(schema.MissingRow); errors.As(err, &row) {
		row.Removed = slices.Contains(m.profiled.tables, row.Table)
	}
	return err
}
