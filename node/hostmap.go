package node

import (
	"errors"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/ports"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// hostMap is what a configured map is on this host. There are three kinds: plain, translated (with
// fields, or a value for each CPU) and copies (several kernel maps that are one). The rest of the Node
// does not ask which it has: this file opens them. It reads and writes the shared form, see package
// schema.
type hostMap interface {
	mapwatch.Map // in shared form

	// contents returns what the kernel holds for a key: one content, or that of each CPU if these
	// differ. Errors are those of Lookup, but for ErrNotFound.
	contents(key []byte) ([]reconcile.Content, error)
	// unlisted returns what programs find for a key that is absent by contents. entry is the value
	// that the store has for it; empty: none.
	unlisted(key, entry []byte) reconcile.Content
	// instruct says to reconcile what of a value counts on this host.
	instruct(*reconcile.Map)
	// fields returns how keys and values are translated; nil: they are the same on all hosts.
	fields() *translated
	// watched returns the kernel maps that programs write, in host form. All have the same fields.
	watched() []mapwatch.Map
	// ids returns the kernel's numbers of all kernel maps, also of those that only the Node writes.
	ids() []uint32
}

// opener opens hostMaps.
type opener struct {
	kernel mapwatch.Kernel
	view   *host.View
	self   string
}

// open opens what c describes.
func (o *opener) open(c option.Parsed) (hostMap, error) {
	if option.HasCopies(c.MapConfig) {
		return o.openCopies(c)
	}
	m, err := o.openOne(c.Target)
	if err != nil {
		return nil, err
	}
	return o.translate(c, m)
}

// openUntranslated is open without the fields of c, for a pattern: which of its options a map takes
// depends on its type.
func (o *opener) openUntranslated(c option.Parsed) (hostMap, error) {
	if option.HasCopies(c.MapConfig) {
		return o.openCopies(c)
	}
	m, err := o.openOne(c.Target)
	if err != nil {
		return nil, err
	}
	return plain{m}, nil
}

// openOne opens one kernel map. The error for an outer map says how to replicate what is in it.
func (o *opener) openOne(target string) (mapwatch.Map, error) {
	m, err := o.kernel.Open(target)
	if errors.Is(err, mapwatch.ErrType) {
		if _, not := o.kernel.Inner(target + "/*"); not == nil {
			err = fmt.Errorf("%w; to replicate the maps in it as one, write %s/*", err, target)
		}
	}
	return m, err
}

// successor opens the kernel map that replaced b's; nil if none did. The error says why the
// target does not lead to b's kernel map.
func (o *opener) successor(b *binding) (hostMap, error) {
	gone := b.kernel.Current()
	if !errors.Is(gone, mapwatch.ErrGone) {
		return nil, gone
	}
	if option.HasCopies(b.MapConfig) {
		m, err := o.openCopies(b.Parsed)
		if err != nil {
			gone = fmt.Errorf("%w; %w", gone, err)
		}
		return m, gone
	}
	found, err := o.kernel.Reopen(b.kernel.watched()[0])
	if err != nil {
		return nil, gone
	}
	m, err := o.translate(b.Parsed, found)
	if err != nil {
		return nil, fmt.Errorf("%w; %w", gone, err)
	}
	// Of two maps of one name, each looks like the successor of the other. The newer one has
	// the higher ID.
	if target, _ := mapwatch.ParseTarget(b.Target); target.Name != "" && m.Shape().ID < b.shape.ID {
		return nil, m.Close()
	}
	return m, gone
}

// plain is a kernel map whose bytes mean the same on all hosts.
type plain struct{ mapwatch.Map }

func (m plain) contents(key []byte) ([]reconcile.Content, error) {
	value, err := m.Lookup(key)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		return nil, err
	}
	return []reconcile.Content{{Present: err == nil, Value: value}}, nil
}

func (plain) unlisted(_, _ []byte) reconcile.Content { return reconcile.Content{} }
func (plain) instruct(r *reconcile.Map)              { r.Values.SetNormal(nil, nil, nil) }
func (plain) fields() *translated                    { return nil }
func (m plain) watched() []mapwatch.Map              { return []mapwatch.Map{ports.Unwrap(m.Map)} }
func (m plain) ids() []uint32                        { return []uint32{m.Shape().ID} }

// translation returns how the keys and values of b are translated; nil: they are not, or there is
// no kernel map.
func (b *binding) translation() *translated {
	if b.kernel == nil {
		return nil
	}
	return b.kernel.fields()
}
