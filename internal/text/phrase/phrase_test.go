package phrase

import (
	"testing"
	"time"
)

func TestDistance(t *testing.T) {
	for _, test := range []struct {
		a, b string
		want int
	}{
		{"", "", 0}, {"", "ab", 2}, {"ab", "", 2}, {"same", "same", 0},
		{"jion", "join", 1}, {"maps", "map", 1}, {"stat", "status", 2}, {"abc", "xyz", 3},
	} {
		if got := distance(test.a, test.b); got != test.want {
			t.Errorf("distance(%q, %q) = %d, want %d", test.a, test.b, got, test.want)
		}
	}
}

func TestRounded(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "0s", 850 * time.Microsecond: "850µs", 1240 * time.Microsecond: "1.2ms", 12400 * time.Microsecond: "12ms", 999 * time.Millisecond: "999ms",
		3456 * time.Millisecond: "3.5s", 12345 * time.Millisecond: "12s", 125 * time.Second: "2m5s", 10 * time.Minute: "10m", time.Hour: "1h", 40 * time.Minute: "40m", 3*time.Hour + 2*time.Minute + time.Second: "3h2m",
		99 * time.Hour: "4d3h", -1500 * time.Millisecond: "-1.5s",
	} {
		if got := Rounded(d); got != want {
			t.Errorf("Rounded(%d) = %s, want %s", d, got, want)
		}
	}
}

func TestAgree(t *testing.T) {
	for n, want := range []string{"0 entries wait", "1 entry waits", "2 entries wait"} {
		if got := Agree(n, "entry waits", "entries wait"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
