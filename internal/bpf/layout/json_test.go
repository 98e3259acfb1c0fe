package layout

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// throughFloats passes JSON through a program that keeps numbers as floats and sorts members, as
// JavaScript and jq may.
func throughFloats(text []byte) ([]byte, error) {
	var value any
	if err := json.Unmarshal(text, &value); err != nil {
		return nil, err
	}
	return json.MarshalIndent(value, "", "\t")
}

func TestJSONRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := drawLayout(t, 3, new(int))
		b := make([]byte, l.Bytes)
		octet := rapid.OneOf(rapid.Byte(), rapid.SampledFrom([]byte{0, 0, 1, 'a', '"', '\\', '/', '\n', 0x7f, 0xc3, 0xa4, 0xff}))
		copy(b, rapid.SliceOfN(octet, min(l.Bytes, 8), 256).Draw(t, "bytes"))
		clearKernel(&l, b)
		printed := AppendJSON(nil, &l, b)
		passed, err := throughFloats(printed)
		if err != nil {
			t.Fatalf("AppendJSON(%x) = %s: %v", b, printed, err)
		}
		for _, text := range [][]byte{printed, passed} {
			if back, whole, err := ParseJSON(&l, text); err != nil || !whole || !bytes.Equal(back, b) {
				t.Fatalf("ParseJSON(%s) = %x, %v, %v, want %x\n%+v", text, back, whole, err, b, l)
			}
		}
	})
}

// everyKind returns a struct with a member of each kind and notation.
func everyKind() Layout {
	u8, char := intOf("__u8", 1), Layout{Kind: Char, Type: "char", Bytes: 1, Signed: true}
	l := structOf("all",
		Field{Name: "flow", Layout: flowKey()}, Field{Name: "big", Layout: intOf("__u64", 8)}, Field{Name: "minus", Layout: signedOf("__s64", 8)},
		Field{Name: "v6", Layout: in6()}, Field{Name: "name", Layout: arrayOf(char, 4)}, Field{Name: "data", Layout: arrayOf(u8, 2)},
		Field{Name: "list", Layout: arrayOf(intOf("__u16", 2), 10)}, Field{Name: "on", Layout: Layout{Kind: Bool, Bytes: 1}}, Field{Name: "c", Layout: char},
		Field{Name: "lock", Layout: Layout{Kind: Kernel, Type: "struct bpf_spin_lock", Bytes: 4}}, Field{Name: "low", Layout: u8})
	l.Fields[len(l.Fields)-1].Bits = 3
	return l
}

func TestJSONForm(t *testing.T) {
	l := everyKind()
	b, err := l.Parse(`flow.saddr=10.0.0.1,flow.dport=443,flow.proto=TCP,big=18446744073709551615,minus=-1,v6=fd00::1,name="é\n",data=0aff,list=[7],on=true,c='x',low=5`)
	want := `{"flow": {"saddr": "10.0.0.1", "daddr": "0.0.0.0", "sport": 0, "dport": 443, "proto": "TCP"}, "big": "18446744073709551615", "minus": "-1", ` +
		`"v6": "fd00::1", "name": "é\n", "data": "0aff", "list": [7, 0, 0, 0, 0, 0, 0, 0, 0, 0], "on": true, "c": 120, "lock": null, "low": 5}`
	if got := AppendJSON(nil, &l, b); err != nil || string(got) != want {
		t.Errorf("got  %s, %v\nwant %s", got, err, want)
	}
}

func TestParseJSON(t *testing.T) {
	l := everyKind()
	for input, text := range map[string]string{
		`{}`:                         "",
		`{"big": 9007199254740991}`:  "big=9007199254740991",
		`{"big": "0x10"}`:            "big=16",
		`{"flow": {"proto": 17}}`:    "flow.proto=UDP",
		`{"name": "0a0b"}`:           `name="0a0b"`,
		`{"name": "::/0"}`:           `name="::/0"`,
		`{"n\u0061me": [-1, 97]}`:    `name="\xffa"`,
		`{"data": [1, 2], "low": 7}`: "data=0102,low=7",
	} {
		want, _ := l.Parse(text)
		if got, whole, err := ParseJSON(&l, []byte(input)); err != nil || whole || !bytes.Equal(got, want) {
			t.Errorf("%s: %s, whole %v, %v", input, l.Format(got), whole, err)
		}
	}
	for input, want := range map[string]string{
		`{"big": 9007199254740992}`:          "write it as a string",
		`{"big": 1.8446744073709552e+19}`:    "write it as a string",
		`{"minus": -9007199254740993}`:       "write it as a string",
		`{"big": 1.5}`:                       "no number",
		`{"big": null}`:                      "no number",
		`{"big": "1,minus=2"}`:               "no number",
		`{"big": [1]}`:                       "want a number or a string",
		`{"big": 1, "big": 2}`:               "another value",
		`{"big=1,minus": 2}`:                 "no such field",
		`{"low": 8}`:                         "not within 0 and 7",
		`{"data": 1234}`:                     "no string",
		`{"name": null}`:                     "no string",
		`{"name": "longer"}`:                 "it takes 4",
		`{"lock": 1}`:                        "write null",
		`{"flow": {"saddr": "10.0.0.0/24"}}`: "is a prefix",
		`5`:                                  "no object",
		`{big: 1}`:                           "not JSON",
	} {
		if _, _, err := ParseJSON(&l, []byte(input)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", input, err, want)
		}
	}
}

func FuzzParseJSON(f *testing.F) {
	l := everyKind()
	f.Add(AppendJSON(nil, &l, bytes.Repeat([]byte{0xfe}, l.Bytes)))
	f.Add([]byte(`{"v6": {"in6_u": {"u6_addr32": [1]}}, "flow.dport": "0x1", "name": "\ud83d\ude00", "list": [[]], "c": "'a'"}`))
	f.Fuzz(func(t *testing.T, input []byte) {
		b, _, err := ParseJSON(&l, input)
		if err != nil {
			return
		}
		printed := AppendJSON(nil, &l, b)
		if again, whole, err := ParseJSON(&l, printed); err != nil || !whole || !bytes.Equal(again, b) {
			t.Fatalf("ParseJSON(%s) = %x, printed as %s and read back as %x, %v", input, b, printed, again, err)
		}
	})
}
