package schema

import "testing"

// The words "same" and "confirmed" must not affect Schema.String or the sizes of the shared form.
// Members compare these, and earlier releases know neither word.
func TestAnswersChangeNoSchema(t *testing.T) {
	const plain = "value[0:8]: time\nvalue[8:12]: local initial\n"
	const answered = "key[0:4]: same\nvalue[0:8]: time\nvalue[8:12]: local initial confirmed\nvalue: same\n"
	compile := func(text string) (*Schema, error) {
		fields, err := ParseFields(text)
		if err != nil {
			return nil, err
		}
		return Compile(fields, Type{Bytes: 4}, Type{Bytes: 16})
	}
	want, _ := compile(plain)
	got, err := compile(answered)
	if err != nil || got.String() != want.String() || got.Key.Has() || got.Value.sharedBytes != want.Value.sharedBytes {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	if got := Effective(answered); got != plain {
		t.Errorf("effective: %q", got)
	}
	for _, wrong := range []string{"value[12:20]: same", "value.name: same", "value[0:4]: same confirmed", "value[0:4]: same when value[20:21]=1"} {
		if _, err := compile(wrong); err == nil {
			t.Errorf("%s: no error", wrong)
		}
	}
}
