package advisor

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

var (
	deletesByTimer = code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.DeletesByTimer}
	refreshes      = code.Use{Member: code.Member{Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}
)

// flowsOf returns a map in which one flow begins each second and has packets for 5 s. Flow i is
// deleted after it has been idle for timeout(i). The value is the time of the last packet if timed
// is true, and a packet count otherwise.
func flowsOf(name string, timed bool, timeout func(i uint32) time.Duration, uses ...code.Use) *natMap {
	m := sampledMap(name, mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
		for i := range secondOf(now) + 1 {
			begins := time.Hour + time.Duration(i)*time.Second
			used := min(now, begins+5*time.Second)
			value := uint64(used) - uint64(i)*1234
			if !timed {
				value = 1 + uint64(used-begins)/uint64(time.Millisecond)*uint64(i+3)/97
			}
			if now <= used+timeout(i) {
				keys, values, n = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), binary.NativeEndian.AppendUint64(values, value), n+1
			}
		}
		return keys, values, n
	})
	m.samples.Uses = uses
	return m
}

// ofTuples makes a map one of connections by its keys, which are no single addresses.
func ofTuples(m *natMap) *natMap {
	const keyBytes = 12
	narrow, content := m.shape.KeyBytes, m.content
	m.shape.KeyBytes = keyBytes
	m.samples.Key.Bytes = keyBytes
	m.content = func(now time.Duration) (wide, values []byte, n int) {
		keys, values, n := content(now)
		for key := range slices.Chunk(keys, narrow) {
			wide = append(append(wide, key...), make([]byte, keyBytes-narrow)...)
		}
		return wide, values, n
	}
	return m
}

// TestProposeLifetime checks that only maps of connections get idle-timeout, and that "deletes: newest"
// needs a cleanup.
func TestProposeLifetime(t *testing.T) {
	after := func(d time.Duration) func(uint32) time.Duration { return func(uint32) time.Duration { return d } }
	never, reads := after(time.Hour), useOf(0, code.Reads)
	counts := code.Use{Member: code.Member{Bytes: 8}, Does: code.Adds, InPlace: true}
	quiet := sampledMap("quiet", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, func(time.Duration) (_, _ []byte, _ int) { return nil, nil, 0 })
	quiet.samples.Uses = []code.Use{inserts}
	for name, c := range map[string]struct {
		m    *natMap
		want string // want has the options idle-timeout and deletes.
	}{
		"the samples show the timeout": {flowsOf("flows", true, after(8*time.Second), inserts, refreshes), "2h0m0s "},
		"counters show it":             {flowsOf("flows", false, after(8*time.Second), inserts, counts), "2h0m0s "},
		"a daemon adds and ends them":  {flowsOf("flows", true, after(8*time.Second), refreshes), "2h0m0s "},
		"no element ended":             {ofTuples(flowsOf("flows", true, never, inserts, refreshes)), "2h0m0s "},
		"the code is not known":        {ofTuples(flowsOf("flows", true, never)), "2h0m0s "},
		"others outlive the timeout": {flowsOf("flows", true, func(i uint32) time.Duration { return []time.Duration{8 * time.Second, time.Hour}[i%2] },
			inserts, refreshes), "2h0m0s "},
		"a daemon ends sessions at once": {flowsOf("sessions", true, after(time.Second), refreshes), "0s newest"},
		"sessions that stay":             {flowsOf("sessions", true, never, refreshes), "0s "},
		"clients with their last packet": {flowsOf("clients", true, never, inserts, refreshes), "0s "},
		"a daemon's blocklist":           {flowsOf("clients", false, never, counts, reads), "0s "},
		"an operator lifts bans":         {flowsOf("clients", false, after(time.Second), counts), "0s "},
		"a program's blocklist":          {flowsOf("clients", false, never, inserts, counts), "0s "},
		"bans with the last hit":         {flowsOf("banned_v4", true, after(8*time.Second), inserts, refreshes), "0s "},
		"an empty table":                 {quiet, "0s "},
	} {
		for _, p := range proposeAfter(t, time.Hour, 30, c.m) {
			if got := fmt.Sprint(p.IdleTimeout, " ", p.Deletes); !p.Shared || got != c.want || p.Expire != 0 {
				t.Errorf("%s: shared %v as %s, want %s", name, p.Shared, p.Text(), c.want)
			}
		}
	}
}

