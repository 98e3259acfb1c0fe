//go:build guest

package capture

import (
	"fmt"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// The guest tests open and write maps through mapwatch, which imports this package. So they are in
// package capture_test, and this file exports the internals that they need.

const (
	CaptureMapRing              = captureMapRing
	CaptureProgHashUpdateFentry = captureProgHashUpdateFentry
	CaptureVarOwnStartNs        = captureVarOwnStartNs
	CaptureVarOwnTid            = captureVarOwnTid
	FileLinkPrefix              = fileLinkPrefix
	FileLinkSince               = fileLinkSince
	IdleWait                    = idleWait
	KallsymsCopy                = kallsymsCopy
	OwnSlot                     = ownSlot
	PlaceCount                  = placeCount
	SetPrefix                   = setPrefix
	SetUnfinished               = setUnfinished
	SoftirqContext              = softirqContext
)

var (
	FileLinkDirs      = fileLinkDirs
	FindKsyms         = findKsyms
	HasMember         = hasMember
	HasRecursionGuard = hasRecursionGuard
	KernelTypes       = kernelTypes
	KernelWith        = kernelWith
	LinkFile          = linkFile
	MapFile           = mapFile
	SelfTestMap       = selfTestMap
)

func (w *Watch) Self() *Watch                     { return w }
func (w *Watch) Collection() *ebpf.Collection     { return w.capture.collection }
func (w *Watch) Links() map[string]link.Link      { return w.capture.links }
func (w *Watch) WatchID(id, slot uint32) error    { return w.capture.watch(id, slot) }
func (w *Watch) SetReaderIdle(idle bool) error    { return w.capture.setReaderIdle(idle) }
func (w *Watch) OpenInFlight() (*inFlight, error) { return openInFlight(w.capture, btf.NewCache()) }

func (f *inFlight) Begin()              { f.begin() }
func (f *inFlight) Done() (bool, error) { return f.done() }
func (f *inFlight) Close()              { f.close() }

// DetachCatchers detaches the catchers.
func (w *Watch) DetachCatchers(t testing.TB) {
	t.Helper()
	c := w.capture
	for _, h := range hooks() {
		l := c.links[h.catcher(c.mode)]
		if l == nil {
			continue
		}
		if held, ok := l.(fileLink); ok { // closing a descriptor waits until it is detached
			var err error
			l, err = link.LoadPinnedLink(fmt.Sprintf("/proc/self/fd/%d", held.file.Fd()), nil)
			must(t, err)
			must(t, held.Close())
		}
		must(t, l.Close())
		delete(c.links, h.catcher(c.mode))
	}
}

// CheckCaughtCalls is the part of TestCaughtCallHidesNoMiss that steps a ringLoop.
func (w *Watch) CheckCaughtCalls(t *testing.T) {
	w.plan.cache = btf.NewCache() // A running Watch has released the types that a ringLoop needs at its start.
	var caught hookMisses
	for catches := range missTries + 1 {
		l := newRingLoop(w, w.shapes, &gracePeriods{running: true}, bpfmap.Options{})
		l.closeInFlight()
		l.readSinceFence = true
		l.startFence()
		turns := 0
		for ; !l.fence.done; turns++ {
			if turns < catches {
				caught[hooksOf(bpfmap.TypeHash)[0].number]++
				must(t, w.capture.collection.Variables[captureVarCaughtRuns].Set(caught))
			}
			l.writesFinished(l.fence.began)
		}
		if rescan := !l.batch.empty(); turns != min(catches+1, missTries) || rescan != (catches == missTries) {
			t.Errorf("a catcher ran in %d turns: the fence ended after %d, rescan %v", catches, turns, rescan)
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
