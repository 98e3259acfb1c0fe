package sample

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// natTables returns the two tables of a NAT after some connections: the first maps client, server
// and protocol to the public port, and the second maps that port back. A third map has the
// program's settings.
func natTables(typed bool) (connections, reverse, settings *Watched) {
	member := func(name string, at, bytes int) layout.Field {
		return layout.Field{Name: name, Offset: 8 * at, Layout: number("__u", bytes)}
	}
	structOf := func(bytes int, fields ...layout.Field) schema.Type {
		if !typed {
			return schema.Type{Bytes: bytes}
		}
		return schema.Type{Bytes: bytes, Layout: layout.Layout{Kind: layout.Struct, Bytes: bytes, Fields: fields}}
	}
	connections = &Watched{Key: structOf(16, member("client", 0, 4), member("server", 4, 4), member("client_port", 8, 2), member("server_port", 10, 2), member("protocol", 12, 1)),
		Value: structOf(16, member("last_seen", 0, 8), member("public_address", 8, 4), member("public_port", 12, 2))}
	reverse = &Watched{Key: structOf(8, member("address", 0, 4), member("port", 4, 2), member("protocol", 6, 1)),
		Value: structOf(8, member("client", 0, 4), member("client_port", 4, 2))}
	settings = &Watched{Key: structOf(4, member("id", 0, 4)), Value: structOf(8, member("limit", 0, 8))}
	random := rand.New(rand.NewPCG(1, 1))
	now, order := time.Hour, binary.BigEndian
	add := func(w *Watched, key, value []byte) { w.Add(key, value, 1, now, now, busyHost()) }
	for i := range uint32(40) {
		client, port, public, protocol := 0x0a000002+i%7, uint16(30000+random.IntN(30000)), uint16(20000+i*37), byte(6+11*(i%2))
		value := binary.NativeEndian.AppendUint64(nil, uint64(now)-uint64(i))
		value = append(order.AppendUint16(order.AppendUint32(value, 0xc0000201+i%2), public), 0, 0)
		key := order.AppendUint16(order.AppendUint16(order.AppendUint32(order.AppendUint32(nil, client), 0x08080808), port), 443)
		add(connections, append(key, protocol, 0, 0, 0), value)
		add(reverse, append(order.AppendUint16(order.AppendUint32(nil, 0xc0000201+i%2), public), protocol, 0), append(order.AppendUint16(order.AppendUint32(nil, client), port), 0, 0))
		add(settings, binary.NativeEndian.AppendUint32(nil, i), make([]byte, 8))
	}
	return connections, reverse, settings
}

// TestRefersTo checks that the key of one NAT table is found in the elements of the other table.
func TestRefersTo(t *testing.T) {
	for _, c := range []struct {
		typed bool
		want  string
	}{{true, "value.public_address+value.public_port+key.protocol+0x00"}, {false, "value[8:14]+key[12:14]"}} {
		connections, reverse, settings := natTables(c.typed)
		all := func(w *Watched) func([]byte) bool {
			return func(key []byte) bool { return w.elements[string(key)] != nil }
		}
		if got := lines(connections.RefersTo(reverse, all(connections), all(reverse))); got != c.want {
			t.Errorf("connections refer to %q, want %q", got, c.want)
		}
		for _, other := range []struct{ from, to *Watched }{{connections, settings}, {reverse, settings}, {settings, reverse}, {settings, settings}, {connections, connections}, {reverse, connections}} {
			if got := lines(other.from.RefersTo(other.to, all(other.from), all(other.to))); got != "" {
				t.Errorf("typed %v: %d bytes refer to %d: %q", c.typed, other.from.Key.Bytes, other.to.Key.Bytes, got)
			}
		}
	}
}