// TestProposeCompanions covers an idle NAT, in which no link between the tables can be seen. The
// cleanup of a standby must not delete the reverse elements of the active host's connections.
func TestProposeCompanions(t *testing.T) {
	empty := func(name string, keyBytes int, uses ...code.Use) *natMap {
		m := sampledMap(name, mapwatch.Shape{KeyBytes: keyBytes, ValueBytes: 8}, func(time.Duration) (_, _ []byte, _ int) { return nil, nil, 0 })
		m.samples.Uses = uses
		return m
	}
	all := proposeAfter(t, time.Hour, 2, empty("connections", 12, inserts, refreshes), empty("reverse", 8, inserts), empty("offenders", 4, inserts))
	if all["connections"].IdleTimeout == 0 || all["reverse"].Deletes != "newest" || all["offenders"].Deletes != "" {
		t.Errorf("connections: %s\nreverse: %s\noffenders: %s", all["connections"].Text(), all["reverse"].Text(), all["offenders"].Text())
	}
	alone := proposeAfter(t, time.Hour, 2, empty("reverse", 8, inserts))["reverse"]
	if alone.Deletes != "" || !strings.Contains(fmt.Sprint(alone.Questions), "no cleanup was seen") {
		t.Errorf("alone: %s, with the questions %q", alone.Text(), alone.Questions)
	}
}

// TestProposeSettings covers a service's settings in which programs change only a round-robin
// index. The other bytes must stay local to each host.
func TestProposeSettings(t *testing.T) {
	turn := code.Member{At: 4, Bytes: 4}
	for name, uses := range map[string][]code.Use{
		"by the code":    {{Member: turn, Does: code.StoresOther, InPlace: true}, {Member: turn, Does: code.Reads}},
		"by the samples": nil,
	} {
		m := sampledMap("services", mapwatch.Shape{Type: mapwatch.TypeArray, MaxEntries: 100, KeyBytes: 4, ValueBytes: 16}, func(now time.Duration) (keys, values []byte, n int) {
			return []byte{80, 0, 0, 0}, []byte{3, 0, 0, 0, byte(secondOf(now) % 3), 0, 0, 0, 7, 0, 0, 0, 10, 0, 0, 1}, 1
		})
		m.samples.Uses = uses
		m.chosen = true
		if p := proposeAfter(t, time.Hour, 12, m)["services"]; p.Fields != "value[0:4]: local initial\nvalue[8:16]: local initial" {
			t.Errorf("%s: shared %v with %q", name, p.Shared, p.Fields)
		}
	}
}

// TestProposeTimers checks that the option timer is proposed only if the program's timer callback
// deletes its element.
func TestProposeTimers(t *testing.T) {
	starts := func(after time.Duration) code.Use {
		return code.Use{Member: deletesByTimer.Member, Does: code.TimesOut, After: after}
	}
	for name, c := range map[string]struct {
		uses []code.Use
		want time.Duration // want is 0 if the map is withheld.
	}{
		"it sweeps or resets":      {[]code.Use{inserts, starts(time.Minute)}, 0},
		"it deletes":               {[]code.Use{inserts, deletesByTimer, starts(30 * time.Second), starts(time.Minute)}, time.Minute},
		"after a time that varies": {[]code.Use{inserts, deletesByTimer, starts(0), starts(time.Minute)}, 2 * time.Hour},
	} {
		m := sampledMap("timed", mapwatch.Shape{KeyBytes: 4, ValueBytes: 16}, nil)
		m.samples.Uses, m.samples.Value.Layout = c.uses, layout.Layout{Kind: layout.Struct, Type: "struct bpf_timer", Bytes: 16}
		if p := classify(&m.observation); p.Timer != c.want || p.IdleTimeout != c.want || p.Shared != (c.want > 0) || p.Shared == p.Unconfirmed {
			t.Errorf("%s: shared %v as %s", name, p.Shared, p.Text())
		}
	}
}

// TestProposeStateOfCPUs checks that a map with separate state for each CPU is withheld, because
// the agent would overwrite that state.
func TestProposeStateOfCPUs(t *testing.T) {
	for tokens, shared := range map[code.Doing]bool{code.Subtracts: false, code.Reads: true} {
		m := sampledMap("clients", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8, Type: mapwatch.TypePerCPUHash, CPUs: 2}, nil)
		m.samples.CPUs, m.samples.Uses = 2, []code.Use{inserts, useOf(0, tokens)}
		if p := classify(&m.observation); p.Shared != shared || p.Unconfirmed == shared {
			t.Errorf("%v: shared %v: %s", m.samples.Uses, p.Shared, p.Why)
		}
	}
}

