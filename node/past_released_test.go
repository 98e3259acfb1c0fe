package node_test

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// releasedPasts holds state directories that a released agent has left in special situations.
// testdata/write-past.sh wrote them. In each, dump.ndjson has the entries from before the situation.
// The file kernel.json describes the agent's kernel, so that no test depends on what the state says.
const releasedPasts = "testdata/past"

const (
	bansPin    = "/sys/fs/bpf/h1/bans"
	bansStruct = "action seen"
	// pastSettled is long enough for the first read of a map, and for the start of its loader.
	pastSettled = 2 * time.Minute
)

// pastKernel is the content of kernel.json.
type pastKernel struct {
	Boot          string    `json:"boot"`
	MapID         uint32    `json:"map_id"`
	MaxEntries    int       `json:"max_entries"`
	Stopped       time.Time `json:"stopped"`
	UptimeSeconds int       `json:"uptime_seconds"`
}

// pastHost is the host of a directory in releasedPasts, a minute after its agent has stopped.
type pastHost struct {
	*nodetest.Member // Member is nil until start.

	t      *testing.T
	rig    *nodetest.Rig
	config node.Config
	past   pastKernel
	kernel *fake.Kernel
	bans   *fake.Map
	dump   []node.Entry
	log    sharedLog
}

// withPast runs a story on a copy of a directory in releasedPasts. The host has the boot ID of that
// directory, and an empty kernel map with the saved ID and these struct members.
func withPast(t *testing.T, name, members string, story func(t *testing.T, h *pastHost)) {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(releasedPasts, name))); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		h := &pastHost{t: t, rig: nodetest.New(t, 1, nodetest.LAN)}
		c, kernel, _ := h.rig.Prepare(0, mapwatch.Shape{})
		h.kernel = kernel
		h.config = c
		h.config.Node, h.config.Cluster, h.config.StateDir = "h1", "mapgossip", dir
		h.config.Maps = []node.MapConfig{{Name: "bans", Target: bansPin}}
		loggedTo(&h.log)(&h.config)
		h.dump = parseDump(t, h.readFile("dump.ndjson"))
		if err := json.Unmarshal([]byte(h.readFile("kernel.json")), &h.past); err != nil {
			t.Fatal(err)
		}

		later := time.Until(h.past.Stopped.Add(time.Minute))
		h.config.Now = func() time.Time { return time.Now().Add(later) }
		h.boot(h.past.Boot, time.Duration(h.past.UptimeSeconds)*time.Second+time.Minute)
		for h.bans == nil || h.bans.Shape().ID < h.past.MapID { // The fake kernel counts its IDs up.
			h.pin(members)
		}
		if id := h.bans.Shape().ID; id != h.past.MapID {
			t.Fatalf("the kernel map has the ID %d, want %d", id, h.past.MapID)
		}
		defer func() {
			if t.Failed() {
				t.Log(h.logged())
			}
		}()
		story(t, h)
	})
}

// readFile returns the text of a file in the state directory.
func (h *pastHost) readFile(name string) string {
	h.t.Helper()
	text, err := os.ReadFile(filepath.Join(h.config.StateDir, name))
	if err != nil {
		h.t.Fatal(err)
	}
	return string(text)
}

func (h *pastHost) logged() string {
	h.log.mu.Lock()
	defer h.log.mu.Unlock()
	return h.log.text.String()
}

// boot sets the boot ID and the present uptime of the host.
func (h *pastHost) boot(id string, uptime time.Duration) {
	booted := time.Now().Add(-uptime)
	h.config.Kernel = rebooted{h.kernel, id}
	h.config.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(booted)}, nil }
}

// reboot gives the host another boot ID. The kernel map keeps its ID, as may happen by chance.
func (h *pastHost) reboot() { h.boot("another boot", 30*time.Second) }

// pin replaces the kernel map by an empty one with these struct members.
func (h *pastHost) pin(members string) {
	valueBytes := 8 * len(strings.Fields(members))
	h.bans = h.kernel.AddMap(mapwatch.Shape{Target: bansPin, KeyBytes: 4, ValueBytes: valueBytes, MaxEntries: h.past.MaxEntries})
	setStruct(h.bans, members)
}

