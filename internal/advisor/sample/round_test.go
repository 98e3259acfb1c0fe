package sample

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// subscribers simulates a NAT that gives each client a block of ports, and allocates them in
// sequence. The elements of the reverse table hold the allocated ports.
func subscribers(typed bool, clients, active, ports int) (blocks, reverse *Watched) {
	member := func(name string, at, bytes int) layout.Field {
		return layout.Field{Name: name, Offset: 8 * at, Layout: number("__u", bytes)}
	}
	structOf := func(bytes int, fields ...layout.Field) schema.Type {
		if !typed {
			return schema.Type{Bytes: bytes}
		}
		return schema.Type{Bytes: bytes, Layout: layout.Layout{Kind: layout.Struct, Bytes: bytes, Fields: fields}}
	}
	blocks = &Watched{Key: structOf(4, member("client", 0, 4)),
		Value: structOf(24, member("public", 0, 4), member("first", 4, 2), member("last", 6, 2), member("next", 8, 4), member("used", 12, 4), member("since", 16, 8))}
	reverse = &Watched{Key: structOf(8, member("address", 0, 4), member("port", 4, 2), member("protocol", 6, 1)), Value: structOf(8, member("client", 0, 4), member("client_port", 4, 2))}
	given, keys, values := make([]int, clients), []byte(nil), []byte(nil)
	for step := range 60 {
		now := time.Hour + time.Duration(step)*700*time.Millisecond
		var names, elements []byte
		for i := range clients {
			first := 1024 + i*ports
			names = binary.BigEndian.AppendUint32(names, uint32(0x0a000002+i))
			elements = binary.BigEndian.AppendUint32(elements, 0xc0000201)
			elements = binary.NativeEndian.AppendUint16(binary.NativeEndian.AppendUint16(elements, uint16(first)), uint16(first+ports-1))
			elements = binary.NativeEndian.AppendUint32(elements, uint32(first+given[i]))
			elements = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint32(elements, 0), uint64(i*i)*1234567891011)
		}
		for _, of := range []struct {
			*Watched
			keys, values []byte
		}{{blocks, names, elements}, {reverse, keys, values}} {
			of.Add(of.keys, of.values, len(of.keys)/of.Key.Bytes, now, now+time.Millisecond, busyHost())
			of.EndRead(true)
		}
		for range 2 { // Two connections begin before the next read.
			i := (step*7 + len(keys)/8) % active
			keys = append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(keys, 0xc0000201), uint16(1024+i*ports+given[i])), 6, 0)
			values = append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(values, uint32(0x0a000002+i)), uint16(30000+step*77)), 0, 0)
			given[i]++
		}
	}
	return blocks, reverse
}

// TestGoesRound checks that each client's port counter is found, with its range.
func TestGoesRound(t *testing.T) {
	for _, c := range []struct {
		typed bool
		want  Round
	}{
		{true, Round{"ntohs(key.port)", "value.next", "value.first", "value.last", "value.client"}},
		{false, Round{"ntohs(key[4:6])", "value[8:10]", "value[4:6]", "value[6:8]", "value[0:4]"}},
	} {
		round := func(w, other *Watched) (Round, bool) {
			all := func(w *Watched) func([]byte) bool {
				return func(key []byte) bool { return w.elements[string(key)] != nil }
			}
			return w.GoesRound(other, all(w), all(other))
		}
		for _, active := range []int{10, 1} {
			blocks, reverse := subscribers(c.typed, 10, active, 1024)
			if got, is := round(blocks, reverse); !is || got != c.want {
				t.Errorf("typed %v, %d with traffic: got %+v, want %+v", c.typed, active, got, c.want)
			}
			if got, is := round(reverse, blocks); is {
				t.Errorf("typed %v: reverse entries have numbers: %+v", c.typed, got)
			}
			for _, e := range blocks.elements {
				e.values = e.values[:1]
			}
			if got, is := round(blocks, reverse); is {
				t.Errorf("typed %v: nothing was given out, and yet: %+v", c.typed, got)
			}
		}
		// With a single subscriber, any member can look like the first port, so only the code shows
		// the range.
		single, reverse := subscribers(c.typed, 1, 1, 1024)
		if got, is := round(single, reverse); !is || got.At != c.want.At || got.From+got.To != "" {
			t.Errorf("typed %v: of one subscriber, got %+v", c.typed, got)
		}
		single.Uses = []code.Use{{Member: code.Member{At: 8, Bytes: 4}, Does: code.GoesBetween, From: code.Member{At: 4, Bytes: 2}, To: code.Member{At: 6, Bytes: 2}}}
		if got, _ := round(single, reverse); got != c.want {
			t.Errorf("typed %v: with the code, got %+v, want %+v", c.typed, got, c.want)
		}
	}
}

// TestGoesRoundCounter checks that a connection's packet counter is not taken for a port counter,
// although it lies between two constant members and passes a small number that all reverse elements
// have.
func TestGoesRoundCounter(t *testing.T) {
	out, in := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 6}}, &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 6}}
	for step := range 30 {
		now := time.Hour + time.Duration(step)*time.Second
		for i := range step + 1 {
			client := binary.BigEndian.AppendUint32(nil, uint32(0x0a010102+i))
			packets := binary.NativeEndian.AppendUint16(nil, uint16(2+5*(step-i)))
			out.Add(client, binary.NativeEndian.AppendUint16(binary.NativeEndian.AppendUint16(packets, 2), 9000), 1, now, now+time.Millisecond, busyHost())
			if i < step {
				in.Add(binary.BigEndian.AppendUint32(nil, uint32(0xcb007101+i<<12)), binary.NativeEndian.AppendUint16(client, 5), 1, now, now+time.Millisecond, busyHost())
			}
		}
		in.Add(nil, nil, 0, now, now+time.Millisecond, busyHost())
		out.EndRead(true)
		in.EndRead(true)
	}
	all := func(w *Watched) func([]byte) bool {
		return func(key []byte) bool { return w.elements[string(key)] != nil }
	}
	if got, is := out.GoesRound(in, all(out), all(in)); is {
		t.Errorf("got %+v", got)
	}
}
