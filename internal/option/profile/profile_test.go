package profile_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/profile"
)

// TestProfiles holds each profile against the struct that it describes, made from the places of
// its members: the fields must be possible there, and must be refused when a member has moved.
func TestProfiles(t *testing.T) {
	for _, name := range profile.Names() {
		p, err := profile.Find(name)
		if err != nil {
			t.Error(err)
			continue
		}
		if p.Program == "" || p.Source == "" || p.Versions == "" || p.Checked == "" || p.Notes == "" || len(p.Maps) == 0 {
			t.Errorf("%s does not say all that a profile must: %+v", name, p)
		}
		if !slices.Contains([]profile.Suggest{"", profile.Ask, profile.Mention, profile.Never}, p.Suggest) {
			t.Errorf("%s has suggest: %s", name, p.Suggest)
		}
		for _, m := range p.Maps {
			placed, err := m.PlacedFields()
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			fields, _ := schema.ParseFields(placed)
			if _, err := schema.CompileWithTables(fields, schema.Type{Bytes: m.KeyBytes}, schema.Type{Bytes: max(m.ValueBytes, 8)}, tablesOf(m, 0)); err != nil {
				t.Errorf("%s: map %s: %v", name, m.Name, err)
			}
			if m.FitsTables(tablesOf(m, 0)) != nil || len(m.Tables) > 0 && m.FitsTables(tablesOf(m, 4)) == nil {
				t.Errorf("%s: map %s does not tell its tables from larger ones", name, m.Name)
			}
			if len(m.Fields) == 0 {
				continue
			}
			keyBytes, valueBytes := max(m.KeyBytes, 4), max(m.ValueBytes, 8)
			value := structOf(t, m, valueBytes, 0)
			if err := m.Fits(schema.Type{Bytes: keyBytes}, value); err != nil {
				t.Errorf("%s: map %s does not fit the struct that it describes: %v\n%s", name, m.Name, err, placed)
			}
			if err := m.Fits(schema.Type{Bytes: keyBytes}, schema.Type{Bytes: valueBytes}); err != nil {
				t.Errorf("%s: map %s does not fit without types: %v", name, m.Name, err)
			}
			if err := m.Fits(schema.Type{Bytes: keyBytes}, structOf(t, m, valueBytes+8, 8)); err == nil && len(m.Members) > 0 {
				t.Errorf("%s: map %s fits a struct whose members have moved by 8 bytes", name, m.Name)
			}
			if m.ValueBytes != 0 {
				if err := m.Fits(schema.Type{Bytes: keyBytes}, schema.Type{Bytes: valueBytes + 8}); err == nil || !strings.Contains(err.Error(), "mapgossip suggest") {
					t.Errorf("%s: map %s with longer values: %v, want the way out", name, m.Name, err)
				}
			}
		}
	}
}

// structOf returns a struct that has the members of m, moved by some bytes.
func structOf(t *testing.T, m profile.Map, size, moved int) schema.Type {
	if _, whole := m.Members["value"]; whole { // it is a number
		return schema.Type{Bytes: size, Layout: layout.Layout{Kind: layout.Int, Bytes: size}}
	}
	root := layout.Layout{Kind: layout.Struct, Type: "struct of " + m.Name, Bytes: size}
	for name, place := range m.Members {
		var from, to int
		if _, err := fmt.Sscanf(place, "value[%d:%d]", &from, &to); err != nil || to > size || from%(to-from) != 0 {
			t.Errorf("map %s: %s is at %s of %d bytes: not where a compiler puts it (%v)", m.Name, name, place, size, err)
			continue
		}
		add(&root, strings.Split(strings.TrimPrefix(name, "value."), "."), from+moved, to-from)
	}
	return schema.Type{Bytes: size, Layout: root}
}

// add adds a member, and the structs around it, which are as large as all of l.
func add(l *layout.Layout, path []string, at, size int) {
	i := slices.IndexFunc(l.Fields, func(f layout.Field) bool { return f.Name == path[0] })
	if len(path) == 1 {
		l.Fields = append(l.Fields, layout.Field{Name: path[0], Offset: 8 * at, Layout: layout.Layout{Kind: layout.Int, Bytes: size}})
		return
	}
	if i < 0 {
		i = len(l.Fields)
		l.Fields = append(l.Fields, layout.Field{Name: path[0], Layout: layout.Layout{Kind: layout.Struct, Bytes: l.Bytes}})
	}
	add(&l.Fields[i].Layout, path[1:], at, size)
}

func TestFind(t *testing.T) {
	if _, err := profile.Find("eupff"); err == nil || !strings.Contains(err.Error(), "eupf") {
		t.Errorf("%v, want the names that there are", err)
	}
	if _, err := profile.Find("../profile/eupf"); err == nil {
		t.Error("a path is the name of a profile")
	}
	p, err := profile.Find("eupf")
	if err != nil {
		t.Fatal(err)
	}
	if m, err := p.Map("pdr_map_teid_ip4"); err != nil || m.Name != "pdr_map_*" {
		t.Errorf("a pattern found %+v, %v", m, err)
	}
	if _, err := p.Map("flows"); err == nil || !strings.Contains(err.Error(), "name: qer_map") {
		t.Errorf("%v, want the way out", err)
	}
}

// tablesOf returns the types of the tables of m, with keys that have grown by some bytes.
func tablesOf(m profile.Map, grown int) schema.TableTypes {
	return func(name string) (key, value schema.Type, err error) {
		for _, t := range m.Tables {
			if t.Name == name {
				return schema.Type{Bytes: t.KeyBytes + grown}, schema.Type{Bytes: cmp.Or(t.ValueBytes, 8)}, nil
			}
		}
		return key, value, fmt.Errorf("tables lacks %s", name)
	}
}

// TestKatranStays: members and state directories of releases have these fields.
func TestKatranStays(t *testing.T) {
	p, err := profile.Find("katran")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range p.Maps {
		m, _ = m.In("/sys/fs/bpf")
		if placed, err := m.PlacedFields(); placed != "value[8:16]: time\n" {
			t.Errorf("map %s has the fields %q, %v", m.Name, placed, err)
		}
	}
}

func TestIsLocal(t *testing.T) {
	p, err := profile.Find("cilium-dsr")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"cilium_lxc": true, "cilium_snat_v6_": true, "flows": false, "cilium_ct_any4_global": false, "cilium_ct_any4_": false,
		"cilium_lb4_backends_v3": false, "cilium_snat_v4_external": false} {
		if p.IsLocal(name) != want {
			t.Errorf("%s is local: want %t", name, want)
		}
	}
}