// write writes the live entries of a dump into the kernel map.
func (h *pastHost) write(entries ...node.Entry) {
	h.t.Helper()
	for _, e := range entries {
		if e.Deleted {
			continue
		}
		key, keyErr := hex.DecodeString(e.Key)
		value, valueErr := hex.DecodeString(e.Value)
		if err := errors.Join(keyErr, valueErr); err != nil {
			h.t.Fatal(err)
		}
		if err := h.bans.Write(key, value, 0); err != nil {
			h.t.Fatal(err)
		}
	}
}

func banKey(key uint32) []byte { return binary.LittleEndian.AppendUint32(nil, key) }

// dumped returns the entry of a key in h.dump. The caller may change the entry.
func (h *pastHost) dumped(key uint32) *node.Entry {
	h.t.Helper()
	i := slices.IndexFunc(h.dump, func(e node.Entry) bool { return e.Key == hex.EncodeToString(banKey(key)) })
	if i < 0 {
		h.t.Fatalf("the dump has no key %d", key)
	}
	return &h.dump[i]
}

func (h *pastHost) start() {
	h.Member = h.rig.Start(h.config, h.kernel, h.bans)
	nodetest.Pass(pastSettled)
}

// startPeer starts h2 without state, and with an empty kernel map.
func (h *pastHost) startPeer() {
	c, kernel, _ := h.rig.Prepare(1, mapwatch.Shape{})
	c.Node, c.Cluster, c.Now = "h2", h.config.Cluster, h.config.Now
	c.Maps = slices.Clone(h.config.Maps)
	bans := kernel.AddMap(h.bans.Shape())
	setStruct(bans, bansStruct)
	h.rig.Start(c, kernel, bans)
}

// endHold starts the agent beside the program that has caused the hold, and ends the hold with a line
// of fields. The agent gets that line by "start" or by "reload".
func (h *pastHost) endHold(line, by string) {
	h.t.Helper()
	h.bans.SetUses(nodetest.UseOf(8, code.StoresClock))
	if by == "start" {
		h.config.Maps[0].Fields = line
		h.start()
	} else {
		h.start()
		wantFinding(h.t, h.Member, status.CodeHeldBack, "value.seen: time")
		h.Reconfigure(h.t, func(c *node.Config) { c.Maps[0].Fields = line })
		nodetest.Pass(pastSettled)
	}
	wantFinding(h.t, h.Member, status.CodeHeldBack, "")
}

// wantDump checks that the store and the kernel map have exactly the entries of h.dump.
func (h *pastHost) wantDump() {
	h.t.Helper()
	wantDump(h.t, h.Member, map[string]*fake.Map{"bans": h.bans}, h.dump)
}

// wantNewVersion checks that h1 has given a key a later version than the release, and
// copies that version to h.dump.
func (h *pastHost) wantNewVersion(key uint32) {
	h.t.Helper()
	got, err := h.Entry(h.t.Context(), "bans", banKey(key))
	want := h.dumped(key)
	if err != nil || got.Node != "h1" || got.Found || !got.Time.After(want.Time) {
		h.t.Errorf("key %d has the version %s (found=%v, %v), want a new one of h1", key, versionOf(got), got.Found, err)
		return
	}
	want.Node, want.Time, want.Logical = got.Node, got.Time, got.Logical
}

// endReleasedHold checks that a line ends the hold of a filled map without a loss. The entries and
// tombstones keep their versions, and a delete and a change that were made during the hold count.
func endReleasedHold(t *testing.T, line string) {
	const deleted, changed = 4, 6 // h2 has written both keys.
	for _, by := range []string{"start", "reload"} {
		t.Run(by, func(t *testing.T) {
			withPast(t, "66d9c61-held", bansStruct, func(_ *testing.T, h *pastHost) {
				h.dumped(deleted).Deleted = true
				h.dumped(deleted).Value = ""
				h.dumped(changed).Value = "6600000000000000" + "005ed0b200000000"
				h.write(h.dump...)
				h.endHold(line, by)
				for i, e := range h.dump {
					hasTime := !e.Deleted && !strings.HasSuffix(e.ValueText, "seen: 0}")
					if strings.HasSuffix(line, "time") && e.Node == "h1" && hasTime {
						h.dump[i].Logical++ // The writer's translation of a time wins over those of other hosts.
					}
				}
				h.wantNewVersion(deleted)
				h.wantNewVersion(changed)
				h.wantDump()
			})
		})
	}
}

