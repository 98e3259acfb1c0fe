package seed

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestMain(m *testing.M) {
	Rapid()
	m.Run()
}

// TestDraws is also the process that TestVariable starts.
func TestDraws(t *testing.T) {
	var sum uint64
	draw := func(t *rapid.T) { sum = sum*31 + rapid.Uint64().Draw(t, "n") }
	rapid.Check(t, func(t *rapid.T) { t.Repeat(map[string]func(*rapid.T){"draw": draw}) })
	t.Logf("drawn: %d %d", Base(), sum)
}

func TestVariable(t *testing.T) {
	run := func(value string) (string, error) {
		cmd := exec.Command(os.Args[0], "-test.run=^TestDraws$", "-test.v")
		cmd.Env = append(os.Environ(), variable+"="+value, "RAPID_SEED=0")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	draw := func(value string) (base, sum, out string) {
		t.Helper()
		out, err := run(value)
		m := regexp.MustCompile(`drawn: (\d+) (\d+)`).FindStringSubmatch(out)
		if err != nil || m == nil {
			t.Fatalf("%s=%s: %v\n%s", variable, value, err, out)
		}
		return m[1], m[2], out
	}

	base, fixed, _ := draw("")
	if _, again, _ := draw(""); base != "0" || again != fixed {
		t.Errorf("by default the base is %s and two runs draw %s and %s, want 0 and equal draws", base, fixed, again)
	}
	base, fresh, out := draw("fresh")
	if base == "0" || fresh == fixed || !strings.Contains(out, variable+"="+base+" ") {
		t.Errorf("fresh did not draw and print a new seed:\n%s", out)
	}
	if _, again, _ := draw(base); again != fresh {
		t.Errorf("%s=%s draws %s, the run that printed it drew %s", variable, base, again, fresh)
	}
	if out, err := run("new"); err == nil || !strings.Contains(out, "is not a seed") {
		t.Errorf("a malformed seed gives %v:\n%s", err, out)
	}
}

// TestShortDrawsTheSame fails if a new version of rapid treats -short differently.
func TestShortDrawsTheSame(t *testing.T) {
	draw := func(short string) string {
		cmd := exec.Command(os.Args[0], "-test.run=^TestDraws$", "-test.v", "-test.short="+short)
		cmd.Env = append(os.Environ(), variable+"=1")
		out, err := cmd.CombinedOutput()
		drawn := regexp.MustCompile(`drawn: \d+ \d+`).Find(out)
		if err != nil || drawn == nil {
			t.Fatalf("-short=%s: %v\n%s", short, err, out)
		}
		return string(drawn)
	}
	if full, short := draw("false"), draw("true"); short != full {
		t.Errorf("with -short %q, without it %q", short, full)
	}
}
