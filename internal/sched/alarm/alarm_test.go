package alarm

import (
	"testing"
	"time"
)

func eachKind(t *testing.T, test func(*testing.T, Alarm)) {
	for name, create := range map[string]func() Alarm{"Go": InGo, "kernel": InKernel} {
		t.Run(name, func(t *testing.T) { test(t, create()) })
	}
}

// TestRingsEachTime hangs if an expiry gets lost, whether it comes before Wait or during it.
func TestRingsEachTime(t *testing.T) {
	eachKind(t, func(t *testing.T, a Alarm) {
		defer a.Close()
		for i := range 300 {
			after := time.Duration(i%30-5) * 10 * time.Microsecond
			began := time.Now()
			a.Set(after)
			if rang := a.Wait(); !rang || time.Since(began) < after {
				t.Fatalf("set to %v, Wait returns %t after %v", after, rang, time.Since(began))
			}
		}
	})
}

func TestSetBringsAWaitForward(t *testing.T) {
	eachKind(t, func(t *testing.T, a Alarm) {
		defer a.Close()
		a.Set(time.Hour)
		time.AfterFunc(time.Millisecond, func() { a.Set(0) })
		if !a.Wait() {
			t.Error("the alarm did not ring")
		}
	})
}

func TestSetReplacesATimeThatHasCome(t *testing.T) {
	eachKind(t, func(t *testing.T, a Alarm) {
		a.Set(0)
		time.Sleep(time.Millisecond)
		a.Set(time.Hour)
		time.AfterFunc(10*time.Millisecond, a.Close)
		if a.Wait() {
			t.Error("the alarm rang for its former time")
		}
	})
}
