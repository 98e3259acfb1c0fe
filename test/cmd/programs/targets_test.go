package main

import (
	"maps"
	"slices"
	"testing"
)

func natInventory() inventory {
	return inventory{Maps: []loadedMap{{"flows", "flows", 7}, {"ports", "ports", 8}, {"sessions_of_ipv4", "sessions_of_ipv", 9}, {"sessions_of_ipv6", "sessions_of_ipv", 10}}}
}

func TestOnlyAmbiguousNamesNeedPins(t *testing.T) {
	s := setupOf(`# bpftool map pin id 7 /sys/fs/bpf/flows
# bpftool map pin id 9 /sys/fs/bpf/sessions_of_ipv
maps:
  - target: /sys/fs/bpf/flows/*
  - target: /sys/fs/bpf/flows_2
  - target: /sys/fs/bpf/sessions_of_ipv
`, natInventory())
	c, err := parse(s.config)
	if err != nil {
		t.Fatal(err)
	}
	var targets []string
	for _, m := range c.Maps {
		targets = append(targets, m.Target)
	}
	if !slices.Equal(targets, []string{"name:flows/*", "/sys/fs/bpf/flows_2", "/sys/fs/bpf/sessions_of_ipv"}) ||
		!maps.Equal(s.pins, map[string]string{"sessions_of_ipv4": "/sys/fs/bpf/sessions_of_ipv"}) {
		t.Errorf("pins %v for:\n%s", s.pins, s.config)
	}
}

func TestIDsReplaceUniqueNamesOutsideLocal(t *testing.T) {
	text, err := withIDs(`operator: [root]
maps:
  - {target: "name:flows", free: "name:ports=key.port"}
  - {target: "name:sessions_of_ipv", name: sessions}
local: ["name:ports"]
`, natInventory())
	if err != nil {
		t.Fatal(err)
	}
	c, err := parse(text)
	if err != nil || c.find("flows").Target != "id:7" || c.find("flows").Options["free"].Value != "id:8=key.port" ||
		c.find("sessions").Target != "name:sessions_of_ipv" || !slices.Equal(c.Local, []string{"name:ports"}) || len(c.Other) != 1 {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestSysAdminOnlyForTargetsThatNeedIt(t *testing.T) {
	const unit, dropIn = "-all,+bpf,+perfmon", "-all,+bpf,+perfmon,+sys_admin"
	for text, want := range map[string]string{
		"maps: [{target: /p/flows, name: flows}] # name:flows": unit,
		`{maps: [{target: /p/flows}], local: ["name:.bss"]}`:   unit,
		"maps: [{target: /p/*}]":                               unit,
		"maps: [{target: /p/outer/*}]":                         dropIn,
		`maps: [{target: "name:flows"}]`:                       dropIn,
		`maps: [{target: "id:7"}]`:                             dropIn,
		`maps: [{target: /p/flows, free: "name:ports=key"}]`:   dropIn,
	} {
		if got, err := capabilities(text, "/p"); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", text, got, err, want)
		}
	}
}
