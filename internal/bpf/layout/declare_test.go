package layout

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// plainRule has members whose types say nothing about their meaning.
func plainRule() Layout {
	number := func(size int) Layout { return Layout{Kind: Int, Bytes: size} }
	array := func(count, size int) Layout {
		return Layout{Kind: Array, Count: count, Bytes: count * size, Element: new(number(size))}
	}
	wrap := func(name string, l Layout) Layout {
		return Layout{Kind: Struct, Bytes: l.Bytes, Fields: []Field{{Name: name, Layout: l}}}
	}
	rule := Layout{Kind: Struct}
	for _, f := range []Field{
		{Name: "dport", Layout: number(2)}, {Name: "sport", Layout: number(2)}, {Name: "wide", Layout: number(4)},
		{Name: "saddr", Layout: number(4)}, {Name: "peer", Layout: number(4)}, {Name: "signed", Layout: Layout{Kind: Int, Bytes: 4, Signed: true}},
		{Name: "six", Layout: wrap("words", array(4, 4))}, {Name: "station", Layout: array(3, 2)}, {Name: "ports", Layout: array(2, 2)},
		{Layout: wrap("nat_port", number(2))}, {Name: "leg", Layout: wrap("port", number(2))},
		{Name: "be_port", Layout: Layout{Kind: Int, Type: "__be16", Bytes: 2, Reversed: true}}, {Name: "transport", Layout: number(2)},
	} {
		f.Offset = 8 * rule.Bytes
		rule.Fields = append(rule.Fields, f)
		rule.Bytes += f.Layout.Bytes
	}
	return rule
}

var ruleForms = []string{"dport port", "sport port-host-order", "wide port", "saddr ipv4-host-order", "peer ipv4", "signed ipv4",
	"six ipv6", "station mac", "ports port", "nat_port port", "leg.port port", "be_port port"}

func declaredRule(t rapid.TB, forms []string) (l Layout) {
	l = plainRule()
	for _, line := range forms {
		path, form, _ := strings.Cut(line, " ")
		var err error
		if l, err = Declare(l, path, form); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	return l
}

func TestDeclaredMembersHaveTheBytesOfTheirPrograms(t *testing.T) {
	l := declaredRule(t, ruleForms)
	https := []byte{1, 0xbb}
	for input, want := range map[string][]byte{
		"dport=443": https, "nat_port=443": https, "leg.port=443": https, "be_port=443": https, "dport=htons(443)": https,
		"ports=[443,443]":           slices.Concat(https, https),
		"sport=443":                 binary.NativeEndian.AppendUint16(nil, 443),
		"wide=443":                  binary.NativeEndian.AppendUint32(nil, uint32(binary.NativeEndian.Uint16(https))),
		"saddr=192.0.2.1":           binary.NativeEndian.AppendUint32(nil, 0xc0000201),
		"saddr=192.0.2.1/24":        binary.NativeEndian.AppendUint32(nil, 0xc0000200),
		"peer=192.0.2.1":            {192, 0, 2, 1},
		"six=::1":                   append(make([]byte, 15), 1),
		"station=02:00:00:00:00:01": {2, 0, 0, 0, 0, 1},
	} {
		path, _, _ := strings.Cut(input, "=")
		part, _ := l.Find(path)
		b, err := l.Parse(input)
		if err != nil || !bytes.HasPrefix(b[part.Offset/8:], want) {
			t.Errorf("%s gives %x, %v; want %x at byte %d", input, b, err, want, part.Offset/8)
		}
	}
}

func TestUnsuitableDeclarationsAreRefused(t *testing.T) {
	for _, line := range []string{"dport ipv4", "six port", "peer mac", "be_port port-host-order", "gone port", "ports[2] port", "dport prefix"} {
		path, form, _ := strings.Cut(line, " ")
		if _, err := Declare(plainRule(), path, form); err == nil {
			t.Errorf("%s is accepted", line)
		}
	}
}

// A host reads its own texts back, and a host with fewer declarations reads the portable text.
func TestDeclaredTextsAreReadBack(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		forms := rapid.SliceOfDistinct(rapid.SampledFrom(ruleForms), rapid.ID).Draw(t, "forms")
		here := declaredRule(t, forms)
		there := declaredRule(t, forms[:rapid.IntRange(0, len(forms)).Draw(t, "common forms")])
		b := rapid.SliceOfN(rapid.OneOf(rapid.Just(byte(0)), rapid.Byte()), here.Bytes, here.Bytes).Draw(t, "bytes")
		check := func(text string, back []byte, err error) {
			if err != nil || !bytes.Equal(back, b) {
				t.Fatalf("%x is printed as %s, and read as %x, %v", b, text, back, err)
			}
		}
		text := here.Format(b)
		back, err := here.Parse(text)
		check(text, back, err)

		object := AppendJSON(nil, &here, b)
		back, _, err = ParseJSON(&here, object)
		check(string(object), back, err)

		text = FormatPortable(here, b)
		back, err = there.Parse(text)
		check(text, back, err)

		converted, err := Convert(plainRule(), text)
		check(text, converted.Bytes, err)
	})
}

func TestOnlyUndeclaredPortsAreInDoubt(t *testing.T) {
	if !isLittleEndian() {
		t.Skip("both byte orders are the same on this host")
	}
	if got, want := PlainPorts(plainRule()), []string{"dport", "sport", "nat_port", "leg.port"}; !slices.Equal(got, want) {
		t.Errorf("the plain ports are %q, want %q", got, want)
	}
	for input, want := range map[string]string{
		"dport=443 sport=22": "dport sport", "leg.port=80": "port", "ports=[1]": "port",
		"dport=0": "", "dport=257": "", "dport=htons(443)": "", "be_port=443": "", "transport=6": "",
	} {
		if got := strings.Join(TypedPorts(plainRule(), input, nil), " "); got != want {
			t.Errorf("%s: %q, want %q", input, got, want)
		}
		if got := TypedPorts(declaredRule(t, ruleForms), input, nil); got != nil {
			t.Errorf("%s: the declared %q is in doubt", input, got)
		}
	}
}

func FuzzDeclared(f *testing.F) {
	f.Add("leg.port", "port", "leg.port=htons(443) saddr=ntohl(192.0.2.1)")
	f.Add("saddr", "ipv4-host-order", "saddr=10.0.0.0/8")
	f.Add("six.words[1]", "ipv4", "six={words: [10.0.0.1]}")
	f.Fuzz(func(t *testing.T, path, form, input string) {
		l, err := Declare(plainRule(), path, form)
		if err != nil {
			return
		}
		b, err := l.Parse(input)
		if err != nil {
			return
		}
		for _, text := range []string{l.Format(b), FormatPortable(l, b)} {
			if back, err := l.Parse(text); err != nil || !bytes.Equal(back, b) {
				t.Fatalf("%x is printed as %s, and read as %x, %v", b, text, back, err)
			}
		}
	})
}
