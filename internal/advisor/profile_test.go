package advisor

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func suggestAll(t *testing.T, kernel mapwatch.Kernel) []Proposal {
	t.Helper()
	all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/bpf/"}, "", time.Second)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// addFilled adds a map that programs insert into, so that Suggest shares it unless a profile objects.
func addFilled(kernel *fake.Kernel, name string, keyBytes, valueBytes int) *fake.Map {
	m := kernel.AddMap(mapwatch.Shape{Target: "/bpf/" + name, KeyBytes: keyBytes, ValueBytes: valueBytes})
	m.SetUses(code.Use{Member: code.Member{Key: true, Bytes: keyBytes}, Does: code.Inserts}, code.Use{Member: code.Member{Bytes: 4}, Does: code.Reads})
	return m
}

// TestProposeProfiles checks which profile each map gets. A result is NAME=PROFILE, with a leading #
// if the user must confirm it.
func TestProposeProfiles(t *testing.T) {
	for want, sizes := range map[string]map[string][2]int{
		"fallback_cache=katran-v2 #other=": {"fallback_cache": {40, 16}, "reals": {4, 20}, "fallback_glru": {40, 16}, "other": {8, 8}},
		"#fallback_cache=":                 {"fallback_cache": {40, 16}},    // The profile's table is missing.
		"#cilium_ct4_global=":              {"cilium_ct4_global": {14, 64}}, // The sizes are those of another version.
		"ct_map=":                          {"ct_map": {16, 16}},            // The map belongs to another program.
		"v6_state_map=":                    {"v6_state_map": {16, 16}},
		"#cilium_ct4_global=cilium-dsr #cilium_ct4_global=cilium-egress": {"cilium_ct4_global": {14, 56}, "cilium_lb4_backends_v3": {4, 12},
			"cilium_lb4_services_v2": {12, 12}, "cilium_nodeport_neigh4": {4, 8}},
	} {
		synctest.Test(t, func(t *testing.T) {
			kernel := fake.NewKernel(nil)
			for name, size := range sizes {
				addFilled(kernel, name, size[0], size[1])
			}
			var got []string
			for _, p := range suggestAll(t, kernel) {
				if p.Shared {
					got = append(got, p.Name+"="+p.Profile)
				} else if p.Unconfirmed {
					got = append(got, "#"+p.Name+"="+p.Profile)
				}
			}
			if strings.Join(got, " ") != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

// TestProposeNumberFields checks that a row number gets a field of the kind number only if the
// samples show that the content identifies each row.
func TestProposeNumberFields(t *testing.T) {
	numbers := func(names ...string) layout.Layout {
		l := layout.Layout{Kind: layout.Struct, Bytes: 4 * len(names)}
		for i, name := range names {
			l.Fields = append(l.Fields, layout.Field{Name: name, Offset: 32 * i, Layout: layout.Layout{Kind: layout.Int, Bytes: 4}})
		}
		return l
	}
	for name, test := range map[string]struct {
		member                 string
		first, addresses, rows uint32
		field, question        bool
	}{
		"servers":            {"addr", 1, 8, 8, true, false},
		"no address":         {"rate", 1, 8, 8, false, true},
		"equal rows":         {"addr", 1, 4, 8, false, true},
		"a missing row":      {"addr", 1, 8, 7, false, true},
		"row 0":              {"addr", 0, 8, 8, false, true},
		"keys are addresses": {"addr", 0x0a000001, 8, 8, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			kernel := fake.NewKernel(nil)
			flows, servers := addFilled(kernel, "flows", 4, 8), kernel.AddMap(mapwatch.Shape{Target: "/bpf/servers", KeyBytes: 4})
			flows.SetLayouts(numbers("client"), numbers("server", "flags"))
			servers.SetLayouts(numbers("id"), numbers(test.member, "health"))
			servers.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.Sends},
				code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: flows.Shape().ID, Bytes: 4}})
			write := func(m *fake.Map, key, value uint32) {
				if err := m.Write(binary.NativeEndian.AppendUint32(nil, key), append(binary.NativeEndian.AppendUint32(nil, value), 0, 0, 0, 0), 0); err != nil {
					t.Fatal(err)
				}
			}
			for i := range uint32(8) {
				if write(flows, 1000+i, test.first+i); i < test.rows {
					write(servers, test.first+i, 0x0b000001+i%test.addresses)
				}
			}
			const line = "value.server: number in /bpf/servers by "
			if p := suggestAll(t, kernel)[0]; (p.Fields == line+"value.addr") != test.field || strings.Contains(fmt.Sprint(p.Questions), line) != test.question {
				t.Errorf("%s: fields %q, questions %q", name, p.Fields, p.Questions)
			}
		})
	}
}