// TestProposeObservedTimeout checks that an observed timeout does not become idle-timeout. Open
// connections may have a longer timeout than those that ended during sampling.
func TestProposeObservedTimeout(t *testing.T) {
	for observed, refresh := range map[time.Duration]time.Duration{8 * time.Second: 2 * time.Second, 18 * time.Second: 4 * time.Second} {
		p := proposeAfter(t, time.Hour, 30, flowsOf("flows", true, func(uint32) time.Duration { return observed }, inserts, refreshes))["flows"]
		if p.IdleTimeout != 2*time.Hour || p.Refresh != refresh || !strings.Contains(fmt.Sprint(p.Questions), "idle-timeout is a guess") {
			t.Errorf("after %v: %s, questions %q", observed, p.Text(), p.Questions)
		}
	}
}

// TestProposeRulesWithTimes covers a table of rules in which packets only update a timestamp. A
// daemon's edit of a rule must reach other hosts, also of bytes that all rules have in common.
func TestProposeRulesWithTimes(t *testing.T) {
	m := sampledMap("forwards", mapwatch.Shape{KeyBytes: 4, ValueBytes: 20}, func(now time.Duration) (keys, values []byte, n int) {
		for i := range uint32(manyRules) {
			keys = binary.BigEndian.AppendUint32(keys, 8000+i)
			values = append(binary.NativeEndian.AppendUint64(values, uint64(now)-uint64(i)), 10, 0, 0, byte(i), 0, 0, 0, 0, 192, 0, 2, 1)
		}
		return keys, values, manyRules
	})
	m.samples.Uses = []code.Use{refreshes}
	if p := proposeAfter(t, time.Hour, 12, m)["forwards"]; p.Fields != "value[0:8]: time" {
		t.Errorf("shared %v with %q", p.Shared, p.Fields)
	}
}

// TestProposeListsOfPeople checks that a list accepts deletes from any host, whatever its name and
// values are, and also if an operator deletes during the run.
func TestProposeListsOfPeople(t *testing.T) {
	for _, c := range []struct {
		name string
		step uint32 // step is the difference between the values of consecutive elements.
		read bool
	}{{"blocklist", 0, true}, {"fw_rules", 0, true}, {"fw_rules", 77, true}, {"blocklist", 77, true}, {"blocklist", 0, false}, {"logins", 0, true}} {
		m := ofTuples(sampledMap(c.name, mapwatch.Shape{KeyBytes: 4, ValueBytes: 4}, func(now time.Duration) (keys, values []byte, n int) {
			for i := secondOf(now) / 2; i <= secondOf(now); i++ {
				keys, values, n = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), binary.NativeEndian.AppendUint32(values, 1+i*c.step), n+1
			}
			return keys, values, n
		}))
		m.codeRead = c.read
		if p := proposeAfter(t, time.Hour, 12, m)[c.name]; !p.Shared || p.Deletes != "" || p.IdleTimeout != 0 || len(p.Withheld) > 0 {
			t.Errorf("%+v: shared %v as %s", c, p.Shared, p.Text())
		}
	}
}

// TestProposeArrays checks that only an array in which a cleanup zeroes elements gets "deletes:
// newest", and that global variables never do.
func TestProposeArrays(t *testing.T) {
	for _, c := range []struct {
		timeout         time.Duration
		globals, owners bool
	}{{time.Hour, false, false}, {8 * time.Second, false, true}, {8 * time.Second, true, false}} {
		m := flowsOf("slots", true, func(uint32) time.Duration { return c.timeout }, refreshes)
		m.shape.Type = mapwatch.TypeArray
		m.chosen = true
		m.Globals = c.globals
		if p := proposeAfter(t, time.Hour, 30, m)["slots"]; (p.Deletes != "") != c.owners || p.Refresh == 0 || p.IdleTimeout != 0 {
			t.Errorf("%+v: %s", c, p.Text())
		}
	}
}

// TestProposeExpiries checks that the idle timeout is also measured if packets store a deadline
// instead of the current time.
func TestProposeExpiries(t *testing.T) {
	const timeout = 8 * time.Second
	uses := flowsOf("uses", true, func(uint32) time.Duration { return timeout })
	m := sampledMap("flows", uses.shape, func(now time.Duration) (keys, values []byte, n int) {
		keys, values, n = uses.content(now)
		for i := range n {
			binary.NativeEndian.PutUint64(values[8*i:], binary.NativeEndian.Uint64(values[8*i:])+uint64(timeout))
		}
		return keys, values, n
	})
	m.samples.Uses = []code.Use{inserts, {Member: refreshes.Member, Does: code.StoresEnd, Unit: refreshes.Unit, InPlace: true}}
	if p := proposeAfter(t, time.Hour, 30, m)["flows"]; p.Refresh != timeout/4 {
		t.Errorf("shared %v as %s", p.Shared, p.Text())
	}
}
