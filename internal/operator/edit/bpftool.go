package edit

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/quickjson"
)

const doubtCPUs keytext.Doubt = "its CPUs have different values: declare the fields that differ as count or local, " +
	"or add --allow=cpus to give all CPUs the most frequent value"

// bpftoolAbsent is the error that bpftool prints for an element that was deleted during the dump.
const bpftoolAbsent = "No such file or directory"

// bpftoolElement is an element in the output of 'bpftool -j map dump'. An element of a per-CPU map
// has Values, unless its lookup has failed.
type bpftoolElement struct {
	Key, Value bpftoolBytes
	Values     []struct{ Value bpftoolBytes }
}

// bpftoolBytes is an array of bytes, or the error that bpftool prints in place of a value.
type bpftoolBytes struct{ hex, failure string }

var errNoBytes = errors.New("a key or a value is no array of bytes")

// UnmarshalJSONFrom reads the tokens of the array, because a string for each byte would cost as much
// as the rest of a load.
func (b *bpftoolBytes) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	if in.PeekKind() == '{' {
		var failed struct{ Error string }
		if json.UnmarshalDecode(in, &failed) != nil || failed.Error == "" {
			return errNoBytes
		}
		b.failure = failed.Error
		return nil
	}
	opening, err := in.ReadToken()
	if err != nil || opening.Kind() == 'n' {
		return err
	}
	digits := make([]byte, 0, 128)
	for opening.Kind() == '[' && in.PeekKind() == '"' {
		quoted, err := in.ReadValue()
		if err != nil {
			return err
		}
		digits = append(digits, bytes.TrimPrefix(quoted[1:len(quoted)-1], []byte("0x"))...)
	}
	if opening.Kind() != '[' || in.PeekKind() != ']' {
		return errNoBytes
	}
	b.hex = string(digits)
	_, err = in.ReadToken()
	return err
}

// readBpftool reads the output of 'bpftool -j map dump'.
func (l *list) readBpftool(in *lines) error {
	if l.format.Fields.Translates() {
		return errors.New("the map has translated fields, and bpftool's dump has only one host's times and numbers for them: use 'mapgossip dump -o json'")
	}
	malformed := func(err error) error {
		if strings.HasPrefix(err.Error(), "invalid character '('") {
			return errors.New("bpftool writes invalid JSON for types that it cannot print, such as float: pipe the dump through sed 's/(unsupported-kind/null/g'")
		}
		return fmt.Errorf("the dump is damaged or incomplete (%w): want the output of 'bpftool -j map dump'", err)
	}
	in.keepPrintable() // The member "formatted" may have any bytes.
	return l.eachObject(in, malformed, func(text []byte, _ int) error {
		var e bpftoolElement
		if err := quickjson.Unmarshal(text, &e); err != nil {
			return malformed(err)
		}
		if err := l.addElement(&e); err != nil {
			return fmt.Errorf("key %q: %w", keytext.Shorten(e.Key.hex), err)
		}
		return nil
	})
}

// addElement adds an element of bpftool's dump, unless the element was deleted during the dump.
func (l *list) addElement(e *bpftoolElement) (err error) {
	switch e.Value.failure {
	case "":
	case bpftoolAbsent:
		return nil
	default:
		return fmt.Errorf("bpftool could not read the value (%s): check that the dump is of the right map, and make it again", keytext.Shorten(e.Value.failure))
	}
	if len(e.Values) == 0 {
		e.Values = append(e.Values, struct{ Value bpftoolBytes }{e.Value})
	}
	var key []byte
	cpus := make([][]byte, len(e.Values))
	for cpu, v := range e.Values {
		key, cpus[cpu], err = l.decode(e.Key.hex, v.Value.hex, l.format.Shape.KeyBytes, l.format.Shape.ValueBytes)
		if err != nil {
			return err
		}
	}
	chosen, differ := l.chooseCPU(cpus)
	if differ {
		l.doubts.add(doubtCPUs, 0, quoted("key", e.Key.hex))
	}
	for cpu, value := range cpus {
		if cpu != chosen { // A counter stands for the sum over all CPUs.
			l.addCounters(cpus[chosen], value)
		}
	}
	return l.addHost(key, cpus[chosen], 0)
}

// chooseCPU returns a CPU that has the most frequent value, apart from local and count fields, and
// whether another CPU contradicts it. A program that inserts an element writes only its own CPU's
// value, so zeros have no vote. As in replication, the exception is an array with percpu=same.
func (l *list) chooseCPU(cpus [][]byte) (chosen int, differ bool) {
	if !slices.ContainsFunc(cpus, func(value []byte) bool { return !bytes.Equal(value, cpus[0]) }) {
		return 0, false
	}
	zerosVote := l.format.Shape.IsArray() && l.options.PerCPU == option.PerCPUSame
	votes := make(map[string]int)
	most := 0
	for cpu, value := range cpus {
		shared := l.format.withoutOwnFields(value)
		if !zerosVote && len(bytes.TrimLeft(shared, "\x00")) == 0 {
			continue
		}
		votes[string(shared)]++
		if votes[string(shared)] > most {
			chosen = cpu
			most++
		}
	}
	return chosen, len(votes) > 1
}

// withoutOwnFields returns a value in host form with zeros in its local and count fields.
func (f *Format) withoutOwnFields(value []byte) []byte {
	if f.Fields == nil {
		return value
	}
	masked := f.Fields.Schema().Value.Keep(nil, value, nil)
	for i, mask := range masked {
		masked[i] = value[i] &^ mask
	}
	return masked
}
