//go:build linux && e2e

package readme

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestHTTPGuide runs the commands of docs/http.md, and wants the answers that it shows.
func TestHTTPGuide(t *testing.T) {
	guide, err := os.ReadFile(root + "/docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"bin/mapgossip"}
	var want strings.Builder
	for _, block := range regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$").FindAllStringSubmatch(string(guide), -1) {
		if block[1] == "c" {
			args = append(args, block[2])
			continue
		}
		for _, step := range strings.Split("\n"+block[2], "\n$ ")[1:] {
			command, answer, _ := strings.Cut(step, "\n")
			want.WriteString(stableAnswers(answer + "\n"))
			args = append(args, command, fmt.Sprint(strings.Count(want.String(), "\n")))
		}
	}
	wantHooks(t, 2)
	if got := stableAnswers(run(t, "test/manual/readme/testdata/http.sh", args...)); got != want.String() || got == "" {
		t.Errorf("the commands printed\n%s\nbut docs/http.md shows\n%s", got, &want)
	}
}

// stableAnswers removes what differs between runs: times, pings, and the empty lines that follow pings.
func stableAnswers(text string) string {
	return regexp.MustCompile(`(?m)^(: ping)?\n|,"(time|logical|lag_ms)":[^,}]+`).ReplaceAllString(text, "")
}
