//go:build linux

package capture

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/internal/sys/parsecache"
	"github.com/mapgossip/mapgossip/test/need"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

func TestLimitsFor(t *testing.T) {
	const rest = recordHeadBytes + commBytes
	for _, test := range []struct {
		name      string
		ringBytes int
		shapes    []bpfmap.Shape
		want      captureLimits
	}{
		{"one small map", 8 << 20, []bpfmap.Shape{{KeyBytes: 13, ValueBytes: 77}}, captureLimits{13, 77, 152}},
		{"largest key and value of different maps", 8 << 20, []bpfmap.Shape{{KeyBytes: 512, ValueBytes: 8}, {KeyBytes: 4, ValueBytes: 1000}},
			captureLimits{512, 1000, 1568}},
		{"value that fits exactly", 8 << 20, []bpfmap.Shape{{KeyBytes: 8, ValueBytes: 32<<10 - rest - 8}}, captureLimits{8, 32<<10 - rest - 8, 32 << 10}},
		{"value too long by one is left out", 8 << 20, []bpfmap.Shape{{KeyBytes: 8, ValueBytes: 32<<10 - rest - 7}, {KeyBytes: 4, ValueBytes: 16}},
			captureLimits{8, 16, 80}},
		{"key too long is left out", 8 << 20, []bpfmap.Shape{{KeyBytes: 20 << 10, ValueBytes: 8}, {KeyBytes: 4, ValueBytes: 16}}, captureLimits{4, 16, 80}},
		{"no record above half of the ring", 4096, []bpfmap.Shape{{KeyBytes: 8, ValueBytes: 2048 - rest - 7}, {KeyBytes: 8, ValueBytes: 2048 - rest - 8}},
			captureLimits{8, 2048 - rest - 8, 2048}},
	} {
		if got := limitsFor(test.shapes, test.ringBytes); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestWholeShape(t *testing.T) {
	small, longKey, longValue := bpfmap.Shape{KeyBytes: 4, ValueBytes: 4}, bpfmap.Shape{KeyBytes: 40, ValueBytes: 8}, bpfmap.Shape{KeyBytes: 4, ValueBytes: 64}
	huge := bpfmap.Shape{KeyBytes: 4, ValueBytes: scratchLimitBytes}
	for _, test := range []struct {
		name    string
		watched []bpfmap.Shape
		want    bpfmap.Shape
	}{
		{"no map", nil, selfTestShape()},
		{"smaller than the self-test's", []bpfmap.Shape{small}, small},
		{"the largest", []bpfmap.Shape{longKey, longValue, small}, longValue},
		{"the largest that fits a record", []bpfmap.Shape{huge, small}, small},
		{"none fits", []bpfmap.Shape{huge}, selfTestShape()},
	} {
		shapes := append(test.watched, selfTestShape())
		if got := wholeShape(shapes, limitsFor(shapes, 1<<20)); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

// stuckLink is a link that the kernel does not detach.
type stuckLink struct {
	link.Link
	until chan struct{}
}

func (l stuckLink) Close() error {
	<-l.until
	return nil
}

func TestCloseLeavesSlowDetachToTheKernel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := stuckLink{until: make(chan struct{})}
		defer close(stuck.until)
		c := &capture{collection: &ebpf.Collection{}, links: map[string]link.Link{"hash_update_fexit": stuck}}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestLoadReadsNoModuleTypes checks that loading the hooks leaves the types of kernel modules
// unread, because a host may have hundreds of modules. The only module of this test has damaged
// types, so reading them fails the load.
func TestLoadReadsNoModuleTypes(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	h := &Host{KernelBTF: btf.NewCache()}
	plan, err := h.planCapture(bpfmap.ModeFexit, nil, 1<<20, false)
	if errors.Is(err, bpfmap.ErrUnsupported) {
		need.Skip(t, err.Error())
	} else if err != nil {
		t.Fatal(err)
	}
	const module = "damaged_module"
	modules := t.TempDir()
	if err := os.WriteFile(filepath.Join(modules, module), []byte("no types"), 0o600); err != nil {
		t.Fatal(err)
	}
	runtime.LockOSThread() // The thread stays locked, so that its mounts end with the test.
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(modules, filepath.Dir(btfPath), "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	// A host that refuses trampolines fails the load, too, but only after the loader has read the
	// types.
	if c, err := plan.load(); err == nil {
		c.Close()
	} else if strings.Contains(err.Error(), module) {
		t.Error(err)
	}
}

// TestPlansShareOneParse checks that a second mode or Watch finds the types and the object parsed, and
// unchanged by the first load.
func TestPlansShareOneParse(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	defer parsecache.Hold()()
	plan := func(pinnable bool) *capturePlan {
		p, err := new(Host).planCapture(bpfmap.ModeFexit, nil, 1<<20, pinnable)
		if errors.Is(err, bpfmap.ErrUnsupported) {
			need.Skip(t, err.Error())
		} else if err != nil {
			t.Fatal(err)
		}
		return p
	}
	first := plan(true)
	if c, err := first.load(); err == nil { // A refused load rewrites its programs, too.
		c.Close()
	}
	runtime.GC()
	second := plan(false)
	if second.kernel != first.kernel {
		t.Error("the kernel's types were parsed again")
	}
	if second.spec.Maps[ledgerMap] != nil {
		t.Error("the second plan has the ledger of the first")
	}
	fresh, err := loadCapture()
	if err != nil {
		t.Fatal(err)
	}
	same := func(a, b asm.Instruction) bool {
		return a.Src == b.Src && a.Constant == b.Constant && a.Reference() == b.Reference()
	}
	for name, want := range fresh.Programs {
		got := second.spec.Programs[name]
		if got != first.spec.Programs[name] {
			t.Fatalf("program %s was parsed or copied again", name)
		}
		if !slices.EqualFunc(got.Instructions, want.Instructions, same) {
			t.Errorf("a load has changed the shared program %s", name)
		}
	}
}
