package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// suggestFor returns the maps that mapgossip suggest prints for a twin. The advisor samples a host
// of its own for three timeouts, while a connection begins each second and has packets for ten.
func suggestFor(kind string, takeover bool) ([]node.MapConfig, error) {
	if kind == twinNumbered { // only the user knows what identifies a server
		return numberedMaps(takeover), nil
	}
	kernel := fake.NewKernel(nil)
	defer kernel.Close()
	program, err := loadTwin(kind, kernel, time.Now().Add(-50*time.Hour))
	if err != nil {
		return nil, err
	}
	const sampling = 3 * twinTimeout
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for second := range int(sampling / time.Second) {
			time.Sleep(time.Second + 137*time.Microsecond) // never at the instant of a read
			for connection := max(0, second-10); connection <= second; connection++ {
				program.packet(connection)
			}
			program.clean()
		}
	}()
	view := host.NewView(func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: program.uptime()}, nil }, time.Now)
	proposals, err := advisor.Suggest(context.Background(), kernel, view, []string{twinPin}, "", sampling)
	<-ended
	if takeover {
		advisor.ProposeTakeover(proposals)
	}
	var shared []node.MapConfig
	for _, p := range proposals {
		if p.IdleTimeout > twinTimeout { // The user replaces the guess, as its question asks.
			p.IdleTimeout = twinTimeout
			if kind == twinBalancer { // It compares whole seconds.
				p.IdleTimeout += time.Second
			}
		}
		if p.Shared {
			shared = append(shared, p.MapConfig)
		}
	}
	return shared, err
}

// A mistake is the first argument of the step falsify. Transcripts have these numbers, so new ones
// go to the end.
type mistake int

const (
	deletesAll mistake = iota // never drawn: the user gives up the owner's deletes, and with them the law
	noFields                  // in any map
	noField
	wrongKind // or unit
	wrongBytes
	extraField
	noKeeps
	wrongKeeps
	noFree
	wrongFree
	shortTimeout
	longTimeout
	noMap
	listWithOwners // never drawn: the maps without a timeout get the options of connections
)

// The stories draw only mistakes below this number.
const mistakes = listWithOwners

// falsify makes a mistake in a configuration, at a place that the dice choose. Only a configuration
// that the agent accepts can do harm, so falsify tries other places until it has one. If there is
// none, nothing changes.
func falsify(right []node.MapConfig, program *twin, what mistake, dice *rand.Rand) []node.MapConfig {
	for range 50 {
		wrong := what.make(slices.Clone(right), program, dice)
		if !slices.Equal(wrong, right) && accepts(wrong, program) == nil {
			return insist(wrong)
		}
	}
	return right
}

// insist overrules the hold of each map that lacks a field, as a user can. A map that is held back
// does nothing, so it could show no harm.
func insist(all []node.MapConfig) []node.MapConfig {
	for i := range all {
		if !strings.Contains(all[i].Fields, "value: same") {
			all[i].Fields = strings.TrimSpace(all[i].Fields + "\nvalue: same")
		}
	}
	return all
}

