package sample

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// flow is the state of one element of a simulated program, from which its struct members are computed.
type flow struct {
	born, now time.Duration // These times are on this host's monotonic clock.
	nth, step int           // nth counts the earlier elements, and step this element's changes.
	random    uint64        // random is constant for each element.
}

// member is a number that a simulated program writes, with the kind of field that it needs. The
// kind is empty for a counter or a number that is the same on every host.
type member struct {
	habit string
	is    string
	next  func(f flow) uint64
}

// drawMember returns a member that is a time, or that could be taken for one.
func drawMember(random *rand.Rand, h *schema.Host, uptime time.Duration) member {
	units := []string{"", "us", "ms", "s", "jiffies", "jiffies/256"}
	unit := units[random.IntN(len(units))]
	ticks := func(d time.Duration) uint64 { return h.Monotonic(unit)(int64(d)) }
	unitNS := map[string]uint64{"us": 1e3, "ms": 1e6, "s": 1e9}[unit]
	span := func(d time.Duration) uint64 { return ticks(time.Hour+d) - ticks(time.Hour) }
	lives := []time.Duration{time.Second, 10 * time.Second, time.Minute, 20 * time.Minute, time.Hour, 24 * time.Hour}
	life := lives[random.IntN(len(lives))]
	// The clock reaches this value around the time of sampling.
	near := uptime.Round(time.Second) + time.Duration(random.IntN(20)-5)*time.Second
	off := time.Duration(random.Int64N(int64(20 * 24 * time.Hour)))
	rate := random.Uint64N(3) + 1
	is := strings.TrimSpace("time " + unit)
	return []member{
		{"last seen", is, func(f flow) uint64 { return ticks(f.now) }},
		{"created", is, func(f flow) uint64 { return ticks(f.born) }},
		{"ends", is, func(f flow) uint64 { return ticks(f.now + life) }},
		{"ends, by kind", is, func(f flow) uint64 { return ticks(f.now + lives[f.random%3]) }},
		{"how long it may live", "", func(f flow) uint64 { return span(life) }},
		{"how long it may live, by kind", "", func(f flow) uint64 { return span(lives[f.random%5]) }},
		{"a constant near the uptime", "", func(f flow) uint64 { return span(near) }},
		{"one of some constants near the uptime", "", func(f flow) uint64 { return span(near + time.Duration(f.random%6)*time.Second) }},
		{"the same, as soon as it changes", "", func(f flow) uint64 {
			if f.step == 0 {
				return 60
			}
			return span(near)
		}},
		{"age", "", func(f flow) uint64 { return span(f.now - f.born) }},
		{"since the program began", "", func(f flow) uint64 { return span(f.now - min(5*time.Second+off, uptime/2)) }},
		{"what remains", "", func(f flow) uint64 { return span(max(0, near+life-f.now)) }},
		{"clock of another host", "", func(f flow) uint64 { return ticks(f.now + off) }},
		{"clocks of other hosts", "", func(f flow) uint64 { return ticks(f.now + off + time.Duration(f.random%1e15)) }},
		{"length of a packet", "", func(f flow) uint64 { return 40 + (f.random*uint64(f.step+1))%1461 }},
		{"number of a connection", "", func(f flow) uint64 { return uint64(near/time.Second) + uint64(f.nth)*rate }},
		{"number of a packet", "", func(f flow) uint64 { return uint64(near/time.Second) + uint64(f.nth+f.step)*rate }},
		{"sequence number", "", func(f flow) uint64 { return f.random%(1<<32) + uint64(f.step)*1460 }},
		{"checksum", "", func(f flow) uint64 { return (f.random + uint64(f.step)) * 0x9e3779b97f4a7c15 % (1 << 32) }},
		{"port", "", func(f flow) uint64 { return 1024 + (f.random%100+uint64(f.nth))%64512 }},
		{"bytes at a steady rate", "", func(f flow) uint64 { return 1e10 + f.random%1e12 + uint64(f.now-f.born) }},
		{"wall time", "", func(f flow) uint64 { return uint64(h.Booted+int64(f.now)) / max(unitNS, 1) }},
	}[random.IntN(22)]
}

