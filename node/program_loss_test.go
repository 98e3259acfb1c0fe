package node_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// untilListed is longer than the pause between two listings of the programs.
const untilListed = 7 * time.Second

// loaderKernel is a kernel with at most one program, which the test loads and unloads.
type loaderKernel struct {
	*fake.Kernel
	uses    atomic.Pointer[[]mapwatch.ProgramMap]
	version atomic.Uint32 // A later version of the program has a higher ID.
	refuses atomic.Bool
	slow    atomic.Bool // A listing takes two seconds.
}

func withLoader(h *nodetest.Host) *loaderKernel {
	k := &loaderKernel{Kernel: h.Kernel}
	h.Config.Kernel = k
	k.unload()
	return k
}

func (k *loaderKernel) Programs() ([]mapwatch.Program, error) {
	if k.slow.Load() {
		time.Sleep(2 * time.Second)
	}
	if k.refuses.Load() {
		return nil, errors.New("no listing")
	}
	return []mapwatch.Program{{ID: 1 + k.version.Load(), Name: "balancer", Maps: *k.uses.Load()}}, nil
}

func (k *loaderKernel) load(m *fake.Map) {
	s := m.Shape()
	k.uses.Store(&[]mapwatch.ProgramMap{{ID: s.ID, Type: s.Type, Name: s.Name, KeyBytes: s.KeyBytes, ValueBytes: s.ValueBytes}})
}

// loadWithOuter loads a program that uses only the outer maps.
func (k *loaderKernel) loadWithOuter(t *testing.T) {
	t.Helper()
	programs, err := k.Kernel.Programs()
	if err != nil {
		t.Fatal(err)
	}
	outer := slices.DeleteFunc(programs[0].Maps, func(m mapwatch.ProgramMap) bool { return m.Type != "array_of_maps" })
	k.uses.Store(&outer)
}

func (k *loaderKernel) unload() { k.uses.Store(new([]mapwatch.ProgramMap)) }

// hostWithLostProgram starts a host, and ends its program.
func hostWithLostProgram(t *testing.T) (*nodetest.Host, *loaderKernel) {
	t.Helper()
	h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
	k := withLoader(h)
	k.load(h.Map)
	h.Up()
	nodetest.Pass(untilListed)
	wantProgram(t, h, true)
	k.unload()
	nodetest.Pass(untilListed)
	wantProgram(t, h, false)
	return h, k
}

// wantProgram checks all verdicts of a host that has no fault, except perhaps a lost program.
func wantProgram(t *testing.T, h *nodetest.Host, wantFit bool) {
	t.Helper()
	s, err := h.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if fit, reasons := finding.DemandFor(nil).MetBy(s); fit != wantFit || !s.InSync {
		t.Fatalf("fit: %t, because %q; in sync: %t", fit, reasons, s.InSync)
	}
	ofMap := "/fitz?map=" + s.Maps[0].Name
	for path, wantOK := range map[string]bool{
		"/readyz": true, "/healthz": true,
		"/fitz": wantFit, "/fitz?program=": wantFit, "/fitz?program=1": wantFit, "/fitz?program=0": true,
		ofMap: true, ofMap + "&program=1": wantFit, ofMap + "&program=0": true,
	} {
		if answer := get(h.Member, path); (answer.Code == http.StatusOK) != wantOK {
			t.Errorf("%s answers %d %s", path, answer.Code, answer.Body)
		}
	}
	evidence, gauge := "no program uses it any longer", 1
	if wantFit {
		evidence, gauge = "", 0
	}
	wantFinding(t, h.Member, status.CodeProgramGone, evidence)
	if want := fmt.Sprintf("mapgossip_map_program_gone{map=%q} %d", s.Maps[0].Name, gauge); !strings.Contains(get(h.Member, "/metrics").Body.String(), want) {
		t.Errorf("the metrics lack %s", want)
	}
}

func TestMapWithoutAnyProgramIsFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
		withLoader(h)
		for range 2 {
			h.Up()
			nodetest.Pass(untilListed)
			wantProgram(t, h, true)
			h.Down(false)
		}
	})
}

