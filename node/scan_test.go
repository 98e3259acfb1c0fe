package node_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestScanReport checks that a requested scan finds the changes that no hook reported, waits until they are settled, and reports
// the result.
func TestScanReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		nodetest.Pass(5 * time.Second)
		for i := range 1000 {
			a.Write(t, i, i)
		}
		nodetest.Pass(time.Second)
		report, err := a.Scan(t.Context(), "flows")
		if err != nil || report.Map != "flows" || report.Elements != 1000 || report.Differed != 0 || report.Stamped != 0 || report.Written != 0 || report.DurationMS < 0 {
			t.Errorf("%+v: %v", report, err)
		}
		for i := range 300 {
			if err := a.Map.Poke(nodetest.Number(i), nodetest.Number(-i-1)); err != nil {
				t.Fatal(err)
			}
		}
		a.Map.Lose(50, fake.Silent)
		for i := range 50 {
			if err := a.Map.Remove(nodetest.Number(500+i), 0); err != nil {
				t.Fatal(err)
			}
		}
		report, err = a.Scan(t.Context(), "flows")
		if err != nil || report.Elements != 950 || report.Differed != 350 || report.Stamped != 350 || report.Written != 0 {
			t.Errorf("%+v: %v", report, err)
		}
		if report.DurationMS > 1000 {
			t.Errorf("it took %f ms", report.DurationMS)
		}
		if s := a.MapStatus(t); s.Unsettled != 0 || s.Entries != 950 || s.Counters.ScanFound != 350 || s.Counters.Scans < 2 {
			t.Errorf("%+v", s)
		}
	})
}

// TestScanReportWritten checks that the report counts the elements that the agent overwrote, but not the writes that the kernel
// refused.
func TestScanReportWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Maps[0].Direction = node.DirectionReceive
		b := r.Start(c, kernel, m)
		for i := range 100 {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)
		for i := range 60 {
			if err := b.Map.Poke(nodetest.Number(i), nodetest.Number(-i-1)); err != nil {
				t.Fatal(err)
			}
		}
		b.Map.FailApply(20, mapwatch.ErrBusy)
		report, err := b.Scan(t.Context(), "flows")
		if err != nil || report.Differed != 60 || report.Stamped != 0 || report.Written != 40 {
			t.Errorf("%+v: %v", report, err)
		}
		r.Converge(t, 10*time.Second)
	})
}

// TestScanWaits checks that a requested scan starts after the running one. Waiting callers share the next scan, which is not
// throttled, and a caller that gives up does not cancel it.
func TestScanWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, k := addMoody(r, false)
		for i := range 640 { // ten chunks
			a.Write(t, i, i)
		}
		nodetest.Pass(5 * time.Second)
		k.reading.Store(int64(100 * time.Millisecond))
		for scanning := false; !scanning; nodetest.Pass(10 * time.Millisecond) {
			if err := a.Call(t.Context(), func() { scanning = a.Scanning("flows") }); err != nil {
				t.Fatal(err)
			}
		}
		before := a.MapStatus(t).Counters.Scans
		if err := a.Map.Poke(nodetest.Number(0), nodetest.Number(9999)); err != nil { // the present scan may have passed it
			t.Fatal(err)
		}
		type answer struct {
			report node.ScanReport
			err    error
		}
		answers := make(chan answer, 3)
		impatient, leave := context.WithCancel(t.Context())
		for i := range 3 {
			ctx := t.Context()
			if i == 0 {
				ctx = impatient
			}
			go func() {
				report, err := a.Scan(ctx, "flows")
				answers <- answer{report, err}
			}()
			synctest.Wait()
		}
		leave()
		if first := <-answers; !errors.Is(first.err, context.Canceled) {
			t.Errorf("%+v", first)
		}
		began := time.Now()
		for range 2 {
			got := <-answers
			if got.err != nil || got.report.Elements != 640 || got.report.Differed > 1 {
				t.Errorf("%+v", got)
			}
		}
		// The running scan pauses for three quarters of its time, and takes 4 s. The requested scan takes 1 s.
		if took := time.Since(began); took > 5500*time.Millisecond {
			t.Errorf("it took %v", took)
		}
		if scans := a.MapStatus(t).Counters.Scans - before; scans != 2 {
			t.Errorf("%d scans", scans)
		}
		if e := a.EntryAt(t, nodetest.Number(0)); e.Value != hexOf(9999) {
			t.Errorf("%+v", e)
		}
	})
}