// TestRefersToPrefix covers a NAT64, in which one table has an IPv4 address and the other has that
// address after the NAT64 prefix. Their keys begin with the IP version.
func TestRefersToPrefix(t *testing.T) {
	member := func(name string, at, bytes int) layout.Field {
		return layout.Field{Name: name, Offset: 8 * at, Layout: number("__u", bytes)}
	}
	of := func(kind string, bytes int, fields ...layout.Field) layout.Layout {
		return layout.Layout{Kind: kind, Bytes: bytes, Fields: fields}
	}
	octet := number("__u", 1)
	address := func(name string, at int) layout.Field {
		return layout.Field{Name: name, Offset: 8 * at, Layout: layout.Layout{Kind: layout.Array, Bytes: 16, Count: 16, Element: &octet}}
	}
	key := schema.Type{Bytes: 40, Layout: of(layout.Struct, 40, member("version", 0, 1), member("protocol", 1, 1), member("source_port", 2, 2), member("port", 4, 2),
		layout.Field{Name: "address", Offset: 64, Layout: of(layout.Union, 32,
			layout.Field{Name: "v4", Layout: of(layout.Struct, 8, member("source", 0, 4), member("destination", 4, 4))},
			layout.Field{Name: "v6", Layout: of(layout.Struct, 32, address("source", 0), address("destination", 16))})})}
	value := schema.Type{Bytes: 20, Layout: of(layout.Struct, 20, member("port", 0, 2), address("address", 4))}
	random, order := rand.New(rand.NewPCG(1, 1)), binary.BigEndian
	for prefix, want := range map[string][2]string{
		"\x00\x64\xff\x9b\x00\x00\x00\x00\x00\x00\x00\x00": {"0x01+key[1:2]+key[4:6]+value[0:2]+0x0000+key[36:40]+value[4:20]+0x" + strings.Repeat("00", 12),
			"0x02+key[1:2]+value[0:2]+key[2:4]+0x0000+value[4:20]+0x0064ff9b0000000000000000+key[8:12]"},
	} {
		v6, v4 := &Watched{Key: key, Value: value}, &Watched{Key: key, Value: value}
		for i := range 40 {
			client, port, public := "\x20\x01\x0d\xb8\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"+string(rune(2+i%20)), uint16(30000+random.IntN(30000)), uint16(20000+i*37)
			server, protocol := order.AppendUint32(nil, 0xc6336401+uint32(i%3)), byte(6+11*(i%2))
			ports := func(a, b uint16) []byte { return append(order.AppendUint16(order.AppendUint16(nil, a), b), 0, 0) }
			v6.Add(slices.Concat([]byte{2, protocol}, ports(port, 443), []byte(client), []byte(prefix), server),
				slices.Concat(order.AppendUint16(nil, public), []byte{0, 0, 203, 0, 113, 1}, make([]byte, 12)), 1, time.Hour, time.Hour, busyHost())
			v4.Add(slices.Concat([]byte{1, protocol}, ports(443, public), server, []byte{203, 0, 113, 1}, make([]byte, 24)),
				slices.Concat(order.AppendUint16(nil, port), []byte{0, 0}, []byte(client)), 1, time.Hour, time.Hour, busyHost())
		}
		all := func(w *Watched) func([]byte) bool {
			return func(key []byte) bool { return w.elements[string(key)] != nil }
		}
		if got := [2]string{lines(v6.RefersTo(v4, all(v6), all(v4))), lines(v4.RefersTo(v6, all(v4), all(v6)))}; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestRefersToBytes checks that the protocol byte is found without BTF, although its neighboring
// bytes differ in the two maps. Packed structs have ports and addresses at odd offsets.
func TestRefersToBytes(t *testing.T) {
	order := binary.BigEndian
	for name, c := range map[string]struct {
		reverse func(protocol byte, address uint32, port uint16) []byte
		want    string
	}{
		"beside a flag": {func(protocol byte, address uint32, port uint16) []byte {
			return order.AppendUint32(order.AppendUint16([]byte{0, protocol}, port), address)
		}, "0x00+key[0:1]+key[2:4]+value[0:4]"},
		"packed": {func(protocol byte, address uint32, port uint16) []byte {
			return order.AppendUint32(order.AppendUint16([]byte{protocol}, port), address)
		}, "key[0:1]+key[2:4]+value[0:4]"},
		"packed, with an end": {func(protocol byte, address uint32, port uint16) []byte {
			return append(order.AppendUint32(order.AppendUint16([]byte{protocol}, port), address), 0)
		}, "key[0:1]+key[2:4]+value[0:4]+0x00"},
	} {
		connections := &Watched{Key: schema.Type{Bytes: 8}, Value: schema.Type{Bytes: 8}}
		reverse := &Watched{Key: schema.Type{Bytes: len(c.reverse(0, 0, 0))}, Value: schema.Type{Bytes: 4}}
		random := rand.New(rand.NewPCG(1, 1))
		for i := range uint32(40) {
			protocol, state, port, address := byte(6+11*(i%2)), byte(1+i%3), uint16(30000+random.IntN(30000)), 0xc0000201+i%5
			key := order.AppendUint32(order.AppendUint16([]byte{protocol, state}, port), 0x0a000002+i%7)
			connections.Add(key, binary.NativeEndian.AppendUint32(order.AppendUint32(nil, address), i*i), 1, time.Hour, time.Hour, busyHost())
			reverse.Add(c.reverse(protocol, address, port), make([]byte, 4), 1, time.Hour, time.Hour, busyHost())
		}
		all := func(w *Watched) func([]byte) bool {
			return func(key []byte) bool { return w.elements[string(key)] != nil }
		}
		if got := lines(connections.RefersTo(reverse, all(connections), all(reverse))); got != c.want {
			t.Errorf("%s: connections refer to %q, want %q", name, got, c.want)
		}
		if got := lines(reverse.RefersTo(connections, all(reverse), all(connections))); got != "" {
			t.Errorf("%s: the reverse entries refer to %q, without the port of the client", name, got)
		}
	}
}

func lines(texts []string) string { return strings.Join(texts, "\n") }

// TestRefersToHalves covers a NAT binding with one element for each direction in one map,
// distinguished by a byte of the key. As distractions, connections have a member of the same name
// that says who began them, and some keep the client's port.
func TestRefersToHalves(t *testing.T) {
	member := func(name string, at, bytes int) layout.Field {
		return layout.Field{Name: name, Offset: 8 * at, Layout: number("__u", bytes)}
	}
	order := binary.BigEndian
	for _, c := range []struct {
		typed   bool
		in, out byte
		want    string
	}{
		{true, 0, 1, "0x00+key.protocol+key.port+key.address\n0x01+key.protocol+value.client_port+value.client"},
		{true, 2, 3, "0x02+key.protocol+key.port+key.address\n0x03+key.protocol+value.client_port+value.client"},
		{false, 0, 1, "0x00+key[6:7]+key[4:6]+key[0:4]\n0x01+key[6:7]+value[4:6]+value[0:4]"},
	} {
		structOf := func(fields ...layout.Field) schema.Type {
			if !c.typed {
				return schema.Type{Bytes: 8}
			}
			return schema.Type{Bytes: 8, Layout: layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: fields}}
		}
		connections := &Watched{Key: structOf(member("address", 0, 4), member("port", 4, 2), member("protocol", 6, 1)),
			Value: structOf(member("client", 0, 4), member("client_port", 4, 2), member("direction", 6, 1))}
		bindings := &Watched{Key: structOf(member("direction", 0, 1), member("protocol", 1, 1), member("from_port", 2, 2), member("from", 4, 4)), Value: structOf(member("to", 0, 8))}
		for i := range uint32(40) {
			protocol, client, port, public := byte(6+11*(i%2)), 0x0a000002+i%7, uint16(30000+i*611), uint16(20000+i*37)
			if i%3 == 0 {
				public = port
			}
			connections.Add(append(order.AppendUint16(order.AppendUint32(nil, 0xc0000201), public), protocol, 0),
				append(order.AppendUint16(order.AppendUint32(nil, client), port), c.out, 0), 1, time.Hour, time.Hour, busyHost())
			bindings.Add(slices.Concat(order.AppendUint32(order.AppendUint16([]byte{c.in, protocol}, public), 0xc0000201),
				order.AppendUint32(order.AppendUint16([]byte{c.out, protocol}, port), client)), make([]byte, 16), 2, time.Hour, time.Hour, busyHost())
		}
		all := func(w *Watched) func([]byte) bool {
			return func(key []byte) bool { return w.elements[string(key)] != nil }
		}
		if got := lines(connections.RefersTo(bindings, all(connections), all(bindings))); got != c.want {
			t.Errorf("got\n%s\nwant\n%s", got, c.want)
		}
	}
}