// madeUp samples a simulated program with random struct members for some seconds. It returns the
// members as a list and by byte range.
func madeUp(seed uint64) (_ *Watched, all []member, at map[string]member) {
	random := rand.New(rand.NewPCG(seed, 1))
	h := busyHost()
	uptime := time.Duration(float64(30*time.Second) * float64(uint64(1)<<random.IntN(18)) * (1 + random.Float64()))
	typed := random.IntN(2) == 0
	members, size := make(map[string]member), 0
	t := layout.Layout{Kind: layout.Struct, Type: "struct v"}
	var places []int
	for range 1 + random.IntN(6) {
		m, bytes := drawMember(random, h, uptime), 8
		if top := m.next(flow{born: uptime, now: uptime, random: 1 << 40}); top < 1<<31 && !strings.HasSuffix(m.is, "time") && random.IntN(2) == 0 {
			bytes = 4
		}
		size = (size + bytes - 1) &^ (bytes - 1)
		t.Fields = append(t.Fields, layout.Field{Name: fmt.Sprintf("m%d", len(all)), Offset: 8 * size, Layout: number("__u", bytes)})
		members[fmt.Sprintf("value[%d:%d]", size, size+bytes)] = m
		members[fmt.Sprintf("value[%d:%d]", size, size+4)] = m // Without BTF, advice may name only the first 4 bytes.
		places, all, size = append(places, size, size+bytes), append(all, m), size+bytes
	}
	t.Bytes = (size + 7) &^ 7
	w := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: t.Bytes}}
	if typed {
		w.Value.Layout = t
	}
	var flows []flow
	var values [][]byte
	births, changing := random.Float64()*5, random.Float64()
	write := func(i int, now time.Duration) {
		flows[i].now = now
		for m, of := range all {
			b := values[i][places[2*m]:places[2*m+1]]
			number("", len(b)).Store(b, of.next(flows[i])&(&word{bytes: len(b)}).maxValue())
		}
	}
	begin := func(now time.Duration) {
		flows, values = append(flows, flow{born: now, nth: len(flows), random: random.Uint64() >> 1}), append(values, make([]byte, t.Bytes))
		write(len(flows)-1, now)
	}
	for range random.IntN(40) {
		begin(uptime - time.Duration(random.Int64N(int64(uptime)/2)))
	}
	now := uptime
	for range 4 + random.IntN(12) {
		var k, v []byte
		for i := range flows {
			k, v = binary.BigEndian.AppendUint32(k, uint32(flows[i].random)), append(v, values[i]...)
		}
		w.Add(k, v, len(flows), now, now+5*time.Millisecond, h)
		w.EndRead(true)
		for i := range flows {
			if random.Float64() < changing {
				flows[i].step++
				write(i, now+6*time.Millisecond+time.Duration(random.Int64N(int64(990*time.Millisecond))))
			}
		}
		for n := births; n > random.Float64(); n-- {
			begin(now + 6*time.Millisecond + time.Duration(random.Int64N(int64(990*time.Millisecond))))
		}
		now += time.Second
	}
	return w, all, members
}

// TestSureIsRight generates programs whose numbers look like times. Whatever Advise is sure of must
// be right. Advise must also find most times, but not all: a short uptime, or a number that never
// changes, can hide a time.
func TestSureIsRight(t *testing.T) {
	times, found := 0, 0
	for seed := range uint64(200) {
		w, all, at := madeUp(seed)
		for _, m := range all {
			if m.is != "" {
				times++
			}
		}
		for _, f := range w.Advise().Fields {
			switch m := at[cmp.Or(f.Bytes, f.Name)]; {
			case f.Kind == schema.Time && f.String() == m.is:
				found++
			case f.Sure && f.Kind != schema.Local:
				t.Errorf("seed %d: sure that %s (%s) is %s: %s", seed, f.Name, m.habit, f.String(), f.Reason)
			}
		}
	}
	if 10*found < 6*times {
		t.Errorf("found %d of %d times", found, times)
	}
}