// TestScanOfOverwrittenKey checks that a key that changes between any two lookups does not block the report.
func TestScanOfOverwrittenKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		for i := range 10 {
			a.Write(t, i, i)
		}
		nodetest.Pass(5 * time.Second)
		if err := a.Map.Poke(nodetest.Number(5), nodetest.Number(55)); err != nil {
			t.Fatal(err)
		}
		if err := a.Map.Poke(nodetest.Number(6), nodetest.Number(66)); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		quiet := make(chan struct{})
		go func() {
			defer close(quiet)
			for i := 0; ctx.Err() == nil; i++ {
				a.Map.Write(nodetest.Number(5), nodetest.Number(i), 0) // each record postpones the lookup
				time.Sleep(500 * time.Microsecond)                     // synctest's clock
			}
		}()
		report, err := a.Scan(t.Context(), "flows")
		if err != nil || report.Elements != 10 || report.Stamped == 0 || report.DurationMS > 10_000 {
			t.Errorf("%+v: %v", report, err)
		}
		stop()
		<-quiet
	})
}

// TestScanFails checks that Scan returns the reason why it cannot run.
func TestScanFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, k := addMoody(r, true)
		for i := range 200 {
			a.Write(t, i, i)
		}
		nodetest.Pass(5 * time.Second)
		for _, name := range []string{"flow", "late"} {
			if _, err := a.Scan(t.Context(), name); !errors.Is(err, node.ErrUnknownMap) {
				t.Errorf("map %s: %v", name, err)
			}
		}
		k.reading.Store(int64(3 * time.Second))
		failed := make(chan error, 1)
		go func() {
			_, err := a.Scan(t.Context(), "flows")
			failed <- err
		}()
		synctest.Wait()
		a.ReplaceMap(mapwatch.Shape{})
		if err := <-failed; !errors.Is(err, feature.ErrReplaced) {
			t.Error(err)
		}
		k.reading.Store(0)
		nodetest.Pass(5 * time.Second)
		if report, err := a.Scan(t.Context(), "flows"); err != nil || report.Elements != 200 {
			t.Errorf("%+v: %v", report, err)
		}
		k.reading.Store(int64(5 * time.Second))
		go func() {
			_, err := a.Scan(t.Context(), "flows")
			failed <- err
		}()
		synctest.Wait()
		a.Stop()
		if err := <-failed; !errors.Is(err, node.ErrStopped) {
			t.Error(err)
		}
	})
}

// TestSenderDeletesOutdatedElement checks that a host with direction=send sends its delete of an
// element whose entry another host has replaced. That entry is never written to the sender's map.
func TestSenderDeletesOutdatedElement(t *testing.T) {
	for _, capture := range []mapwatch.Mode{mapwatch.ModeAuto, mapwatch.ModeScan} {
		t.Run(string(capture), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				other, sender := r.StartHost(0), r.PrepareHost(1)
				sender.Config.Capture, sender.Config.Maps[0].Direction = capture, node.DirectionSend
				sender.Up()
				nodetest.Pass(5 * time.Second)
				sender.Write(t, 1, 1)
				nodetest.Pass(5 * time.Second)
				other.Write(t, 1, 2)
				other.Write(t, 2, 2) // The sender never has this key, so it cannot delete it.
				nodetest.Pass(5 * time.Second)
				sender.RemoveKeys(t, 1, 2)
				nodetest.Pass(time.Minute)
				if n := other.Map.Len(); n != 1 {
					t.Errorf("the other host has %d elements, want only the one that the sender never had", n)
				}
			})
		})
	}
}

// TestUnsentUpdateOfEvictedKeyStays checks that with events=delete, a program's new element stays
// although the kernel has evicted an earlier one.
func TestUnsentUpdateOfEvictedKeyStays(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r := nodetest.New(t, 1, nodetest.LAN)
		var hosts [2]*nodetest.Host
		for i := range hosts {
			hosts[i] = r.HostOf(r.Prepare(i, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 8}))
			mode(&hosts[i].Config)
		}
		other, limited := hosts[0], hosts[1]
		limited.Config.Maps[0].Events = node.EventsDelete
		other.Up()
		limited.Up()
		other.Write(t, 1, 1)
		nodetest.Pass(time.Minute)
		for key := range 8 {
			limited.Write(t, 100+key, 1)
		}
		nodetest.Pass(time.Minute)
		if _, has := limited.Map.Get(nodetest.Number(1)); has {
			t.Fatal("the kernel has not evicted the key")
		}
		limited.Write(t, 1, 2)
		want, _ := limited.Map.Get(nodetest.Number(1))
		nodetest.Pass(time.Minute)
		if got, _ := limited.Map.Get(nodetest.Number(1)); !bytes.Equal(got, want) {
			t.Errorf("the element is %x, want the program's %x", got, want)
		}
	})
}
