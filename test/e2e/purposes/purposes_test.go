//go:build linux && e2e

package purposes

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// form is a program of testdata, with what its owner wants.
type form struct {
	table   string
	untyped bool
	add     func(f filter, client uint32) // add is nil if any packet adds its client.
	wants   []step
	// ofSuggest and ofStatus are the kind that the owner picks where that command offers a choice.
	// Without a pick, the file of suggest must be right as it is, and so must the first choice of status.
	ofSuggest, ofStatus string
	says                string // Both commands must say this.
	plain               bool   // plain is true if the map is right without options. All others must be held back.
	owners              bool   // owners is true if only the host that uses an element may delete it.
}

func (f form) name() string {
	if f.untyped {
		return f.table + "_untyped"
	}
	return strings.TrimPrefix(f.table, ".")
}

const (
	sum    = "count up"
	window = "count since"
	own    = "local"
)

var forms = []form{
	{table: "blocklist", add: addRule, wants: unbanHolds, plain: true},
	{table: "networks", add: addRule, wants: unbanHolds, plain: true},
	{table: "customers", add: addReason, wants: unbanHolds, plain: true},
	{table: "denied_hits", add: addRule, wants: unbanHolds, ofStatus: own},
	{table: "offenders", add: offend, wants: unbanHolds},
	{table: "offenders", untyped: true, add: offend, wants: unbanHolds},
	{table: "penalties", add: offend, wants: unbanHolds, ofStatus: own},
	{table: "suspended", add: addEnd, wants: unbanHolds},
	{table: "logins", says: "keep its bans in a map of their own"},
	{table: "senders", wants: oneTotal, ofSuggest: sum},
	{table: "senders", untyped: true, wants: oneTotal, ofSuggest: sum},
	{table: "senders_lru", wants: oneTotal, ofSuggest: sum},
	{table: "senders_cpu", wants: oneTotal, ofSuggest: sum},
	{table: "subscribers", wants: oneTotal, ofSuggest: sum},
	{table: ".bss", wants: oneTotal, ofSuggest: sum},
	{table: "quotas", wants: oneLimit},
	{table: "quotas", untyped: true, wants: oneLimit},
	{table: "quotas_lru", wants: oneLimit, ofSuggest: sum},
	{table: "rates", wants: oneLimit, ofSuggest: window},
	{table: "rates", untyped: true, wants: oneLimit, ofSuggest: window},
	{table: "rates_lru", wants: oneLimit, ofSuggest: window},
	{table: "buckets", wants: ownBuckets, says: "cannot share a token bucket"},
	{table: "buckets", untyped: true, wants: ownBuckets, says: "cannot share a token bucket"},
	{table: "flows", add: offend, wants: connectionMoves, owners: true},
}

// step is repeated until it returns true. The agents settle between two steps.
type step struct {
	what string
	try  func(f form, a, b filter) bool
}

const client = 7

var (
	unbanHolds = []step{
		{"a bans", func(f form, a, _ filter) bool { f.add(a, client); return true }},
		{"both hosts drop", func(_ form, a, b filter) bool { return !a.passes(client) && !b.passes(client) }},
		{"b lifts the ban, while a still drops", func(_ form, a, b filter) bool {
			err := b.table.Delete(b.key(client))
			a.passes(client)
			return err == nil
		}},
		{"both hosts let the client pass", func(_ form, a, b filter) bool { return a.passes(client) && b.passes(client) }},
	}
	oneTotal = []step{
		{"both hosts count", func(_ form, a, b filter) bool {
			return a.send(client, unix.IPPROTO_TCP, 300) && b.send(client, unix.IPPROTO_TCP, 200)
		}},
		{"both hosts have the total", func(_ form, a, b filter) bool { return a.counted(client) == 500 && b.counted(client) == 500 }},
	}
	oneLimit = []step{
		// A window gets the counts of other hosts only after its first seconds. All tries together
		// send fewer packets to b than this step waits for.
		{"b gets the counts of a", func(_ form, a, b filter) bool {
			a.send(client, unix.IPPROTO_TCP, 500)
			b.passes(client)
			return b.counted(client) > 2000
		}},
		{"each host gets 60 % of the limit", func(_ form, a, b filter) bool {
			a.send(client, unix.IPPROTO_TCP, 60_000)
			b.send(client, unix.IPPROTO_TCP, 60_000)
			return true
		}},
		{"b drops", func(_ form, _, b filter) bool { return !b.passes(client) }},
	}
	ownBuckets = []step{
		{"the client passes", func(_ form, a, b filter) bool { return b.passes(client) && a.passes(client) }},
		{"the client empties its bucket on a", func(_ form, a, _ filter) bool { return !a.send(client, unix.IPPROTO_TCP, 1000) }},
		{"b has kept its tokens", func(_ form, _, b filter) bool { return b.counted(client) > 50 }},
	}
	connectionMoves = []step{
		{"a opens a connection", func(f form, a, _ filter) bool { f.add(a, client); return true }},
		{"b lets it pass", func(_ form, _, b filter) bool { return b.passes(client) }},
	}
)

