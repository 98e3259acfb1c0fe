package loop

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// serve runs l until ctx ends, with an iteration for each call and each second.
func serve(ctx context.Context, l *Loop, finish func()) {
	l.Run(func() func() {
		select {
		case <-ctx.Done():
			return nil
		case event := <-l.Calls():
			return event
		case <-time.After(time.Second):
			return func() {}
		}
	}, finish)
}

func TestIterationsExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, order := New(), ""
		if l.TryIterate(func() { t.Error("an iteration before Run") }) {
			t.Error("TryIterate succeeds before Run")
		}
		ctx, stop := context.WithCancel(t.Context())
		go serve(ctx, l, func() { order += "." })
		err := l.Call(ctx, func() {
			if order += "a"; l.Idle() || l.TryIterate(func() { order += "!" }) {
				t.Error("the lock is free during an iteration")
			}
		})
		synctest.Wait()
		if err != nil || !l.TryIterate(func() { order += "b" }) || order != "a.b." {
			t.Errorf("order %q, error %v", order, err)
		}
		if err := l.Visit(ctx, func() { order += "c" }); err != nil || !l.TryIterate(func() { order += "d" }) || order != "a.b.cd." {
			t.Errorf("with a visit: order %q, error %v", order, err)
		}
		stop()
		l.Wait()
		if err := l.Call(t.Context(), func() { t.Error("a call after the end") }); !errors.Is(err, ErrStopped) || l.TryIterate(func() {}) {
			t.Errorf("after the end: %v", err)
		}
	})
}

func TestACallThatFailsNeverRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Call(ctx, func() { t.Error("it has run") }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		go serve(t.Context(), l, func() {})
		polls := 0
		if err := l.WaitUntil(t.Context(), func() bool { polls++; return polls == 3 }); err != nil {
			t.Error(err)
		}
	})
}

func TestBackgroundWorkEndsWithTheLoop(t *testing.T) {
	l, ended := New(), false
	ctx, cancel := l.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	l.Go(func() { <-ctx.Done(); ended = true })
	l.Abandon()
	if l.Wait(); !ended {
		t.Error("Wait has returned before the background work")
	}
}

func hang() { time.Sleep(time.Hour) }

// TestGuardNamesWhatHangs also fails if a method that callPaths searches for gets another name.
func TestGuardNamesWhatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New()
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(1500*time.Millisecond, func() { l.TryIterate(hang) })
		err := l.Guard(ctx, func(ctx context.Context) error {
			go serve(ctx, l, func() {})
			l.Wait()
			return nil
		}, func(d time.Duration) time.Duration { return d })
		for _, want := range []string{"Loop.iterate > hang > [sleep", "Loop.Run > [chan receive", "Loop.guarded > Loop.Wait > [chan receive"} {
			if !errors.Is(err, ErrStuck) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want ErrStuck with %q", err, want)
			}
		}
		stop()
		l.Wait()
	})
}

// TestWithTimeoutWhileStopping calls WithTimeout from outside the event loop, as a handover does,
// while Run waits for its background work.
func TestWithTimeoutWhileStopping(t *testing.T) {
	for range 2000 {
		synctest.Test(t, func(t *testing.T) {
			l, release := New(), make(chan struct{})
			l.Go(func() { <-release })
			go l.Run(func() func() { return nil }, func() {})
			synctest.Wait()
			close(release)
			for range 10 {
				ctx, cancel := l.WithTimeout(t.Context(), time.Hour)
				<-ctx.Done()
				if cancel(); !errors.Is(ctx.Err(), context.Canceled) {
					t.Fatalf("the context has outlived the event loop: %v", ctx.Err())
				}
			}
		})
	}
}
