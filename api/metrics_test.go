package api

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mapgossip/mapgossip/node"
)

const (
	prefix   = "mapgossip_"
	labelMap = "map"
)

// scraped is one metric in a scrape.
type scraped struct {
	help, kind string
	labels     []string
	series     map[string]float64 // by label values, joined with a blank; of a histogram the count
}

// scrape reads all metrics through a registry that checks them.
func scrape(t *testing.T, c prometheus.Collector) map[string]scraped {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	if err := registry.Register(c); err != nil {
		t.Fatal(err)
	}
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]scraped, len(families))
	for _, f := range families {
		s := scraped{help: f.GetHelp(), kind: strings.ToLower(f.GetType().String()), series: map[string]float64{}}
		for _, m := range f.GetMetric() {
			s.labels = nil
			var values []string
			for _, l := range m.GetLabel() {
				s.labels, values = append(s.labels, l.GetName()), append(values, l.GetValue())
			}
			s.series[strings.Join(values, " ")] = m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
		all[f.GetName()] = s
	}
	return all
}

// TestMetricNames compares names, types, labels and texts of all metrics with
// testdata/metrics.txt. UPDATE_GOLDEN=1 writes the file.
func TestMetricNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, _ := c.add(0), c.add(0)
		pass(5 * time.Second)
		all := scrape(t, a.Collector())
		var text bytes.Buffer
		for _, name := range slices.Sorted(maps.Keys(all)) {
			s := all[name]
			fmt.Fprintf(&text, "%s %s {%s}\n\t%s\n", name, s.kind, strings.Join(s.labels, ","), s.help)
			switch {
			case !strings.HasPrefix(name, prefix) || !strings.HasSuffix(s.help, "."):
				t.Errorf("%s: want %s… and a sentence: %s", name, prefix, s.help)
			case (s.kind == "counter") != strings.HasSuffix(name, "_total"):
				t.Errorf("%s is a %s", name, s.kind)
			}
		}
		path := filepath.Join("testdata", "metrics.txt")
		if os.Getenv("UPDATE_GOLDEN") == "1" {
			if err := os.WriteFile(path, text.Bytes(), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if text.String() != string(want) {
			t.Errorf("%s differs (UPDATE_GOLDEN=1 writes it anew); got:\n%s", path, text.Bytes())
		}
		descs := make(chan *prometheus.Desc, 2*len(all))
		a.Collector().Describe(descs)
		if len(descs) != len(all) {
			t.Errorf("%d of %d metrics have a series with two members", len(all), len(descs))
		}
	})
}

// TestMetricsFromStart: a member alone, with one map missing, reports every metric from
// 0, except those of other members.
func TestMetricsFromStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newCluster(t).add(0, node.MapConfig{Name: "later", Target: "/sys/fs/bpf/later"})
		pass(time.Second / 2)
		all := scrape(t, a.Collector())
		descs := make(chan *prometheus.Desc, 1000)
		a.Collector().Describe(descs)
		close(descs)
		for d := range descs {
			_, name, _ := strings.Cut(d.String(), `fqName: "`)
			name, _, _ = strings.Cut(name, `"`)
			ofMember := strings.HasPrefix(name, prefix+"member_") || name == prefix+"map_room_waiting"
			if _, told := all[name]; told == ofMember {
				t.Errorf("%s: told %v with no other member", name, told)
			}
		}
		for name, s := range all {
			if slices.Contains(s.labels, labelMap) && name != prefix+"map_info" && (len(s.series) != 2 || strings.TrimSpace(slices.Sorted(maps.Keys(s.series))[1]) != "later") {
				t.Errorf("%s has the series %v, want one each map", name, s.series)
			}
			if s.kind == "gauge" {
				continue
			}
			for labels, value := range s.series {
				if value != 0 && name != prefix+"scans_total" {
					t.Errorf("%s{%s} is %v at the start", name, labels, value)
				}
			}
		}
		for name, want := range map[string]map[string]float64{
			"up": {"": 1}, "ready": {"": 1}, "in_sync": {"": 0}, "members": {"alive": 1, "suspect": 0, "dead": 0, "left": 0},
			"map_bound": {"flows": 1, "later": 0}, "last_scan_seconds": {"flows": 0.5, "later": math.Inf(1)},
			"frames_refused_total": {"malformed": 0, "unknown_frame": 0, "unknown_map": 0, "stranger": 0, "inbox_full": 0, "shape": 0, "merge": 0},
			"sent_bytes_total":     {"packet": 0, "stream": 0}, "sync_entries_total": {"in": 0, "out": 0},
			"connections_refused_total": {"protocol": 0, "limit": 0},
		} {
			if got := all[prefix+name].series; !maps.Equal(got, want) {
				t.Errorf("%s is %v, want %v", name, got, want)
			}
		}
	})
}