// TestLostProgramSurvivesRestarts: the agent ends as soon as it is fit, and the program dies while
// it is down. No later run says yes, although its listings are slow.
func TestLostProgramSurvivesRestarts(t *testing.T) {
	need.Long(t)
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
			k := withLoader(h)
			k.load(h.Map)
			h.Up()
			for get(h.Member, "/fitz").Code != http.StatusOK {
				nodetest.Pass(10 * time.Millisecond)
			}
			k.slow.Store(true)
			for range 2 {
				h.Down(kill)
				k.unload()
				h.Up()
				for range 300 {
					if get(h.Member, "/fitz").Code == http.StatusOK {
						t.Fatalf("kill: %t: the host is fit after a restart", kill)
					}
					nodetest.Pass(10 * time.Millisecond)
				}
				wantProgram(t, h, false)
			}
			k.slow.Store(false)
			nodetest.Pass(untilListed)
		})
	}
}

func TestLostProgramEnds(t *testing.T) {
	const sparePin = "/sys/fs/bpf/spare"
	replace := func(_ *testing.T, h *nodetest.Host, _ *loaderKernel) { h.Map = h.Kernel.AddMap(h.Map.Shape()) }
	for name, end := range map[string]func(*testing.T, *nodetest.Host, *loaderKernel){
		"with a new program":    func(_ *testing.T, h *nodetest.Host, k *loaderKernel) { k.load(h.Map) },
		"with a new kernel map": replace,
		"with a kernel map that is new after a restart": func(t *testing.T, h *nodetest.Host, k *loaderKernel) {
			h.Down(true)
			replace(t, h, k)
			h.Up()
		},
		"with a program that uses an outer map": func(t *testing.T, h *nodetest.Host, k *loaderKernel) {
			h.Kernel.SetInner("/sys/fs/bpf/outer", h.Map)
			k.loadWithOuter(t)
		},
		"with a reboot, although a map gets the same ID": func(t *testing.T, h *nodetest.Host, _ *loaderKernel) {
			h.Down(false)
			before := h.Map.Shape()
			h.Kernel = fake.NewKernel(nil)
			h.Map = h.Kernel.AddMap(before)
			if h.Map.Shape().ID != before.ID {
				t.Fatal("the new map has another ID")
			}
			withLoader(h)
			h.Up()
		},
		"with a reload without the item": func(t *testing.T, h *nodetest.Host, _ *loaderKernel) {
			h.Kernel.AddMap(mapwatch.Shape{Target: sparePin})
			h.Reconfigure(t, func(c *node.Config) { c.Maps = []node.MapConfig{{Name: "spare", Target: sparePin}} })
			nodetest.Pass(2 * time.Second)
			h.Down(true)
			h.Up() // The item is back.
		},
		"with a start without the item": func(_ *testing.T, h *nodetest.Host, _ *loaderKernel) {
			h.Kernel.AddMap(mapwatch.Shape{Target: sparePin})
			for _, maps := range [][]node.MapConfig{{{Name: "spare", Target: sparePin}}, h.Config.Maps} {
				h.Down(false)
				h.Config.Maps = maps
				h.Up()
				nodetest.Pass(time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, k := hostWithLostProgram(t)
				end(t, h, k)
				nodetest.Pass(untilListed)
				wantProgram(t, h, true)
			})
		})
	}
}

func TestLostProgramLasts(t *testing.T) {
	for name, happen := range map[string]func(*testing.T, *nodetest.Host, *loaderKernel){
		"while listings fail": func(_ *testing.T, _ *nodetest.Host, k *loaderKernel) { k.refuses.Store(true) },
		"with other options": func(t *testing.T, h *nodetest.Host, _ *loaderKernel) {
			h.Reconfigure(t, func(c *node.Config) { c.Maps = []node.MapConfig{{Name: "flows", Target: "name:flows"}} })
		},
		"if the pin is away during a start": func(_ *testing.T, h *nodetest.Host, _ *loaderKernel) {
			h.Down(false)
			h.Kernel.Move(nodetest.Pin, "/sys/fs/bpf/aside")
			h.Up()
			nodetest.Pass(untilListed)
			h.Kernel.Move("/sys/fs/bpf/aside", nodetest.Pin)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, k := hostWithLostProgram(t)
				happen(t, h, k)
				nodetest.Pass(untilListed)
				wantProgram(t, h, false)
			})
		})
	}
}

