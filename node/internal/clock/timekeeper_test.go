package clock

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// keeper returns a Timekeeper that allows a skew of 5 s, and whose boot clock reads 1000 s. own and others say how far this
// host's clock and the other members' clocks are ahead of the true time.
func keeper(own time.Duration, others ...time.Duration) *Timekeeper {
	k := NewTimekeeper(5 * time.Second)
	var clocks []int64
	for _, o := range others {
		clocks = append(clocks, trueTime+int64(o)-1000e9)
	}
	k.Read(trueTime+int64(own), 1000e9, 1000e9)
	k.SetOthers(clocks, 0)
	return k
}

const trueTime = 1_700_000_000_000_000_000

func TestTimekeeper(t *testing.T) {
	const h, s = time.Hour, time.Second
	for _, c := range []struct {
		what   string
		own    time.Duration
		others []time.Duration
		want   time.Duration // want is how far Wall is ahead of the true time.
		offset time.Duration
		says   string // says is part of the description, or empty if there is none.
	}{
		{"alone", h, nil, h, 0, ""},
		{"all right", 0, []time.Duration{s, -s, 0}, 0, 0, ""},
		{"ahead of all", h, []time.Duration{0, s, -s}, 0, h, "1h0m0s ahead of those of 3 of 3 other members"},
		{"behind all", -h, []time.Duration{0, s, -s}, -h, -h, "1h0m0s behind those of 3 of 3 other members"},
		{"ahead of the only other", 6 * s, []time.Duration{0}, 0, 6 * s, "6s ahead of that of the only other member"},
		{"behind the only other", 0, []time.Duration{6 * s}, 0, -6 * s, "6s behind that of the only other member"},
		{"at the bound", 5 * s, []time.Duration{0, 0, 0}, 5 * s, 5 * s, ""},
		{"beyond it", 5*s + 1, []time.Duration{0, 0, 0}, 0, 5*s + 1, "5s ahead of those of 3 of 3"},
		{"a bad other", 0, []time.Duration{0, 0, h}, 0, 0, ""},
		{"a bad other behind", 0, []time.Duration{0, 0, -h}, 0, 0, ""},
		{"half of the others bad", 0, []time.Duration{0, -h}, 0, 0, ""},
		{"half of the others ahead", 0, []time.Duration{0, h}, 0, 0, ""},
		{"the slow one of three", -h, []time.Duration{0, 0}, -h, -h, "1h0m0s behind those of 2 of 2"},
		{"ahead of most, with one bad", h, []time.Duration{h, 0, 0}, 0, h, "ahead of those of 2 of 3"},
		{"ahead of most by little, of the median by much", 10 * s, []time.Duration{10 * s, 0, 2 * s, -h}, 0, 8 * s, "8s ahead of those of 3 of 4"},
		{"all over the place", 0, []time.Duration{-h, h, 0}, 0, 0, "ahead of those of 1 and behind those of 1 of 3"},
		{"all the same wrong", h, []time.Duration{h, h, h}, h, 0, ""},
	} {
		t.Run(c.what, func(t *testing.T) {
			k := keeper(c.own, c.others...)
			if got := time.Duration(k.Wall(1000e9) - trueTime); got != c.want {
				t.Errorf("wall is %v ahead, want %v", got, c.want)
			}
			if got := k.Wall(1000e9) - k.Wall(990e9); got != 10e9 {
				t.Errorf("10 s of the boot clock are %v", time.Duration(got))
			}
			if got := k.Offset(); got != c.offset {
				t.Errorf("offset %v, want %v", got, c.offset)
			}
			switch says := k.Describe(); {
			case c.says == "" && says != "":
				t.Errorf("says %q", says)
			case !strings.Contains(says, c.says):
				t.Errorf("says %q, want %q", says, c.says)
			case says != "" && (!strings.Contains(says, "5s") || !strings.Contains(says, "fix") || !strings.Contains(says, "NTP")):
				t.Errorf("does not say what to do: %q", says)
			}
		})
	}
}

// TestTimekeeperStep checks that a step of this host's wall clock is detected at the next reading, although the other clocks
// were measured earlier. A suspend, during which both clocks advance, is not a step.
func TestTimekeeperStep(t *testing.T) {
	k := keeper(0, 0, 0, 0)
	k.Read(trueTime+3600e9+1e9, 1001e9, 1001e9)
	if got := k.Wall(1001e9) - trueTime; got != 1e9 || k.Offset() != time.Hour || k.Describe() == "" {
		t.Errorf("after a step of an hour: %v, offset %v, %q", time.Duration(got), k.Offset(), k.Describe())
	}
	if got := k.Wall(1000e9) - trueTime; got != 0 {
		t.Errorf("a change from before the step is %v ahead", time.Duration(got))
	}
	k.Read(trueTime+2e9, 1002e9, 1002e9)
	if got := k.Wall(1002e9) - trueTime; got != 2e9 || k.Offset() != 0 || k.Describe() != "" {
		t.Errorf("mended: %v, offset %v, %q", time.Duration(got), k.Offset(), k.Describe())
	}
	k.Read(trueTime+602e9, 1602e9, 1602e9)
	if got := k.Wall(1602e9) - trueTime; got != 602e9 || k.Describe() != "" {
		t.Errorf("after ten minutes of sleep: %v, %q", time.Duration(got), k.Describe())
	}
}