// TestMetricsTell: the metrics follow what happens.
func TestMetricsTell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b := c.add(0), c.add(3)
		pass(5 * time.Second)
		for i := range 5 {
			a.write(t, i, i)
		}
		pass(5 * time.Second)
		all := scrape(t, b.Collector())
		for name, want := range map[string]map[string]float64{
			"map_entries": {"flows": 5}, "map_max_entries": {"flows": 3}, "map_pending_apply": {"flows": 2}, "map_error": {"flows": 1},
			"remote_changes_total": {"flows": 5}, "applied_total": {"flows": 3}, "apply_lag_seconds": {"flows": 3}, "local_changes_total": {"flows": 0},
			"ready": {"": 0}, "healthy": {"": 0}, "in_sync": {"": 0}, "encrypted": {"": 0}, "conflicts": {"": 0},
			"members": {"alive": 2, "suspect": 0, "dead": 0, "left": 0}, "member_in_sync": {"n0": 1}, "map_room_waiting": {"flows n0": 0},
			"map_info": {"fexit both flows hash": 1},
		} {
			if got := all[prefix+name].series; !maps.Equal(got, want) {
				t.Errorf("%s is %v, want %v", name, got, want)
			}
		}
		if all[prefix+"apply_errors_total"].series["flows"] < 2 || all[prefix+"rumors_sent_total"].series[""] != 0 || all[prefix+"received_entries_total"].series[""] < 5 {
			t.Errorf("%v", all)
		}
		if got := all[prefix+"member_last_sync_seconds"].series["n0"]; got < 0 || got > 5 {
			t.Errorf("last exchange %v s ago", got)
		}
		all = scrape(t, a.Collector())
		if got := all[prefix+"map_room_waiting"].series["flows n1"]; got != 2 {
			t.Errorf("%v entries wait for room at the other member, want 2", got)
		}
		if all[prefix+"captured_total"].series["flows"] != 5 || all[prefix+"rumors_sent_total"].series[""] < 5 || all[prefix+"apply_lag_seconds"].series["flows"] != 0 {
			t.Errorf("%v", all)
		}

		b.stop() // a member that left has no series of its own
		pass(10 * time.Second)
		all = scrape(t, a.Collector())
		if got := all[prefix+"member_in_sync"].series; len(got) != 0 || all[prefix+"members"].series["left"] != 1 {
			t.Errorf("%v after the other member left, %v", got, all[prefix+"members"].series)
		}
		stopped := scrape(t, b.Collector())
		if up, told := stopped[prefix+"up"].series[""]; up != 0 || !told {
			t.Error("a Node that stopped is up")
		}
	})
}

