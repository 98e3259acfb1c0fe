//go:build linux

package capture

import (
	"strings"
	"testing"

	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
	"github.com/mapgossip/mapgossip/test/need"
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
		{"6.1 with two types of the lock's name", []string{ksymProgActive, lock, lock}, []string{wait, release}, lockHeldForChildren},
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
		always = "runs in the host's PID namespace"
		asPID1 = "is PID 1 of a container that is not nested, or " + always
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

// A read that fails must not pass for depth 0, which is safe.
func TestPIDNamespaceDepthReportsFailedRead(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, 5, 10)
	kernel, err := kernelTypes(sys.BTFCache())
	if err != nil {
		need.Skip(t, "needs the kernel's BTF")
	}
	if _, err := pidNamespaceDepth(kernel); err != nil {
		t.Fatalf("with the kernel's own types: %v", err)
	}
	// A task begins with its flags, which are no address.
	word := &btf.Int{Name: "long", Size: 8}
	wrong := kernelOf(t,
		&btf.Struct{Name: "task_struct", Size: 8, Members: []btf.Member{{Name: "thread_pid", Type: word}}},
		&btf.Struct{Name: "pid", Size: 8, Members: []btf.Member{{Name: "level", Type: word}}})
	depth, err := pidNamespaceDepth(wrong)
	if err == nil || !strings.Contains(err.Error(), "refused to read") {
		t.Errorf("with wrong types: depth %d, error %v", depth, err)
	}
}