func TestReleasedHoldEndsWithSame(t *testing.T) { endReleasedHold(t, "value: same") }

// TestReleasedSavedDump checks that a map whose conversion a release has refused still blocks the
// roll-out, until the dump that the release has saved is loaded.
func TestReleasedSavedDump(t *testing.T) {
	const file = "unconverted-bans.json"
	for _, after := range []string{"restart", "reboot"} {
		t.Run(after, func(t *testing.T) {
			withPast(t, "66d9c61-refused", "verdict seen port", func(t *testing.T, h *pastHost) {
				if after == "reboot" {
					h.reboot()
				}
				h.start()
				wantFinding(t, h.Member, status.CodeUnconverted, "mapgossip load bans "+filepath.Join(h.config.StateDir, file))
				ready, why := h.ReadyForRollout(t.Context())
				if ready || !strings.Contains(strings.Join(why, "\n"), "were not converted") {
					t.Errorf("before the load, the host says %v to a roll-out: %q", ready, why)
				}
				wantElements(t, map[string]*fake.Map{"bans": h.bans}, nil)

				corrected := strings.ReplaceAll(h.readFile(file), "action", "verdict")
				if _, err := h.Load(t.Context(), "bans", strings.NewReader(corrected), node.LoadOptions{}); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(pastSettled)
				for i, e := range h.dump {
					if !e.Deleted {
						h.dump[i].Value += "0000000000000000" // The new member port is zero.
					}
				}
				wantElements(t, map[string]*fake.Map{"bans": h.bans}, h.dump)
				wantFinding(t, h.Member, status.CodeUnconverted, "")
				if ready, why := h.ReadyForRollout(t.Context()); !ready {
					t.Errorf("after the load, the host blocks a roll-out: %q", why)
				}
			})
		})
	}
}

// TestReleasedLoaderKeys checks that the agent knows which keys the loader wrote under a release. The
// loader had the keys 1 to 3, and now omits key 3. The keys of h2 and of an operator are restored, too,
// but are not reported.
func TestReleasedLoaderKeys(t *testing.T) {
	load := func(h *pastHost) { h.write(*h.dumped(1), *h.dumped(2)) }
	for name, begin := range map[string]func(*pastHost){
		"reboot": func(h *pastHost) {
			h.reboot()
			load(h)
			h.start()
		},
		"new map before the start": func(h *pastHost) {
			h.pin(bansStruct)
			load(h)
			h.start()
		},
		"new map after the start": func(h *pastHost) {
			h.write(h.dump...)
			h.start()
			wantFinding(h.t, h.Member, status.CodeFirstRead, "")
			h.pin(bansStruct)
			load(h)
			nodetest.Pass(pastSettled)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPast(t, "66d9c61-loader", bansStruct, func(t *testing.T, h *pastHost) {
				h.startPeer() // A first read ends only after an exchange with another member.
				begin(h)
				wantFinding(t, h.Member, status.CodeFirstRead, "restored 1 key that this host's loader wrote last time")
				if !slices.Contains(strings.Fields(h.logged()), "restored_keys=3") {
					t.Error("the log does not name key 3")
				}
				h.wantDump()
			})
		})
	}
}

func TestReleasedHoldEndsWithTime(t *testing.T) { endReleasedHold(t, "value.seen: time") }

// TestReleasedUnfilledHold opens the state of a release that has held a new kernel map back before it
// had filled that map. The state claims both that the map is unfilled and that it matches the entries.
// Nobody has deleted the missing elements, so the agent must write them.
func TestReleasedUnfilledHold(t *testing.T) {
	for content, keys := range map[string][]uint32{"empty": nil, "partly filled": {1, 4}} {
		for _, by := range []string{"start", "reload"} {
			t.Run(content+"/"+by, func(t *testing.T) {
				withPast(t, "66d9c61-unfilled", bansStruct, func(_ *testing.T, h *pastHost) {
					for _, key := range keys {
						h.write(*h.dumped(key))
					}
					h.endHold("value.seen: same", by)
					h.wantDump()
				})
			})
		}
	}
}
