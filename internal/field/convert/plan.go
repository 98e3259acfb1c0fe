package convert

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Layout describes one layout of a map.
type Layout struct {
	MapType    string // such as hash
	Types      string // Types is the result of the function Types.
	Fields     string // Fields describes the declared fields, as hostmap.Translated.String does.
	Outline    string // Outline is the result of outline.Of.
	KeyBytes   int    // KeyBytes and ValueBytes are the sizes of the shared form.
	ValueBytes int
	MaxEntries int // MaxEntries matters only in the new layout.
}

// Plan converts values and counts from one layout to another. It is immutable.
type Plan struct {
	valueBytes int
	runs       []run // runs copy whole bytes.
	bits       []run // bits copy one bit each, and count in bits.
	numbers    []number
	cut        []cut
	added      []byte
	declared   []string
	columns    []int
	capacity   capacity
}

// run is one copy.
type run struct{ from, to, length int }

// Compile returns the Plan between two layouts. It accepts any input. The error is a clause that says
// why no entry can be converted.
func Compile(from, to Layout) (*Plan, error) {
	if err := checkMapTypes(from, to); err != nil {
		return nil, err
	}
	if changesOnlyMapType(from, to) {
		return copyPlan(from, to), nil
	}
	was, err := parseTypes(from.Types)
	if err != nil {
		return nil, err
	}
	is, err := parseTypes(to.Types)
	if err != nil {
		return nil, err
	}
	// Other keys could collide, and the prefixes of a trie would shift.
	if !sameKeyType(from, to) {
		return nil, errors.New("the key has changed")
	}
	value, err := pairTypes("value", &was.Value, &is.Value)
	if err != nil {
		return nil, err
	}
	before, after := declared{&was.Value, from.Fields}, declared{&is.Value, to.Fields}
	fields, err := value.pairTranslated(before, after)
	if err != nil {
		return nil, err
	}
	columns, err := value.pairCounters(before, after)
	if err != nil {
		return nil, err
	}
	// In the shared form, the names and short times of translated fields follow the struct.
	appended := run{from: was.Value.Bytes, to: is.Value.Bytes, length: from.ValueBytes - was.Value.Bytes}
	valueBytes := is.Value.Bytes + appended.length
	if appended.length < 0 || valueBytes > to.ValueBytes || (valueBytes < to.ValueBytes && len(fields) == 0) {
		return nil, errors.New("the types (BTF) do not describe the whole value")
	}
	p := &Plan{valueBytes: valueBytes, numbers: value.numbers, cut: value.cut, declared: fields, columns: columns, capacity: capacityOf(from, to)}
	for at := range is.Value.Bytes {
		p.compileByte(at, value.source[8*at:][:8])
	}
	p.addRun(appended)
	return p, nil
}

// copyPlan returns the Plan that keeps each byte of the values and the shares.
func copyPlan(from, to Layout) *Plan {
	p := &Plan{valueBytes: to.ValueBytes, runs: []run{{length: to.ValueBytes}}, capacity: capacityOf(from, to)}
	for _, c := range schema.Describe(to.Fields).Counters {
		p.columns = append(p.columns, len(p.columns))
		if c.Since { // Such a counter has two numbers in a share.
			p.columns = append(p.columns, len(p.columns))
		}
	}
	return p
}

// compileByte adds the copies for one byte of the new value, whose bits have the given sources.
func (p *Plan) compileByte(at int, sources []int32) {
	first := sources[0]
	isWhole := first >= 0 && first%8 == 0
	for i, source := range sources {
		isWhole = isWhole && source == first+int32(i)
	}
	if isWhole {
		p.addRun(run{from: int(first / 8), to: at, length: 1})
		return
	}
	for i, source := range sources {
		switch {
		case source >= 0:
			p.bits = append(p.bits, run{from: int(source), to: 8*at + i, length: 1})
		case source == added:
			if p.added == nil {
				p.added = make([]byte, p.valueBytes)
			}
			p.added[at] |= maskOf(i)
		}
	}
}

func (p *Plan) addRun(r run) {
	if len(p.runs) > 0 {
		last := &p.runs[len(p.runs)-1]
		if last.from+last.length == r.from && last.to+last.length == r.to {
			last.length += r.length
			return
		}
	}
	p.runs = append(p.runs, r)
}

// Value appends the conversion of old to dst. Both are in shared form, and old must have the size of
// the first layout. The error is a clause that names the member which does not fit.
func (p *Plan) Value(dst, old []byte) ([]byte, error) {
	start := len(dst)
	dst = append(dst, make([]byte, p.valueBytes)...)
	now := dst[start:]
	for _, r := range p.runs {
		copy(now[r.to:], old[r.from:][:r.length])
	}
	for _, r := range p.bits {
		if old[r.from/8]&maskOf(r.from) != 0 {
			now[r.to/8] |= maskOf(r.to)
		}
	}
	for i := range p.numbers {
		if err := p.numbers[i].convert(now, old); err != nil {
			return nil, err
		}
	}
	for _, c := range p.cut {
		if slices.ContainsFunc(old[c.from:c.to], func(b byte) bool { return b != 0 }) {
			return nil, fmt.Errorf("%s is shorter now, and its last elements are not zero", c.path)
		}
	}
	return dst, nil
}

// MayFail reports whether Value or CheckKey can return an error.
func (p *Plan) MayFail() bool { return len(p.numbers)+len(p.cut) > 0 || p.capacity.indexes > 0 }

// Added marks the bits of a converted value that belong to new members. It is nil if there are none.
// The caller must not change the result.
func (p *Plan) Added() []byte { return p.added }

// Resized marks the bits of a converted value that belong to numbers with another size or sign.
func (p *Plan) Resized() []byte {
	mask := make([]byte, p.valueBytes)
	for _, n := range p.numbers {
		for bit := n.to.offset; n.renumbered == nil && bit < n.to.offset+n.to.bits(); bit++ {
			mask[bit/8] |= maskOf(bit)
		}
	}
	return mask
}

// ValueBytes returns the size of a result of Value.
func (p *Plan) ValueBytes() int { return p.valueBytes }

// Declared returns the translated fields that only the new layout has. Value leaves them to a
// schema.Addition, because their translation depends on the host.
func (p *Plan) Declared() []string { return p.declared }

// Columns returns for each number in a share of the new layout its index in the old one, or -1.
func (p *Plan) Columns() []int { return p.columns }
