package sample

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// TestAdviseLimits checks that a counter that is reset in each rate-limit window is distinguished
// from a counter that merely has a timestamp next to it.
func TestAdviseLimits(t *testing.T) {
	const elements, uptime = 30, 10 * time.Hour
	typed := layout.Layout{Kind: layout.Struct, Type: "struct client", Bytes: 16, Fields: []layout.Field{
		{Name: "start", Layout: number("__u64", 8)}, {Name: "packets", Offset: 64, Layout: number("__u32", 4)}}}
	type state struct {
		start time.Duration
		n     uint64
	}
	limit := func(window time.Duration) func(s *state, now time.Duration, random uint64) {
		return func(s *state, now time.Duration, random uint64) {
			if now-s.start > window {
				*s = state{start: now}
			}
			s.n++
		}
	}
	for _, c := range []struct {
		name   string
		layout layout.Layout
		packet func(s *state, now time.Duration, random uint64)
		want   string
		doubt  string
	}{
		{"windows of a second", typed, limit(time.Second), "value.packets: count since start", ""},
		{"windows of 5 s, without types", layout.Layout{}, limit(5 * time.Second), "value[8:12]: count since value[0:8]", ""},
		{"tokens", typed, func(s *state, now time.Duration, random uint64) {
			*s = state{now, min(s.n+uint64((now-s.start)/time.Millisecond), 1000) * (random % 2)}
		}, "value.start: time", "value.packets goes up and down"},
		{"packets, and the last one", typed, func(s *state, now time.Duration, random uint64) { *s = state{now, s.n + 1} }, "value.start: time\nvalue.packets: local", ""},
		{"a map that cannot have counters", typed, limit(2 * time.Second), "value.start: time", "value.packets goes up and down"},
	} {
		w, random := &Watched{NoCounts: strings.Contains(c.name, "cannot"), Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 16, Layout: c.layout}}, rand.New(rand.NewPCG(1, 1))
		all, next := make([]state, elements), uptime
		for now := uptime; now < uptime+15*time.Second; now += time.Duration(random.Int64N(3e6)) {
			c.packet(&all[random.IntN(elements)], now, random.Uint64())
			if now < next {
				continue
			}
			var keys, values []byte
			for i, s := range all {
				keys = binary.NativeEndian.AppendUint32(keys, uint32(i*i))
				values = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(values, uint64(s.start)), s.n)
			}
			w.Add(keys, values, elements, now, now+time.Microsecond, busyHost())
			w.EndRead(true)
			next = now + 700*time.Millisecond
		}
		got := w.Advise()
		if doubts := doubtsOf(w, got); got.text() != c.want || !strings.HasPrefix(doubts, c.doubt) || c.doubt == "" && doubts != "" {
			t.Errorf("%s: advice %q and doubts %q, want %q and %q", c.name, got.text(), doubts, c.want, c.doubt)
		}
	}
}

// TestAdviseFewClients covers code that increments and resets an 8-byte counter, as a rate limit
// does. A few clients are then enough to show the windows. With even fewer clients, the time field
// is not sure.
func TestAdviseFewClients(t *testing.T) {
	counter := code.Member{At: 8, Bytes: 8}
	for clients, want := range map[int]string{FewElements: "value[8:12]: count since value[0:8]", 1: "value[0:8]: time", 0: "value[0:8]: time"} {
		w := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 16}, Uses: []code.Use{
			{Member: code.Member{Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}, {Member: code.Member{Bytes: 8}, Does: code.ComparesClock, Unit: code.Unit{By: 1}},
			{Member: counter, Does: code.Adds, InPlace: true}, {Member: counter, Does: code.StoresNever, InPlace: true}, {Member: counter, Does: code.Reads}}}
		for now := time.Hour; now < time.Hour+20*time.Second; now += 700 * time.Millisecond {
			var keys, values []byte
			for i := range clients {
				age := (now + time.Duration(i+1)*77_777_777) % time.Second
				keys = binary.NativeEndian.AppendUint32(keys, uint32(i*i))
				values = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(values, uint64(now-age)), uint64(age/time.Millisecond))
			}
			w.Add(keys, values, clients, now, now+time.Microsecond, busyHost())
			w.EndRead(true)
		}
		if got := w.Advise(); got.text() != want || got.Fields[0].Sure {
			t.Errorf("%d clients: advice %q, %+v; want %q, and not sure", clients, got.text(), got, want)
		}
	}
}

// TestJudgeLongWindow covers a window that outlasts the sampling, so that no reset is seen. Traffic
// must not turn it into a token bucket, whose time moves with its number.
func TestJudgeLongWindow(t *testing.T) {
	const clients = 7
	start, counter := code.Member{Bytes: 8}, code.Member{At: 8, Bytes: 8}
	typed := layout.Layout{Kind: layout.Struct, Type: "struct client", Bytes: 16, Fields: []layout.Field{
		{Name: "start", Layout: number("__u64", 8)}, {Name: "packets", Offset: 64, Layout: number("__u64", 8)}}}
	for name, c := range map[string]struct {
		reads  int
		moving int // moving is the number of clients whose time changes with each packet.
		want   Purpose
	}{
		"one read":     {reads: 1, want: Windows},
		"with traffic": {reads: 12, want: Windows},
		"refills":      {reads: 12, moving: clients, want: TokenBuckets},
	} {
		w := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 16, Layout: typed}, Uses: []code.Use{
			{Member: start, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}, {Member: start, Does: code.ComparesClock, Unit: code.Unit{By: 1}},
			{Member: counter, Does: code.Adds, InPlace: true}, {Member: counter, Does: code.StoresOther, InPlace: true}, {Member: counter, Does: code.Reads}}}
		for read := range c.reads {
			now := time.Hour + time.Duration(read)*700*time.Millisecond
			var keys, values []byte
			for i := range clients {
				since := time.Hour
				if i < c.moving {
					since = now
				}
				keys = binary.NativeEndian.AppendUint32(keys, uint32(i*i))
				values = binary.NativeEndian.AppendUint64(values, uint64(since)-uint64(i+1)*1234)
				values = binary.NativeEndian.AppendUint64(values, uint64(1+2*read))
			}
			w.Add(keys, values, clients, now, now+time.Microsecond, busyHost())
			w.EndRead(true)
		}
		if got := Judge(w, Subject{Name: "rate_limit", CodeRead: true}); got.Purpose != c.want {
			t.Errorf("%s: %+v, want the purpose %d", name, got, c.want)
		}
	}
}

// doubtsOf returns the doubts of some advice, and the evidence for a limit that is not sure.
func doubtsOf(w *Watched, a Advice) string {
	if limit := Judge(w, Subject{}).Limit; limit.Purpose != Connections && !limit.Sure {
		a.Doubts = append(a.Doubts, limit.Evidence())
	}
	return strings.Join(a.Doubts, "\n")
}
