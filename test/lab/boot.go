package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// Preempt says how a guest's kernel may preempt itself (preempt= on its command
// line).
//
// Not every kernel offers a choice. Debian's cloud kernels for amd64 have
// these, and those for arm64 none:
//
//	5.10   no choice: voluntary (built without PREEMPT_DYNAMIC)
//	6.1    none, voluntary, full; default voluntary
//	6.12   none, voluntary, full; default voluntary
//	6.18   none, voluntary, full, lazy; default lazy
//	7.x    full, lazy; default lazy
//
// Under lockdown, a kernel does not show its preemption. So a host can have
// Preempt or Lockdown, but not both.
type Preempt string

const (
	PreemptOwn       Preempt = "" // the kernel's default
	PreemptNone      Preempt = "none"
	PreemptVoluntary Preempt = "voluntary"
	PreemptFull      Preempt = "full"
	PreemptLazy      Preempt = "lazy"
)

func (p Preempt) valid() bool {
	return slices.Contains([]Preempt{PreemptOwn, PreemptNone, PreemptVoluntary, PreemptFull, PreemptLazy}, p)
}

// Lockdown says what a guest's kernel denies even root (lockdown= on its
// command line, see kernel_lockdown(7)).
type Lockdown string

const (
	LockdownNone            Lockdown = ""
	LockdownIntegrity       Lockdown = "integrity"
	LockdownConfidentiality Lockdown = "confidentiality" // also forbids bpf_probe_read_kernel
)

func (l Lockdown) valid() bool {
	return slices.Contains([]Lockdown{LockdownNone, LockdownIntegrity, LockdownConfidentiality}, l)
}

var (
	// ErrPreempt: the kernel does not have this kind of preemption, or offers
	// no choice. The text lists what it has.
	ErrPreempt = errors.New("preemption cannot be chosen")

	// ErrLockdown: the kernel has no lockdown.
	ErrLockdown = errors.New("no such lockdown")
)

// bootLine returns words for the kernel's command line.
func (c HostConfig) bootLine() (words []string) {
	if c.Preempt != PreemptOwn {
		words = append(words, "preempt="+string(c.Preempt))
	}
	if c.Lockdown != LockdownNone {
		words = append(words, "lockdown="+string(c.Lockdown))
	}
	if c.timersNeedDebugSlabs() {
		words = append(words, "slub_debug=F,kmalloc-*")
	}
	return words
}

// timersNeedDebugSlabs reports whether bpf_timer_init would always fail with ENOMEM in this guest.
// Guests for amd64 have no cx16, and without it Linux 6.18 and later allocate a bpf_timer only from
// slabs with debugging (kmalloc_nolock in mm/slub.c). Other guests must not get that debugging: it
// makes everything slower, and they hung with it.
func (c HostConfig) timersNeedDebugSlabs() bool {
	var major, minor int
	_, err := fmt.Sscanf(c.Kernel, "%d.%d", &major, &minor) // fails for kernels.Newest
	return c.Arch == "amd64" && (err != nil || slices.Compare([]int{major, minor}, []int{6, 18}) >= 0)
}

// checkBoot checks that the kernel did what its command line says, because
// kernels ignore words that they do not know.
func (h *Host) checkBoot(ctx context.Context, c HostConfig) error {
	if c.Preempt != PreemptOwn {
		// Linux 5.13, with PREEMPT_DYNAMIC.
		if err := h.checkChosen(ctx, "/sys/kernel/debug/sched/preempt", "("+string(c.Preempt)+")", ErrPreempt); err != nil {
			return err
		}
	}
	if c.Lockdown != LockdownNone {
		return h.checkChosen(ctx, "/sys/kernel/security/lockdown", "["+string(c.Lockdown)+"]", ErrLockdown)
	}
	return nil
}

// checkChosen returns sentinel unless the file lists word.
func (h *Host) checkChosen(ctx context.Context, path, word string, sentinel error) error {
	b, err := h.ReadFile(ctx, path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("host %s: kernel %s: want %s: %w: it has no %s", h.name, h.kernel, word, sentinel, path)
	case err != nil:
		return fmt.Errorf("host %s: check for %s: %w", h.name, word, err)
	}
	if words := strings.Fields(string(b)); !slices.Contains(words, word) {
		return fmt.Errorf("host %s: kernel %s: want %s: %w: it has %s", h.name, h.kernel, word, sentinel, strings.Join(words, " "))
	}
	return nil
}