// TestMetricsOfTwoClusters: the metrics tell clusters of the same name apart, and each member says for its own
// cluster whether a host is active.
func TestMetricsOfTwoClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pair := func() []*clusterNode {
			c := newCluster(t)
			c.apply = node.ApplyTakeover
			pass(time.Second)
			return []*clusterNode{c.add(0), c.add(0)}
		}
		idle, busy := pair(), pair()
		pass(5 * time.Second)
		if _, err := busy[0].SetRole(t.Context(), node.RoleActive); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		var ids []string
		var standby []float64
		for _, n := range slices.Concat(idle, busy) {
			all := scrape(t, n.Collector())
			ids = slices.AppendSeq(ids, maps.Keys(all[prefix+"cluster_info"].series))
			standby = append(standby, all[prefix+"map_all_standby"].series["flows"])
		}
		if len(ids) != 4 || ids[0] != ids[1] || ids[2] != ids[3] || ids[0] == ids[2] {
			t.Errorf("cluster IDs %q, want one for each pair", ids)
		}
		if want := []float64{1, 1, 0, 0}; !slices.Equal(standby, want) {
			t.Errorf("all on standby: %v, want %v", standby, want)
		}
		for i, n := range idle {
			if _, err := n.SetRole(t.Context(), node.RoleActive); err != nil {
				t.Fatal(err)
			}
			pass(5 * time.Second)
			if got := scrape(t, idle[0].Collector())[prefix+"map_several_active"].series["flows"]; got != float64(i) {
				t.Errorf("several active: %v with %d active members", got, i+1)
			}
		}
		busy[0].stop()
		pass(5 * time.Second)
		if got := scrape(t, busy[1].Collector())[prefix+"map_all_standby"].series["flows"]; got != 1 {
			t.Errorf("all on standby: %v after the active member has stopped", got)
		}
	})
}

// TestMetricsOfFewMembers: members=few omits only series about distant members that are in sync,
// and no scrape sends anything.
func TestMetricsOfFewMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.add(0)
		s := NewServer(a.Node, nil, func() {}, Config{}, time.Now, slog.New(slog.DiscardHandler))
		get := func(path string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			s.probes.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			return w
		}
		series, member := regexp.MustCompile(`(?m)^mapgossip_\S+`), regexp.MustCompile(`member="(\w+)"`)
		// named returns the members that have series, and all other series.
		named := func(path string) (members, rest []string) {
			for _, name := range series.FindAllString(get(path).Body.String(), -1) {
				if found := member.FindStringSubmatch(name); found != nil {
					members = append(members, found[1])
				} else {
					rest = append(rest, name)
				}
			}
			slices.Sort(members)
			return slices.Compact(members), rest
		}
		grow := func(size int) {
			for len(c.nodes) < size {
				c.add(0)
			}
			pass(30 * time.Second)
		}

		grow(12)
		if few, _ := named("/metrics?members=few"); len(few) != 11 {
			t.Errorf("in a small cluster, only %q have series", few)
		}
		grow(36)
		before := a.Observe(t.Context()).Network
		few, rest := named("/metrics?members=few")
		if len(few) < 2 || len(few) > 6 {
			t.Errorf("%q have series, want the 2 to 6 neighbours", few)
		}
		for _, path := range []string{"/metrics", "/metrics?members=all"} {
			if all, want := named(path); len(all) != 35 || !slices.Equal(rest, want) {
				t.Errorf("%s names %d members, and has the other series %q; members=few has %q", path, len(all), want, rest)
			}
		}
		synctest.Wait()
		if after := a.Observe(t.Context()).Network; after.PacketFramesOut+after.StreamFramesOut != before.PacketFramesOut+before.StreamFramesOut {
			t.Errorf("the scrapes have sent frames: %+v, before them %+v", after, before)
		}
		if w := get("/metrics?members=some"); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "use members=few") {
			t.Errorf("an unknown value gets %d %s", w.Code, w.Body)
		}
	})
}

// TestMetricsCountRefusedLoads: a good load, such as one ban, does not hide that a feed was refused.
func TestMetricsCountRefusedLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newCluster(t).add(0)
		pass(5 * time.Second)
		const good, bad = "0x0102030405060708\n", "no key\n"
		for i, step := range []struct {
			list        string
			dryRun      bool
			last, total float64
		}{{bad, true, 0, 0}, {bad, false, 1, 1}, {good, false, 0, 1}, {bad, false, 1, 2}} {
			_, err := a.Load(t.Context(), "flows", strings.NewReader(step.list), node.LoadOptions{Value: "0x0101010101010101", DryRun: step.dryRun})
			all := scrape(t, a.Collector())
			last, total := all[prefix+"map_load_refused"].series["flows"], all[prefix+"loads_refused_total"].series["flows"]
			if last != step.last || total != step.total {
				t.Errorf("load %d (%v): the gauge is %v and the counter %v, want %v and %v", i, err, last, total, step.last, step.total)
			}
		}
	})
}