// TestAdvice gets the advice of both commands for all forms at once, and then runs both sets of
// advice on one pair of agents. The advice of status is the text of a hold, or else no option at all.
func TestAdvice(t *testing.T) {
	need.Root(t)
	spec := compile(t, "testdata/programs.c")
	const shortWindow, fastToken = 3 * time.Second, 10 * time.Millisecond
	alone := load(t, spec, shortWindow, fastToken)
	plain := [2][]filter{load(t, spec, shortWindow, fastToken), load(t, spec, shortWindow, fastToken)}
	var withoutOptions []item
	for _, f := range alone {
		withoutOptions = append(withoutOptions, firstItem(f))
	}
	first := startPair(t, plain, withoutOptions)

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { sendTraffic(ctx, alone) })
	items := slices.Concat(askSuggest(t, alone), askStatus(t, first[0].Agent, plain[0]))
	stop()
	first[0].Agent.Stop(t)
	first[1].Agent.Stop(t)
	if t.Failed() {
		return
	}

	var hosts [2][]filter
	for i := range hosts {
		hosts[i] = slices.Concat(load(t, spec, time.Hour, time.Second/2), load(t, spec, time.Hour, time.Second/2))
	}
	for at := range items {
		items[at].Options["name"] = []string{"suggest_", "status_"}[at/len(forms)] + forms[at%len(forms)].name()
	}
	pair := startPair(t, hosts, items)
	for name, text := range holdsOf(t, pair[0].Agent) {
		t.Fatalf("%s follows the advice, and yet: %s", name, text)
	}
	for number := range unbanHolds { // No owner wants more steps.
		settle(pair)
		waitFor(t, len(items), func(at int) string {
			f := forms[at%len(forms)]
			if number >= len(f.wants) || f.wants[number].try(f, hosts[0][at], hosts[1][at]) {
				return ""
			}
			return fmt.Sprintf("%s, with %v", f.wants[number].what, items[at])
		})
	}
}

// waitFor repeats each of n tries until it has returned "", in place of what it waits for.
func waitFor(t *testing.T, n int, try func(at int) string) {
	t.Helper()
	waiting := slices.Repeat([]string{"the first try"}, n)
	for end := time.Now().Add(agenttest.Patience); ; time.Sleep(200 * time.Millisecond) {
		for at := range waiting {
			if waiting[at] != "" {
				waiting[at] = try(at)
			}
		}
		open := slices.DeleteFunc(slices.Clone(waiting), func(what string) bool { return what == "" })
		if len(open) == 0 {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("still waiting for:\n%s", strings.Join(open, "\n"))
		}
	}
}

