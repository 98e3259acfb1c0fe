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

// laterFields returns one value of each type that a later version may append to a message.
func laterFields() []any {
	return []any{true, -1, uint64(math.MaxUint64), "text", []byte{1}, []any{[]any{}, []any{"nested", false}}}
}

// extend appends fields to a nested msgpack array in body. path has the indexes that lead to the array.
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

// Unknown fields at the end of a message or of a record do not change the decoded result.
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
			body = extend(t, body, []any{7}) // This field is OutlineID.
		}
		if Kind(frame[2]) == KindSyncWant {
			body = extend(t, body, []any{7}) // This field is Size.
		}
		check(name, body, decode)
		if name == "state" {
			body = extend(t, body, []any{7, "value.port@0"}, 5, 0)
			check(name, body, decode, 5, 0)          // The path leads to a map's record.
			check(name, body, decode, 5, 0, 9, 1, 0) // The path leads to a watermark's record.
		}
	}
	for name, body := range sampleBodies() {
		if name == "roster" {
			body = extend(t, body, []any{7, []any{}}) // These fields are Clock and Equal.
		}
		check(name, body, func(body []byte) (any, error) { return decodeBody(name, body) })
	}
	check("meta", samples()["metazone"], func(body []byte) (any, error) { return DecodeMeta(body) })
	check("askbuckets", EncodeBucketsAsk(flows), func(body []byte) (any, error) { return DecodeBucketsAsk(body) })
}

// Skipping a deeply nested unknown field does not overflow the stack.
func TestDeepFieldIsSkipped(t *testing.T) {
	const arrayOfOne = 0x91
	if _, err := DecodeNothing(append(bytes.Repeat([]byte{arrayOfOne}, MaxFrameBytes-1), 0)); err != nil {
		t.Error(err)
	}
}

// FuzzSkip checks that the bytes which the reader skips are exactly one value for msgpack's own
// decoder.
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
