//go:build linux && e2e

package tutorial

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

const script = "examples/nat/lab.sh"

var (
	block  = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	prompt = regexp.MustCompile(`^(lab|nat-1|nat-2|both)# (.*)`)
)

// step is a command of the page with the output that it shows, or the complete agent.yaml.
type step struct {
	host, command string
	output        []string
	config        string
}

func steps(t *testing.T) (all []step) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/failover.md")
	if err != nil {
		t.Fatal(err)
	}
	// The lab has no keepalived. Package deploy tests the files for a pair.
	labSteps, _, _ := strings.Cut(string(page), "\n## A pair with keepalived\n")
	for _, found := range block.FindAllStringSubmatch(labSteps, -1) {
		switch kind, text := found[1], found[2]; {
		case kind == "yaml":
			all = append(all, step{config: text})
		case kind == "console" && prompt.MatchString(text):
			for line := range strings.Lines(text) {
				if command := prompt.FindStringSubmatch(line); command != nil {
					all = append(all, step{host: command[1], command: command[2]})
				} else {
					last := &all[len(all)-1]
					last.output = append(last.output, strings.TrimSpace(line))
				}
			}
		default:
			t.Fatalf("this block is neither YAML nor begins with a command:\n%s", found[0])
		}
	}
	return all
}

// lab is one run of the script, with its own namespaces and its own build of mapgossip.
type lab struct {
	dir string
	env []string
}

func newLab(t *testing.T) *lab {
	t.Helper()
	need.Root(t)
	need.BPF(t)
	need.Kernel(t, 5, 15)
	bin := filepath.Dir(agenttest.Program(t))
	l := &lab{dir: filepath.Join(t.TempDir(), fmt.Sprint("tutorial-", os.Getpid()))}
	l.env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LAB="+l.dir, "PATIENCE=300")
	t.Cleanup(func() {
		if t.Failed() {
			for _, host := range []string{"nat-1", "nat-2"} {
				log, _ := l.run(t, host, "cat /run/mapgossip.log")
				t.Logf("log of %s:\n%s", host, log)
			}
		}
		if out, err := l.run(t, "lab", script+" down"); err != nil {
			t.Errorf("remove the lab: %v\n%s", err, out)
		}
	})
	return l
}

// run returns stdout and stderr of a command line on a host. It does not wait for background jobs.
func (l *lab) run(t *testing.T, host, line string) (string, error) {
	t.Helper()
	command := exec.Command("bash", "-c", line)
	if host != "lab" {
		command = exec.Command(script, "on", host, "bash", "-c", line)
	}
	file, err := os.CreateTemp(filepath.Dir(l.dir), "output") // a background job would keep a pipe open
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	command.Dir, command.Env, command.Stdout, command.Stderr = "../../..", l.env, file, file
	failure := command.Run()
	out, err := os.ReadFile(file.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(out), failure
}

// settings returns the lines of a YAML file without comments and blank lines.
func settings(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool {
		line = strings.TrimSpace(line)
		return line == "" || line[0] == '#'
	})
}

// edit changes what suggest has printed as the page says, and wants the file that the page shows.
func (l *lab) edit(t *testing.T, want string) {
	t.Helper()
	path := filepath.Join(l.dir, "config/agent.yaml")
	suggested, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	edited := regexp.MustCompile(`(?m)^#join:.*`).ReplaceAllString(string(suggested), "join: [192.0.2.1, 192.0.2.2]")
	edited = strings.ReplaceAll(edited, ": 2h", ": 5m")
	if !slices.Equal(settings(edited), settings(want)) {
		t.Fatalf("the page shows\n%s\nbut the edited output of suggest is\n%s", want, edited)
	}
	if err := os.WriteFile(path, []byte(want), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (l *lab) follow(t *testing.T, s step) {
	t.Helper()
	hosts := []string{s.host}
	if s.host == "both" {
		hosts = []string{"nat-1", "nat-2"}
	}
	for _, host := range hosts {
		out, err := l.run(t, host, s.command)
		t.Logf("%s# %s\n%s", host, s.command, out)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range s.output {
			if !regexp.MustCompile("(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "$").MatchString(out) {
				t.Fatalf("the page shows the line %q, which the command did not print", line)
			}
		}
	}
}

func TestTutorial(t *testing.T) {
	all := steps(t)
	for _, command := range []string{"mapgossip suggest", "mapgossip rehearse", script + " crash", script + " check"} {
		if !slices.ContainsFunc(all, func(s step) bool { return strings.HasPrefix(s.command, command) }) {
			t.Fatalf("the page does not run %q", command)
		}
	}
	l := newLab(t)
	for _, s := range all {
		if s.config != "" {
			l.edit(t, s.config)
		} else {
			l.follow(t, s)
		}
	}
}

// TestWithoutAgents: the lab's check fails when nothing replicates the maps, so its "work" is evidence.
func TestWithoutAgents(t *testing.T) {
	l := newLab(t)
	l.follow(t, step{host: "lab", command: script + " up && " + script + " crash"})
	l.follow(t, step{host: "lab", command: "! PATIENCE=5 " + script + " check", output: []string{"the long-lived connections are broken"}})
}