// sendTraffic lets a few clients send all the time. Where the owner adds clients, more of them come.
func sendTraffic(ctx context.Context, filters []filter) {
	const steady = 8
	for round := uint32(0); ctx.Err() == nil; round++ {
		for at, f := range filters {
			if add := forms[at].add; add != nil && (round < steady || round%4 == 0) {
				add(f, round)
			}
			for client := range uint32(steady) {
				f.send(client, unix.IPPROTO_TCP, 1)
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// firstItem returns the least configuration with which an agent accepts a map.
func firstItem(f filter) item {
	it := item{Fields: make(map[string]string), Options: make(map[string]string)}
	if f.isPerCPU() {
		it.Options["percpu"] = "any"
	}
	return it
}

// offeredField matches a line of the option fields that some advice offers.
var offeredField = regexp.MustCompile(`'(value\S*): ([^']+)'`)

// pick takes the lines of one kind that some advice offers.
func (it item) pick(advice, kind string) {
	for _, line := range offeredField.FindAllStringSubmatch(advice, -1) {
		if kind == "" || !strings.HasPrefix(line[2], kind) {
			continue
		}
		it.Fields[line[1]] = line[2]
		if start, is := strings.CutPrefix(line[2], window+" "); is {
			delete(it.Fields, start)
			delete(it.Fields, "value."+start)
		}
		if kind != own && strings.Contains(advice, "'percpu: sum'") {
			it.Options["percpu"] = "sum"
		}
	}
}

// offeredOption matches an option that a sentence of a hold offers.
var offeredOption = regexp.MustCompile(`with the option '(\S+): ([^']+)'`)

// follow pastes the lines of a hold. Of several choices it takes the first, unless a later one has
// the kind that the owner wants.
func (it item) follow(hold, kind string) {
	var taken []string
	for sentence := range strings.SplitSeq(hold, ". ") {
		switch {
		case !strings.HasPrefix(sentence, "Or, "):
			taken = append(taken, sentence)
		case kind != "" && strings.Contains(sentence, ": "+kind):
			taken[len(taken)-1] = sentence
		}
	}
	for _, sentence := range taken {
		for _, line := range offeredField.FindAllStringSubmatch(sentence, -1) {
			it.Fields[line[1]] = line[2]
		}
		for _, line := range offeredOption.FindAllStringSubmatch(sentence, -1) {
			it.Options[line[1]] = line[2]
		}
	}
}

// askSuggest returns the item that suggest prints for each map, with the owner's pick.
func askSuggest(t *testing.T, filters []filter) []item {
	program := agenttest.Program(t)
	items := make([]item, len(filters))
	var all sync.WaitGroup
	for at, f := range forms {
		all.Go(func() {
			text, err := exec.CommandContext(t.Context(), program, "suggest", filters[at].pin).Output()
			var file struct{ Maps []item }
			if err == nil {
				err = yaml.Unmarshal(text, &file)
			}
			_, advice, _ := strings.Cut(string(text), "\nmaps:\n")
			t.Logf("suggest:\n%s", advice)
			sentences := strings.Join(strings.Fields(strings.ReplaceAll(advice, "#", "")), " ")
			if err != nil || len(file.Maps) != 1 || !strings.Contains(sentences, f.says) {
				t.Errorf("suggest for %s shares %d maps, and should say %q: %v", f.name(), len(file.Maps), f.says, err)
				return
			}
			it := file.Maps[0]
			if it.Fields == nil {
				it.Fields = make(map[string]string)
			}
			it.pick(sentences, f.ofSuggest)
			items[at] = it
			undoesDeletes := it.Options["deletes"] != "" || it.Options["idle-timeout"] != ""
			if undoesDeletes != f.owners {
				t.Errorf("%s has the options %v", f.name(), it.Options)
			}
			if undoesDeletes && !strings.Contains(sentences, "'mapgossip delete'") {
				t.Errorf("with the options for %s, the agent undoes deletes, and no question says so", f.name())
			}
		})
	}
	all.Wait()
	return items
}

// holdsOf returns the text of each hold, by the name of the map.
func holdsOf(t *testing.T, a *agenttest.Agent) map[string]string {
	var s status.Status
	check(t, a.Get("/v1/status", &s))
	holds := make(map[string]string)
	for _, m := range s.Maps {
		if m.Hold != nil {
			holds[m.Name] = m.Error
		}
	}
	return holds
}

// askStatus returns an item for each map with what an agent without options advises.
func askStatus(t *testing.T, a *agenttest.Agent, filters []filter) (items []item) {
	holds := holdsOf(t, a)
	for at, f := range forms {
		text, held := holds[f.name()]
		if held == f.plain || !strings.Contains(text, f.says) {
			t.Errorf("%s is held back: %v, and status should say %q: %s", f.name(), held, f.says, text)
		}
		it := firstItem(filters[at])
		it.follow(text, f.ofStatus)
		items = append(items, it)
	}
	return items
}
