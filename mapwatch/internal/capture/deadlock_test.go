//go:build linux

package capture

import (
	"strings"
	"testing"
)

func TestFindExitLock(t *testing.T) {
	const lock, wait, release = "tasks_rcu_exit_srcu_srcu_data", "synchronize_rcu_tasks", "exit_tasks_rcu_stop"
	for _, test := range []struct {
		name                 string
		variables, functions []string
		want                 exitLock
	}{
		{"6.12", []string{ksymProgActive}, []string{wait}, lockAbsent},
		{"6.9", []string{ksymProgActive}, []string{wait, release}, lockAbsent},
		{"6.1 with the fix for PID 1", []string{ksymProgActive, lock}, []string{wait, release}, lockHeldForChildren},
		{"6.1 as released", []string{ksymProgActive, lock}, []string{wait}, lockHeldForAll},
		{"5.10 without CONFIG_TASKS_RCU", nil, []string{release}, lockAbsent},
		{"5.10 with CONFIG_TASKS_RCU", nil, []string{wait, release}, lockHeldForChildren},
	} {
		got := findExitLock(kernelWith(t, test.variables, test.functions))
		if got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}

func TestDeadlockRisk(t *testing.T) {
	const (
		always = "runs in the host's PID namespace or has --capture-pins"
		asPID1 = "is PID 1 of a container that is not nested, " + always
	)
	for _, test := range []struct {
		name     string
		facts    exitFacts
		remedies string // remedies is empty if hooks are safe.
	}{
		{"no lock", exitFacts{lock: lockAbsent, depth: 2}, ""},
		{"no container", exitFacts{lock: lockHeldForAll}, ""},
		{"PID 1", exitFacts{lock: lockHeldForChildren, depth: 1, isPID1: true}, ""},
		{"PID 1 without the kernel's fix", exitFacts{lock: lockHeldForAll, depth: 1, isPID1: true}, always},
		{"child", exitFacts{lock: lockHeldForChildren, depth: 1}, asPID1},
		{"nested PID 1", exitFacts{lock: lockHeldForChildren, depth: 2, isPID1: true}, asPID1},
		{"pins", exitFacts{lock: lockHeldForAll, depth: 2, pinned: true}, ""},
		{"a worker detaches", exitFacts{lock: lockHeldForChildren, depth: 2, hasFileLinks: true, writesFileLink: true}, ""},
		{"read-only pins", exitFacts{lock: lockHeldForChildren, depth: 1, hasFileLinks: true}, "may write to /sys/fs/bpf, " + asPID1},
		{"no worker", exitFacts{lock: lockHeldForChildren, depth: 1, writesFileLink: true}, asPID1},
	} {
		var remedies string
		err := test.facts.risk()
		if err != nil {
			remedies = strings.TrimPrefix(err.Error(), "hooks can deadlock this kernel when the container ends, unless the agent ")
		}
		if remedies != test.remedies {
			t.Errorf("%s: got %q, want %q", test.name, remedies, test.remedies)
		}
	}
}