// TestReloadedProgramCountsSoon: a listing that falls into the reload of a program does not make the
// host unfit until the next regular listing.
func TestReloadedProgramCountsSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, k := hostWithLostProgram(t)
		for range 3 {
			k.load(h.Map)
			nodetest.Pass(1500 * time.Millisecond)
			wantProgram(t, h, true)
			k.unload()
			nodetest.Until(t, "the program is missed", func() bool { return get(h.Member, "/fitz").Code != http.StatusOK })
		}
	})
}

// TestShortLivedLoader: a loader pins a new map, loads its program, and dies within seconds.
func TestShortLivedLoader(t *testing.T) {
	for phase := range 5 {
		synctest.Test(t, func(t *testing.T) {
			h, k := hostWithLostProgram(t)
			nodetest.Pass(time.Duration(phase) * time.Second)
			h.Map = h.Kernel.AddMap(h.Map.Shape())
			nodetest.Pass(1500 * time.Millisecond)
			k.load(h.Map)
			nodetest.Pass(1500 * time.Millisecond)
			k.unload()
			nodetest.Pass(untilListed)
			wantProgram(t, h, false)
		})
	}
}

// TestLostProgramBecomesStale: the host is never fit while one finding replaces the other.
func TestLostProgramBecomesStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, k := hostWithLostProgram(t)
		namesake := h.Map.Shape()
		namesake.Target = "/sys/fs/bpf/new/flows"
		k.load(h.Kernel.AddMap(namesake))
		for range 100 {
			nodetest.Pass(untilListed / 100)
			if get(h.Member, "/fitz").Code == http.StatusOK {
				t.Fatal("the host is fit")
			}
		}
		nodetest.WantFit(t, h, "uses another kernel map")
		wantFinding(t, h.Member, status.CodeProgramGone, "")
	})
}

func TestInnerMapsLoseTheirProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := nodetest.New(t, 1, nodetest.LAN).AddBalancer(0, true).Host
		k := withLoader(h)
		k.loadWithOuter(t)
		h.Up()
		nodetest.Pass(untilListed)
		wantProgram(t, h, true)
		h.Down(true)
		k.unload()
		h.Up()
		nodetest.Pass(untilListed)
		wantProgram(t, h, false)
	})
}

func TestNoHandoverToLostProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, nil)
		p.B.Kernel.Unload(nodetest.Pin)
		nodetest.Pass(untilListed)
		if _, err := p.A.Handover(t.Context(), "n1"); err == nil || !strings.Contains(err.Error(), "no program uses it") {
			t.Errorf("the handover says %v", err)
		}
		nodetest.WantVerdicts(t, p.A, 0, "")
		p.B.GiveRole(t, node.RoleActive) // The last host must still be able to take over.
	})
}

func wantProbe(t *testing.T, m *nodetest.Member, path string, wantOK bool) {
	t.Helper()
	if answer := get(m, path); (answer.Code == http.StatusOK) != wantOK {
		t.Errorf("%s answers %d %s", path, answer.Code, answer.Body)
	}
}

func TestLossStopsRolloutsUntilARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _ := hostWithLostProgram(t)
		wantProbe(t, h.Member, "/readyz?rollout", false)
		h.Down(false)
		h.Up()
		nodetest.Pass(untilListed)
		wantProbe(t, h.Member, "/readyz?rollout", true)
		wantProgram(t, h, false)
	})
}

// TestReplacedProgramIsNotLost: the program has two maps, and its next version only the second one.
func TestReplacedProgramIsNotLost(t *testing.T) {
	for _, whileDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
			k := withLoader(h)
			second := h.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/second", KeyBytes: 4, ValueBytes: 4})
			h.Config.Maps = append(h.Config.Maps, node.MapConfig{Name: "second", Target: "/sys/fs/bpf/second"})
			k.uses.Store(&[]mapwatch.ProgramMap{{ID: h.Map.Shape().ID}, {ID: second.Shape().ID}})
			h.Up()
			nodetest.Pass(untilListed)
			if whileDown {
				h.Down(false)
			}
			k.version.Add(1)
			k.load(second)
			if whileDown {
				h.Up()
			}
			nodetest.Pass(untilListed)
			wantProgram(t, h, true)
			wantProbe(t, h.Member, "/readyz?rollout", true)
			wantFinding(t, h.Member, status.CodeProgramReplaced, "was replaced")
		})
	}
}