func (what mistake) make(all []node.MapConfig, program *twin, dice *rand.Rand) []node.MapConfig {
	at := dice.IntN(len(all))
	m, other := &all[at], all[dice.IntN(len(all))].Name
	table := program.tables[m.Name]
	kind := pick(dice, "time", "time us", "time ms", "time s", "local", "local initial", "local bits 0-7", "local references", "count", "interface")
	switch what {
	case deletesAll:
		for i := range all {
			all[i].Deletes = node.DeletesAll
		}
	case noFields:
		for i := range all {
			all[i].Fields, all[i].Refresh = "", 0
		}
	case noField:
		m.Fields = changeLine(m.Fields, dice, func(string) string { return "" })
	case wrongKind:
		m.Fields = changeLine(m.Fields, dice, func(line string) string { return line[:strings.Index(line, ": ")+2] + kind })
	case wrongBytes:
		m.Fields = changeLine(m.Fields, dice, func(line string) string {
			return someBytes(dice, "value", table.value.Bytes, pick(dice, 4, 8)) + line[strings.Index(line, ": "):]
		})
	case extraField:
		m.Fields = strings.TrimSpace(m.Fields + "\n" + someBytes(dice, "value", table.value.Bytes, pick(dice, 4, 8)) + ": " + kind)
	case noKeeps:
		m.Keeps = changeLine(m.Keeps, dice, func(string) string { return "" })
	case wrongKeeps:
		m.Keeps = other + "=" + table.someParts(dice, program.tables[other].key.Bytes)
	case noFree:
		m.Free = ""
	case wrongFree:
		if list, _, has := strings.Cut(m.Free, "="); has {
			m.Free = list + "=" + table.someParts(dice, 4)
		}
	case shortTimeout, longTimeout:
		timeout := pick(dice, time.Second, 5*time.Second, 10*time.Second)
		if what == longTimeout {
			timeout = pick(dice, 10*time.Minute, 120*time.Hour)
		}
		everywhere := dice.IntN(2) == 0
		for i := range all {
			if all[i].IdleTimeout != 0 && (everywhere || i == at) {
				all[i].IdleTimeout = timeout
				if all[i].Timer != 0 && dice.IntN(2) == 0 {
					all[i].Timer = timeout
				}
			}
		}
	case listWithOwners:
		for i := range all {
			if all[i].IdleTimeout == 0 {
				all[i].Deletes = node.DeletesNewest
				all[i].Refresh = twinTimeout / 2
			}
		}
	case noMap:
		name := m.Name
		all = slices.Delete(all, at, at+1)
		for i := range all {
			kept := slices.DeleteFunc(strings.Split(all[i].Keeps, "\n"), func(line string) bool { return strings.HasPrefix(line, name+"=") })
			all[i].Keeps = strings.Join(kept, "\n")
		}
	}
	return all
}

func pick[T any](dice *rand.Rand, choices ...T) T { return choices[dice.IntN(len(choices))] }

// changeLine replaces one of the lines of an option, if it has any.
func changeLine(text string, dice *rand.Rand, change func(line string) string) string {
	if text == "" {
		return ""
	}
	lines := strings.Split(text, "\n")
	at := dice.IntN(len(lines))
	lines[at] = change(lines[at])
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
}

// someBytes names size bytes of a key or value that has length bytes.
func someBytes(dice *rand.Rand, part string, length, size int) string {
	at := 4 * dice.IntN(max(1, (length-size)/4+1))
	return fmt.Sprintf("%s[%d:%d]", part, at, at+size)
}

// someParts makes up size bytes of an element, as the options keeps and free do.
func (t twinTable) someParts(dice *rand.Rand, size int) string {
	var parts []string
	for range size / 4 {
		parts = append(parts, pick(dice, someBytes(dice, "key", t.key.Bytes, 4), someBytes(dice, "value", t.value.Bytes, 4)))
	}
	return strings.Join(parts, "+")
}

// accepts returns why an agent would refuse the maps, or could not open one of them.
func accepts(all []node.MapConfig, program *twin) error {
	c := node.DefaultConfig()
	c.Node, c.Maps = chaosID(0), all
	if err := c.Validate(); err != nil {
		return err
	}
	for _, m := range all {
		table := program.tables[m.Name]
		fields, err := schema.ParseFields(m.Fields)
		if err == nil {
			_, err = schema.Compile(fields, schema.Type{Bytes: table.key.Bytes, Layout: table.key}, schema.Type{Bytes: table.value.Bytes, Layout: table.value})
		}
		if err != nil {
			return err
		}
		if table.Shape().Evicts() && slices.ContainsFunc(fields, isPlainCount) {
			return fmt.Errorf("map %s: an LRU map cannot have a plain count", m.Name)
		}
	}
	return nil
}

func isPlainCount(f schema.Field) bool { return f.Kind == schema.Count && !f.Up && f.Since == "" }

// describeMaps prints a configuration for a failure, one map a line.
func describeMaps(all []node.MapConfig) string {
	var b strings.Builder
	for _, m := range all {
		fmt.Fprintf(&b, "\n#   %s: fields %q, keeps %q, free %q, idle-timeout %s, deletes %q, refresh %s, timer %s, apply %q",
			m.Name, m.Fields, m.Keeps, m.Free, m.IdleTimeout, m.Deletes, m.Refresh, m.Timer, m.Apply)
	}
	return b.String()
}
