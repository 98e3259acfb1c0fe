package schema

import (
	"net/netip"
	"strings"
	"testing"
)

// selectIn compiles a selection for a map whose key is an IPv4 address and a protocol, and whose
// value is an IPv6 address.
func selectIn(text string) (Selection, error) {
	only, err := ParseOnly(text)
	if err != nil {
		return nil, err
	}
	s, _ := Compile(nil, Type{Bytes: 5}, Type{Bytes: 16})
	return s.Select(only)
}

func TestSelection(t *testing.T) {
	key, value := []byte{10, 1, 2, 3, 6}, netip.MustParseAddr("2001:db8::1").AsSlice()
	for text, want := range map[string]bool{
		"kept":                                    false,
		"key[4:5]=6":                              true,
		"key[4:5] == 6":                           true,
		"key[4:5] != 6":                           false,
		"key[0:4]=0x0a010203":                     true,
		"key[0:4]=10.1.2.3":                       true,
		"key[0:4]=10.1.3.9/23":                    true,
		"key[0:4]=10.1.3.0/24":                    false,
		"key[0:4]!=10.1.3.0/24":                   true,
		"key[0:4]=0.0.0.0/0":                      true,
		"value=2001:db8::/32":                     true,
		"value[0:16]=2001:db8::2":                 false,
		"key[4:5]=6 and value=::1":                false,
		"key[4:5]=6 OR key[4:5]=17 and value=::1": true,
		"key[4:5]=17\r\nkept\nkey[4:5]=6\n":       true,
	} {
		if s, err := selectIn(text); err != nil || s.Holds(key, value) != want {
			t.Errorf("%q is %v, want %v; %v", text, s, want, err)
		}
	}
	for text, want := range map[string]string{
		" ":                          "want conditions",
		"key[4:5]=6 or 17":           "want conditions",
		"key[4:5]=6, value=::1":      "want conditions",
		"key[4:5]!=6\nkey[4:5]!=17":  "every element",
		"key[4:5]=6 and key[4:5]=17": `join alternatives by "or"`,
		"key[0:4]=10.0.0.0/33":       "want an address prefix",
		"value=10.0.0.0/8":           "the address has 4 bytes, and value has 16",
		"key[0:4]=0x0a":              "want 8 hex digits",
		"key[4:9]=1":                 "no range of bytes",
		"key.address=10.0.0.1":       "no types",
	} {
		if _, err := selectIn(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// The text of Selection.String must never change, because members compare it.
func TestSelectionString(t *testing.T) {
	const want = "only key[0:4]=0a000000&ff000000 and key[4:5]!=06 or key[4:5]=01"
	for _, text := range []string{"key[0:4]=10.0.0.0/8 and key[4:5]!=6 or key[4:5]=1", "key[4:5]=1\nkey[4:5]!=0x06 and key[0:4]=10.9.9.9/8\nkept"} {
		if s, err := selectIn(text); err != nil || s.String() != want {
			t.Errorf("%q is %q, %v", text, s, err)
		}
	}
}

func FuzzSelection(f *testing.F) {
	f.Add("key[0:4]=10.0.0.0/8 and key[4:5]!=6 or value=::1\nkept", []byte{10})
	f.Fuzz(func(t *testing.T, text string, element []byte) {
		element = append(element, make([]byte, 21)...)
		if s, err := selectIn(text); err == nil && s.Holds(element[:5], element[5:21]) && !s.InKey(element[:5]) {
			t.Errorf("%v holds for an element, and not for its key", s)
		}
	})
}
