package advisor

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// constantsFor returns a map that has one element with a constant value for each key of another map.
func constantsFor(name string, other *natMap, uses ...code.Use) *natMap {
	m := sampledMap(name, mapwatch.Shape{KeyBytes: 4, ValueBytes: 1}, func(now time.Duration) (keys, values []byte, n int) {
		keys, _, n = other.content(now)
		return keys, make([]byte, n), n
	})
	m.samples.Uses = uses
	return m
}

// TestProposeGrowingNumbers covers a session with two numbers that grow with each packet. A number that
// goes into packets is not a counter, and the other number still shows that the session is in use.
func TestProposeGrowingNumbers(t *testing.T) {
	second, whole := code.Member{At: 8, Bytes: 8}, code.Member{Bytes: 16}
	for name, c := range map[string]struct {
		uses   []code.Use
		fields string
	}{
		"two counters":                     {nil, "value[0:8]: local\nvalue[8:16]: local"},
		"a pointer with an unknown offset": {[]code.Use{{Member: whole, Does: code.Sends}}, "value[0:8]: local\nvalue[8:16]: local"},
		"a sequence number":                {[]code.Use{{Member: second, Does: code.Sends}}, "value[0:8]: local"},
		"a sequence number and that pointer": {[]code.Use{{Member: whole, Does: code.Sends}, {Member: second, Does: code.Reads}},
			"value[0:8]: local"},
	} {
		sessions := sampledMap("sessions", mapwatch.Shape{KeyBytes: 4, ValueBytes: 16}, func(now time.Duration) (keys, values []byte, n int) {
			for i := range secondOf(now) + 1 {
				packets := uint64(100 + (secondOf(now)-i)*(i+7))
				keys, n = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), n+1
				values = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(values, packets), 71*packets)
			}
			return keys, values, n
		})
		sessions.samples.Uses = append(c.uses, inserts)
		p := proposeAfter(t, time.Hour, 20, sessions, constantsFor("reverse", sessions, inserts))["sessions"]
		if p.Fields != c.fields || p.Withheld["idle-timeout"] == "" || p.Keeps != "reverse=key[0:4]" {
			t.Errorf("%s: %s, want an offer of idle-timeout, keeps and %q", name, p.Text(), c.fields)
		}
	}
}

// TestProposeKeepsOfDaemon checks that a link to logins that a daemon adds is only offered in a
// question. With the link, a login would expire with its connections.
func TestProposeKeepsOfDaemon(t *testing.T) {
	flows := flowsOf("flows", true, func(uint32) time.Duration { return time.Hour }, inserts, refreshes)
	logins := constantsFor("logins", flows, code.Use{Member: code.Member{Bytes: 1}, Does: code.Reads})
	p := proposeAfter(t, time.Hour, 20, flows, logins)["flows"]
	if p.Keeps != "" || !strings.Contains(strings.Join(p.Questions, "\n"), "'keeps: logins=key[0:4]'") {
		t.Errorf("%s with the questions %q, want keeps only in a question", p.Text(), p.Questions)
	}
}
