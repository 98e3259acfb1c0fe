package schema

import (
	"strings"
	"testing"
)

// A reference can convert byte order, because ports are big-endian in packets but often in host
// order in other maps.
func TestReferenceInHostOrder(t *testing.T) {
	key, value := Type{Bytes: 6}, Type{Bytes: 2}
	for text, want := range map[string]string{
		"key[4:6]":                        "\x04\x01",
		"ntohs(key[4:6])":                 "\x01\x04",
		"ntohl( key[0:4] )+0x0000":        "\x04\x03\x02\x01\x00\x00",
		"ntohs(value)+ntohs(key[4:6])":    "\x08\x09\x01\x04",
		"ntohs(key[0:4])":                 "ntohs is for 2",
		"ntohs(port)":                     "want a member",
		"ntohs(key[4:6]":                  "want a member",
		"ntohl(key[4:6]) + value + 0x000": "want two digits",
	} {
		r, err := CompileReference(text, key, value)
		got := ""
		if err == nil {
			got = string(r.Append(nil, []byte("\x01\x02\x03\x04\x04\x01"), []byte("\x09\x08")))
		} else {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}
