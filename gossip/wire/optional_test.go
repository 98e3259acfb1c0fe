package wire

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

// laterFields has a field of each type that a later version can write.
func laterFields() []any {
	return []any{true, -1, uint64(math.MaxUint64), "text", []byte{1}, []any{[]any{}, []any{"nested", false}}}
}

// extend appends fields to the array that the indexes of path lead to.
func extend(t *testing.T, body []byte, fields []any, path ...int) []byte {
	t.Helper()
	var root any
	if err := msgpack.Unmarshal(body, &root); err != nil {
		t.Fatal(err)
	}
	at := &root
	for _, i := range path {
		at = &(*at).([]any)[i]
	}
	*at = append((*at).([]any), fields...)
	body, err := msgpack.Marshal(root)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

// TestLaterFieldsAreSkipped: unknown fields at the end of a message or of a record do not change what is decoded.
func TestLaterFieldsAreSkipped(t *testing.T) {
	check := func(name string, body []byte, decode func([]byte) (any, error), path ...int) {
		t.Helper()
		want, _ := decode(body)
		for n := range len(laterFields()) {
			if got, err := decode(extend(t, body, laterFields()[:n+1], path...)); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s with %d more fields at %v: %v", name, n+1, path, err)
			}
		}
		if _, err := decode(append(bytes.Clone(body), 0)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s with a byte after its last field: %v", name, err)
		}
	}
	for name, frame := range samples() {
		if strings.HasPrefix(name, "meta") {
			continue
		}
		body := frame[headerBytes:]
		decode := func(body []byte) (any, error) { return decodeAny(sealed(frame[2], body)) }
		if Kind(frame[2]) == KindState {
			body = extend(t, body, []any{AllCapabilities})
		}
		if Kind(frame[2]) == KindBatch {
			body = extend(t, body, []any{7}) // OutlineID
		}
		if Kind(frame[2]) == KindSyncWant {
			body = extend(t, body, []any{7}) // Size
		}
		check(name, body, decode)
		if name == "state" {
			body = extend(t, body, []any{7, "value.port@0"}, 5, 0)
			check(name, body, decode, 5, 0)          // a map
			check(name, body, decode, 5, 0, 9, 1, 0) // a mark
		}
	}
	for name, body := range sampleBodies() {
		if name == "roster" {
			body = extend(t, body, []any{7, []any{}}) // Clock and Equal
		}
		check(name, body, func(body []byte) (any, error) { return decodeBody(name, body) })
	}
	check("meta", samples()["metazone"], func(body []byte) (any, error) { return DecodeMeta(body) })
	check("askbuckets", EncodeBucketsAsk(AllCapabilities, flows), func(body []byte) (any, error) { return DecodeBucketsAsk(body) })
}

// TestDeepFieldIsSkipped: the nesting of an unknown field costs no stack.
func TestDeepFieldIsSkipped(t *testing.T) {
	const arrayOfOne = 0x91
	if _, err := DecodeNothing(append(bytes.Repeat([]byte{arrayOfOne}, MaxFrameBytes-1), 0)); err != nil {
		t.Error(err)
	}
}

// FuzzSkip: what the reader skips is exactly one value for msgpack's own decoder.
func FuzzSkip(f *testing.F) {
	body, err := msgpack.Marshal(laterFields())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(body)
	f.Add(slices.Concat([]byte{0x91, 0xdd, 0xff, 0xff, 0xff, 0xff}, body))
	f.Fuzz(func(t *testing.T, body []byte) {
		if _, err := DecodeNothing(body); errors.Is(err, ErrMalformed) {
			return
		}
		rest := bytes.NewReader(body)
		if err := msgpack.NewDecoder(rest).Skip(); err != nil || rest.Len() != 0 {
			t.Fatalf("accepted, but msgpack leaves %d bytes: %v", rest.Len(), err)
		}
	})
}
