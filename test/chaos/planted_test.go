package chaos

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// chaosPlant is a bug that TestChaos must find: new is put where old is, which
// is there once.
type chaosPlant struct {
	name, file, old, new string
}

var chaosPlants = []chaosPlant{
	{
		name: "a tie is broken by arrival",
		file: "../../crdt/store.go",
		old:  "return e.Compare(s.entry(i)) > 0",
		new:  "return true",
	},
	{
		name: "an echo is stamped again",
		file: "../../node/reconcile/judge.go",
		old:  "case k.holds == holdsOlder, k.cause == byKernel",
		new:  "case k.holds == holdsOlder:\n\t\treturn verdictStamp\n\tcase k.cause == byKernel",
	},
	{
		name: "the clock is dragged by a bad peer",
		file: "../../crdt/clock.go",
		old:  "if ahead := c.ahead(remote, physical); ahead > c.maxSkew {",
		new:  "if ahead := c.ahead(remote, physical); ahead > 1000*c.maxSkew {",
	},
	{
		name: "what a map held at the start is stamped as new",
		file: "../../node/reconcile/scan.go",
		old:  "Version: m.Stamps.imported()})",
		new:  "Version: crdt.Version{Time: m.Stamps.clock.Stamp(1e9*946684800+now, crdt.Timestamp{}), Member: m.member}})",
	},
	{
		name: "a local write is not stamped above what it overwrote",
		file: "../../node/reconcile/map.go",
		old:  "c.Captured >= m.keys.recent(slot).since {\n\t\t\tafter = cur.Time",
		new:  "c.Captured >= m.keys.recent(slot).since {\n\t\t\t_ = cur",
	},
	{
		name: "a tombstone is collected too early",
		file: "../../node/deletes.go",
		old:  "floor := min(stable, reported-int64(age))",
		new:  "_, floor := stable, reported-int64(age)",
	},
	{
		name: "an emptied replaced map is believed",
		file: "../../node/disk.go",
		old:  "same := b.kernel != nil && was.ID == b.shape.ID && was.Boot != \"\"",
		new:  "same := b.kernel != nil && was.Boot != \"\"",
	},
	{
		name: "a scan overlooks what is missing",
		file: "../../node/reconcile/scan.go",
		old:  "return r.active() < began",
		new:  "return false && r.active() < began",
	},
	{
		name: "an idle scan overlooks a change in place",
		file: "../../node/scan.go",
		old:  "left[0] != n.hashChunk(keys, values)",
		new:  "left[0].keys != n.hashChunk(keys, values).keys",
	},
	{
		name: "an idle scan believes in a store that has changed",
		file: "../../node/scan.go",
		old:  "b.equal != nil && b.equal.store == b.Store.Digest()",
		new:  "b.equal != nil",
	},
	{
		name: "a late record counts as one of a later write than an apply",
		file: "../../node/reconcile/map.go",
		old:  "if r.applyEnd < m.Unsettled.upto {",
		new:  "if r.applyEnd < c.Captured {",
	},
	{
		name: "a late record counts as one of a later write than another one",
		file: "../../node/reconcile/map.go",
		old:  "if r.captured >= m.Unsettled.upto && r.captured != 0",
		new:  "if r.captured >= c.Captured && r.captured != 0",
	},
	{
		name: "a look is believed before all records of before have come",
		file: "../../node/reconcile/unsettled.go",
		old:  "if u.lookupAt >= upto {",
		new:  "if false && u.lookupAt >= upto {",
	},
	{
		name: "what judges a late record is forgotten after a quiet time",
		file: "../../node/reconcile/settle.go",
		old:  "m.keys.forget(min(before, m.Unsettled.upto))",
		new:  "m.keys.forget(before)",
	},
	{
		name: "an element whose entry expired is deleted although it is in use",
		file: "../../node/reconcile/use.go",
		old:  "return seen != u.shows(kernel) &&",
		new:  "return false && seen != u.shows(kernel) &&",
	},
	{
		name: "a host that got a refresh takes it for a use of its own",
		file: "../../node/reconcile/age.go",
		old:  "if e.Deleted || r.active() >= at ||",
		new:  "if e.Deleted || false && r.active() >= at ||",
	},
	{
		name: "the use of an element says nothing about those that it refers to",
		file: "../../node/reconcile/keep.go",
		old:  "usedAt := now - max(int64(ageOf(by, wall)), 0)",
		new:  "usedAt := int64(0)",
	},
	{
		name: "the next run does not know where the kernel held something older",
		file: "../../node/reconcile/restore.go",
		old:  "u != nil && u.older != nil {",
		new:  "false && u.older != nil {",
	},
}

// TestChaosPlanted: each plant can be planted and, with MAPGOSSIP_CHAOS_PLANTED=N
// (minutes), is found within N stories, by a build with an overlay. The log says by which.
func TestChaosPlanted(t *testing.T) {
	stories := os.Getenv("MAPGOSSIP_CHAOS_PLANTED")
	for _, plant := range chaosPlants {
		t.Run(strings.ReplaceAll(plant.name, " ", "_"), func(t *testing.T) {
			text, err := os.ReadFile(plant.file)
			if err != nil {
				t.Fatal(err)
			}
			if n := strings.Count(string(text), plant.old); n != 1 {
				t.Fatalf("%s has what is to be replaced %d times, want once:\n%s", plant.file, n, plant.old)
			}
			if stories != "" {
				plant.find(t, strings.Replace(string(text), plant.old, plant.new, 1), stories)
			}
		})
	}
}

func (p chaosPlant) find(t *testing.T, planted, stories string) {
	dir := t.TempDir()
	original, err := filepath.Abs(p.file)
	if err != nil {
		t.Fatal(err)
	}
	replacement := filepath.Join(dir, "planted.go")
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {original: replacement}})
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{replacement: []byte(planted), filepath.Join(dir, "overlay.json"): overlay} {
		if err := os.WriteFile(name, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	test := exec.Command("go", "test", "-overlay", filepath.Join(dir, "overlay.json"), "-run", "^TestChaos$", "-count=1", ".")
	test.Env = append(os.Environ(), "MAPGOSSIP_CHAOS="+stories, "MAPGOSSIP_CHAOS_PLANTED=", "MAPGOSSIP_CHAOS_SEED=")
	out, err := test.CombinedOutput()
	found := regexp.MustCompile(`seed \d+: .*`).Find(out)
	if err == nil || found == nil {
		t.Fatalf("not found in %s stories: %v\n%s", stories, err, out)
	}
	t.Logf("%s", found)
}
