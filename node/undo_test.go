package node_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// bannedHosts starts hosts with state, of which the first has written a list. change may be nil.
func bannedHosts(t *testing.T, count, keys int, change func(*node.Config)) (hosts []*nodetest.Host, good map[int]int) {
	r := nodetest.New(t, 1, nodetest.LAN)
	for i := range count {
		h := r.HostOf(r.Prepare(i, mapwatch.Shape{MaxEntries: 2 * keys}))
		if change != nil {
			change(&h.Config)
		}
		h.Up()
		hosts = append(hosts, h)
	}
	nodetest.Pass(5 * time.Second)
	good = make(map[int]int)
	for key := range keys {
		good[key] = key + 1
		hosts[0].Write(t, key, key+1)
	}
	nodetest.Pass(15 * time.Second)
	return hosts, good
}

// justBefore returns a time before the next write. A fake kernel's clock is some nanoseconds off.
func justBefore() time.Time {
	defer time.Sleep(time.Microsecond)
	return time.Now()
}

func putAll(t *testing.T, h *nodetest.Host, entries map[int]int) {
	t.Helper()
	for key, value := range entries {
		if _, err := h.Put(t.Context(), "flows", fmt.Sprintf("%#x", nodetest.Number(key)), fmt.Sprintf("%#x", nodetest.Number(value))); err != nil {
			t.Fatal(err)
		}
	}
}

// undo runs an undo that must succeed, and waits until all hosts have its writes.
func undo(t *testing.T, h *nodetest.Host, o node.UndoOptions) node.UndoReport {
	t.Helper()
	r, err := h.Undo(t.Context(), "flows", o)
	if err != nil {
		t.Fatal(err)
	}
	nodetest.Pass(5 * time.Second)
	return r
}

func wantRefusal(t *testing.T, h *nodetest.Host, since time.Time, text string) {
	t.Helper()
	if _, err := h.Undo(t.Context(), "flows", node.UndoOptions{Since: since}); err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: error %v, want %q", h.Config.Node, err, text)
	}
}

// optionsOf reads a command that the agent has printed.
func optionsOf(t *testing.T, text string) (o node.UndoOptions) {
	t.Helper()
	words := strings.Fields(strings.ReplaceAll(text, "'", " "))
	for i, word := range words {
		switch word {
		case "--since":
			o.Since, _ = time.Parse(time.RFC3339, words[i+1]) // Undo refuses a zero time.
		case "--until":
			o.Until, _ = time.Parse(time.RFC3339, words[i+1])
		case "--by":
			o.By = strings.Split(words[i+1], ",")
		}
	}
	return o
}

func TestCommandOfPurgeRestoresTheList(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts, good := bannedHosts(t, 3, 40, mode)
		hosts[1].RemoveKeys(t, 0, 40)
		nodetest.Pass(15 * time.Second)
		putAll(t, hosts[0], map[int]int{5: 99})
		good[5] = 99
		nodetest.Pass(5 * time.Second)
		o := optionsOf(t, findingsOf(t, hosts[2], status.CodePurge)[0].Remedy)
		o.DryRun = true
		if r := undo(t, hosts[2], o); r.Added != 39 || r.Later != 1 || r.Authors["n1"] != 40 || r.Revert != "" {
			t.Errorf("the dry run reports %+v", r)
		}
		hosts[2].WantContent(t, map[int]int{5: 99})

		o.DryRun = false
		r := undo(t, hosts[2], o)
		for _, h := range hosts {
			h.WantContent(t, good)
			if purges := findingsOf(t, h, status.CodePurge); len(purges) > 0 {
				t.Errorf("after the undo: %q", purges.Lines())
			}
		}
		undo(t, hosts[0], optionsOf(t, r.Revert))
		for _, h := range hosts {
			h.WantContent(t, map[int]int{5: 99})
			if purges := findingsOf(t, h, status.CodePurge); len(purges) > 0 {
				t.Errorf("an undo has raised %q", purges.Lines())
			}
		}
	})
}

func TestUndoWorksFromTheMomentOfTheFill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, good := bannedHosts(t, 1, 40, nil)
		before := time.Now()
		nodetest.Pass(time.Second)
		newcomer := hosts[0].Rig.HostOf(hosts[0].Rig.Prepare(1, mapwatch.Shape{MaxEntries: 80}))
		newcomer.Up()
		for {
			if why, err := newcomer.Unfilled(t.Context(), "flows"); err == nil && why == "" {
				break
			}
			time.Sleep(time.Millisecond)
		}
		since := justBefore()
		newcomer.RemoveKeys(t, 0, 40)
		nodetest.Pass(100 * time.Millisecond)
		wantRefusal(t, newcomer, before, "history begins only at")
		undo(t, newcomer, node.UndoOptions{Since: since})
		hosts[0].WantContent(t, good)
		undo(t, newcomer, node.UndoOptions{Since: before.Add(-time.Hour), Force: true})
		hosts[0].WantContent(t, good)
	})
}

func TestUndoRefusesMisspelledMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 2, 40, nil)
		o := node.UndoOptions{Since: justBefore(), By: []string{"n1", "N0"}}
		hosts[1].RemoveKeys(t, 0, 40)
		nodetest.Pass(5 * time.Second)
		if _, err := hosts[0].Undo(t.Context(), "flows", o); !errors.Is(err, node.ErrInput) || !strings.Contains(err.Error(), `"N0"`) {
			t.Errorf("error %v", err)
		}
		hosts[0].WantContent(t, nil)
	})
}

func TestUndoObeysCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 2, 40, nil)
		since := justBefore()
		hosts[1].RemoveKeys(t, 0, 40)
		nodetest.Pass(5 * time.Second)
		for key := range 41 {
			hosts[0].Write(t, 100+key, 1)
		}
		nodetest.Pass(5 * time.Second)
		_, err := hosts[0].Undo(t.Context(), "flows", node.UndoOptions{Since: since, By: []string{"n1"}})
		if !errors.Is(err, node.ErrInput) || !strings.Contains(err.Error(), "40 more entries do not fit") || hosts[0].At(0) != -1 {
			t.Errorf("error %v, and key 0 has %d", err, hosts[0].At(0))
		}
	})
}

func TestUndoRevivesNoExpiredEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 1, 40, func(c *node.Config) { c.Maps[0].Expire = time.Minute })
		since := justBefore()
		hosts[0].RemoveKeys(t, 0, 10)
		nodetest.Pass(2 * time.Minute)
		if r := undo(t, hosts[0], node.UndoOptions{Since: since}); r.Expired != 10 || r.Keys != 10 {
			t.Errorf("the report is %+v", r)
		}
		hosts[0].WantContent(t, nil)
	})
}

func TestUndoOnReturnedMember(t *testing.T) {
	need.Long(t)
	for _, away := range []time.Duration{5 * time.Second, 2 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			hosts, good := bannedHosts(t, 3, 40, nil)
			hosts[2].Down(false)
			nodetest.Pass(away)
			since := justBefore()
			hosts[1].RemoveKeys(t, 0, 40)
			nodetest.Pass(time.Second)
			hosts[2].Up()
			nodetest.Pass(10 * time.Second)
			witness := hosts[2]
			if away > time.Minute {
				wantRefusal(t, hosts[2], since, "may have missed changes")
				witness = hosts[0]
			}
			undo(t, witness, node.UndoOptions{Since: since})
			hosts[2].WantContent(t, good)
		})
	}
}

func TestHistoryOfKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 2, 40, nil)
		hosts[1].Write(t, 7, 9)
		nodetest.Pass(3 * time.Second)
		putAll(t, hosts[0], map[int]int{7: 9})
		nodetest.Pass(3 * time.Second)
		hosts[0].RemoveKeys(t, 7, 8)
		nodetest.Pass(3 * time.Second)
		h, err := hosts[1].History(t.Context(), "flows", nodetest.Number(7))
		var got []string
		for _, e := range h.Entries {
			got = append(got, e.Node+"="+strings.TrimLeft(e.Value, "0"))
		}
		if want := []string{"n0=8", "n1=9", "n0=9", "n0="}; err != nil || !slices.Equal(got, want) {
			t.Errorf("the history is %q (%v), want %q", got, err, want)
		}
	})
}

// modelWrite is a write or, with the value absent, a delete.
type modelWrite struct {
	at         time.Time
	by         string
	key, value int
}

// modelUndo drops the selected writes at the end of each key's list, and returns the content that the
// other writes leave.
func modelUndo(writes []modelWrite, o node.UndoOptions) map[int]int {
	content, isDecided := make(map[int]int), make(map[int]bool)
	for _, w := range slices.Backward(writes) {
		selected := !w.at.Before(o.Since) && (len(o.By) == 0 || slices.Contains(o.By, w.by))
		if !selected && !isDecided[w.key] {
			isDecided[w.key] = true
			content[w.key] = w.value
		}
	}
	maps.DeleteFunc(content, func(_, value int) bool { return value == absent })
	return content
}

// TestUndoAgreesWithModel lets hosts write through partitions, kills and the rotation of files. An undo
// on any host must then do what the model does, or refuse if that host was disturbed.
func TestUndoAgreesWithModel(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range nodetest.Seeds(144) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { undoAfterStory(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func undoAfterStory(t *testing.T, random *rand.Rand) {
	const keys = 6
	hosts, good := bannedHosts(t, 3, keys, nil)
	var writes []modelWrite
	for key, value := range good {
		writes = append(writes, modelWrite{key: key, value: value})
	}
	write := func(h *nodetest.Host) {
		w := modelWrite{justBefore(), h.Config.Node, random.IntN(keys + 2), 100 + len(writes)}
		if h.At(w.key) != absent && random.IntN(2) == 0 {
			w.value = absent
			h.RemoveKeys(t, w.key, w.key+1)
		} else {
			h.Write(t, w.key, w.value)
		}
		writes = append(writes, w)
		nodetest.Pass(300 * time.Millisecond)
	}
	disturbed := make(map[*nodetest.Host]bool)
	for range 30 {
		random.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
		h, others := hosts[0], hosts[1:]
		switch step := random.IntN(100); {
		case step < 4:
			h.Rig.Net.Partition([]string{h.Addr}, []string{others[0].Addr, others[1].Addr})
			for range 5 {
				write(others[random.IntN(2)])
				nodetest.Pass(15 * time.Second)
			}
			h.Rig.Net.Heal()
			nodetest.Pass(time.Minute)
			disturbed[h] = true
		case step < 14:
			isKilled := step < 9
			h.Down(isKilled)
			write(others[0])
			h.Up()
			nodetest.Pass(15 * time.Second)
			disturbed[h] = disturbed[h] || isKilled
		case step == 14:
			nodetest.Pass(time.Hour)
		default:
			write(h)
		}
	}
	o := node.UndoOptions{Since: writes[keys+random.IntN(len(writes)-keys)].at}
	for _, h := range hosts[:random.IntN(len(hosts))] {
		o.By = append(o.By, h.Config.Node)
	}
	for _, i := range random.Perm(len(hosts)) {
		_, err := hosts[i].Undo(t.Context(), "flows", o)
		if errors.Is(err, node.ErrInput) && disturbed[hosts[i]] {
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", hosts[i].Config.Node, err)
		}
		nodetest.Pass(5 * time.Second)
		for _, h := range hosts {
			h.WantContent(t, modelUndo(writes, o))
		}
		return
	}
}