// TestTimekeeperAtTheBound checks that a clock that jitters around the allowed skew changes the state only once.
func TestTimekeeperAtTheBound(t *testing.T) {
	k := keeper(0, 0, 0)
	changes := 0
	for i := range int64(100) {
		before := k.state.relation
		k.Read(trueTime+5e9+(i%2*2-1)*1e6, 1000e9, 1000e9)
		if k.state.relation != before {
			changes++
		}
	}
	if changes != 1 {
		t.Errorf("%d changes", changes)
	}
	if k.Read(trueTime+4e9, 1000e9, 1000e9); k.state.relation != clockAgrees {
		t.Error("a second nearer it still disagrees")
	}
}

// TestTimekeeperHearsFew checks that one known clock out of three is not trusted at first, because it may be wrong. It counts
// once the others have stayed unknown for a while.
func TestTimekeeperHearsFew(t *testing.T) {
	k := keeper(0)
	behind := func() []int64 { return []int64{trueTime - 3600e9 - 1000e9} }
	for range fewPatience {
		if k.SetOthers(behind(), 2); k.Wall(1000e9) != trueTime || k.Describe() != "" {
			t.Fatalf("one of three clocks was believed: %q", k.Describe())
		}
	}
	if k.SetOthers(behind(), 2); k.Wall(1000e9) != trueTime-3600e9 {
		t.Error("one clock of three, and it will not be more, was never believed")
	}
	k = keeper(time.Hour, 0, 0)
	if k.SetOthers(nil, 2); k.Wall(1000e9) != trueTime {
		t.Error("two members that come again made it believe its own clock")
	}
	if k.SetOthers(nil, 0); k.Wall(1000e9) != trueTime+3600e9 {
		t.Error("alone it does not believe its own clock")
	}
}

// TestTimekeeperLaws compares a Timekeeper with a naive implementation of its documented rules.
func TestTimekeeperLaws(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		clock := rapid.OneOf(rapid.Int64Range(0, 30), rapid.SampledFrom([]int64{math.MaxInt64, trueTime}))
		skew := rapid.OneOf(rapid.Int64Range(1, 12), rapid.Just(int64(math.MaxInt64))).Draw(t, "skew")
		k := NewTimekeeper(time.Duration(skew))
		others := rapid.SliceOfN(clock, 0, 7).Draw(t, "others")
		own, boot := clock.Draw(t, "own"), rapid.Int64Range(0, 20).Draw(t, "boot")
		k.Read(own, 0, 0)
		k.SetOthers(slices.Clone(others), 0) // These clocks were measured when the boot clock was 0.
		if own < math.MaxInt64 {
			k.Read(own+boot, boot, boot) // Both clocks have advanced.
		}
		off := func(clock int64) (ahead, behind int) {
			for _, o := range others {
				if clock-o > skew {
					ahead++
				}
				if o-clock > skew {
					behind++
				}
			}
			return ahead, behind
		}

		ahead, behind := off(own)
		if disagrees := 2*(ahead+behind) > len(others); disagrees != (k.Describe() != "") {
			t.Fatalf("ahead of %d and behind %d of %d: %q", ahead, behind, len(others), k.Describe())
		}
		wall := k.Wall(0)
		if corrected := 2*ahead > len(others); corrected != (wall != own) {
			t.Fatalf("ahead of %d of %d: wall %d, own clock %d", ahead, len(others), wall, own)
		}
		if wall > own {
			t.Fatalf("wall %d is ahead of the own clock %d", wall, own)
		}
		if beyond, _ := off(wall); 2*beyond > len(others) {
			t.Fatalf("wall %d is in the future of %d of %d", wall, beyond, len(others))
		}
		if wall != own && !slices.Contains(others, wall) {
			t.Fatalf("wall %d is nobody's clock", wall)
		}
		if len(others) > 0 {
			median := own - int64(k.Offset())
			before, after := 0, 0
			for _, o := range others {
				if o < median {
					before++
				}
				if o > median {
					after++
				}
			}
			if 2*before > len(others) || 2*after > len(others) {
				t.Fatalf("offset %v: %d are behind that and %d ahead, of %d", k.Offset(), before, after, len(others))
			}
		}
	})
}

// TestTimekeeperHeldUp checks that a stall between reading the wall clock and the boot clock is not taken for a step of the
// wall clock.
func TestTimekeeperHeldUp(t *testing.T) {
	k := keeper(0, 0, 0)
	want := k.Wall(2000e9)
	k.Read(trueTime+1000e9, 2000e9, 2060e9) // The wall clock may be read at any point of the stall.
	k.Read(trueTime+1060e9, 2000e9, 2060e9)
	if got := k.Wall(2000e9); got != want {
		t.Errorf("the clock moved by %v", time.Duration(got-want))
	}
	k.Read(trueTime+1063e9, 2000e9, 2060e9) // The wall clock was set ahead by at least 3 s.
	if got := time.Duration(k.Wall(2000e9) - want); got != 3*time.Second {
		t.Errorf("the clock moved by %v, want 3s", got)
	}
}
