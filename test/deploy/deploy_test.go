package deploy

import (
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/test/need"
)

const root = "../.."

// program builds mapgossip as deploy/ does and returns its path.
func program(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "mapgossip")
	build(t, root, path)
	return path
}

// build runs the command of the Dockerfile in a source tree.
func build(t *testing.T, source, target string, env ...string) {
	t.Helper()
	command := exec.Command("go", "build", "-trimpath", "-buildvcs=true", "-o", target, "./cmd/mapgossip")
	command.Dir = source
	command.Env = append(append(os.Environ(), "CGO_ENABLED=0"), env...)
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("build mapgossip: %v\n%s", err, out)
	}
}

// files returns the files below deploy/ and the texts for operators, by path.
func files(t *testing.T) map[string]string {
	t.Helper()
	texts := make(map[string]string)
	for _, name := range []string{"README.md", "SECURITY.md", "docs/alternatives.md", "docs/deploy.md", "docs/failover.md", "docs/guarantees.md",
		"docs/incidents.md", "docs/maps.md", "docs/operating.md", "docs/troubleshooting.md", "docs/tutorial.md"} {
		texts[name] = read(t, name)
	}
	err := filepath.WalkDir(filepath.Join(root, "deploy"), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		name, err := filepath.Rel(root, path)
		texts[name] = read(t, name)
		return err
	})
	if err != nil || len(texts) < 8 {
		t.Fatalf("files of deploy/: %d, %v", len(texts), err)
	}
	return texts
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// setting returns the values of all NAME=VALUE lines with that name.
func setting(text, name string) (values []string) {
	for _, found := range regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(name)+`=(.*)$`).FindAllStringSubmatch(text, -1) {
		values = append(values, found[1])
	}
	return values
}

// help returns what 'mapgossip COMMAND --help' prints.
func help(t *testing.T, command string) string {
	t.Helper()
	return read(t, "cmd/mapgossip/help/"+command+".txt")
}

// TestNames: every variable belongs to a flag of the agent, every command
// exists, and every flag after a command belongs to it.
func TestNames(t *testing.T) {
	flags := make(map[string]bool)
	for _, found := range regexp.MustCompile(`(?m)^  --([a-z-]+)`).FindAllStringSubmatch(help(t, "agent"), -1) {
		flags[found[1]] = true
	}
	if len(flags) < 15 {
		t.Fatalf("%d flags of agent", len(flags))
	}
	variable := regexp.MustCompile(`\bMAPGOSSIP_([A-Z_]+)`)
	command := regexp.MustCompile(`\bmapgossip ([a-z]+) (--[a-z-]+)`)
	bare := regexp.MustCompile("(?m)(?:[`'/]|^|\\$ )mapgossip (status|keygen|members|maps|agent|remove|version|sync|keys)\\b")
	agent := regexp.MustCompile(`\((--[a-z-]+)\)`)
	seen := 0
	for name, text := range files(t) {
		for _, found := range variable.FindAllStringSubmatch(text, -1) {
			seen++
			if flag := strings.ReplaceAll(strings.ToLower(found[1]), "_", "-"); !flags[flag] {
				t.Errorf("%s: %s: the agent has no flag --%s", name, found[0], flag)
			}
		}
		for _, found := range agent.FindAllStringSubmatch(text, -1) {
			if !flags[found[1][2:]] {
				t.Errorf("%s: the agent has no flag %s", name, found[1])
			}
		}
		for _, found := range command.FindAllStringSubmatch(text, -1) {
			if !regexp.MustCompile(found[2] + `\b`).MatchString(help(t, found[1])) {
				t.Errorf("%s: mapgossip %s has no flag %s", name, found[1], found[2])
			}
		}
		for _, found := range bare.FindAllStringSubmatch(text, -1) {
			help(t, found[1])
		}
	}
	if seen < 5 {
		t.Errorf("%d variables found", seen)
	}
}

// TestExitCodes: the agent is not restarted after an error that only a change
// of the configuration or of the host can fix.
func TestExitCodes(t *testing.T) {
	mapgossip := program(t)
	text := help(t, "agent")
	for _, line := range []string{"\n  2  usage or configuration", "\n  3  this kernel or these privileges"} {
		if !strings.Contains(text, line) {
			t.Errorf("agent --help does not say %q", line)
		}
	}
	unit := read(t, "deploy/systemd/mapgossip.service")
	if got := setting(unit, "RestartPreventExitStatus"); !slices.Equal(got, []string{"2 3"}) {
		t.Errorf("RestartPreventExitStatus=%q", got)
	}
	err := exec.Command(mapgossip, "agent").Run()
	if exit, ok := err.(*exec.ExitError); !ok || exit.ExitCode() != 2 {
		t.Errorf("an agent without a map: %v, want exit code 2", err)
	}
}

// TestUnit: systemd accepts the unit, and its directories are those of the configuration.
func TestUnit(t *testing.T) {
	unit := read(t, "deploy/systemd/mapgossip.service")
	for name, want := range map[string]string{
		"Type": "notify", "NoNewPrivileges": "yes", "StartLimitIntervalSec": "0", "LimitMEMLOCK": "infinity",
		"ExecStart":      "/usr/local/bin/mapgossip agent --config /etc/mapgossip/agent.yaml",
		"StateDirectory": "mapgossip", "RuntimeDirectory": "mapgossip",
	} {
		if got := setting(unit, name); !slices.Equal(got, []string{want}) {
			t.Errorf("%s=%q, want %q", name, got, want)
		}
	}
	config := agentConfig(t, read(t, "deploy/agent.yaml"))
	if config.HTTP != "unix:/run/mapgossip/http.sock" || config.StateDir != "/var/lib/mapgossip" {
		t.Errorf("agent.yaml has %+v: the unit makes other directories", config)
	}
	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		need.Skip(t, "needs systemd-analyze, to verify the unit")
	}
	path := filepath.Join(t.TempDir(), "mapgossip.service")
	text := strings.ReplaceAll(unit, "/usr/local/bin/mapgossip", "/bin/true") // systemd wants a program
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(analyze, "verify", path).CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}

// config is what deploy/ rests on in a configuration file.
type config struct {
	Bind, HTTP, Metrics, Keyring string
	StateDir                     string `yaml:"state-dir"`
	Join                         []string
}

func agentConfig(t *testing.T, text string) (c config) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

// manifest has the parts of mapgossip.yaml that must fit the program. test/kubernetes
// checks the rest.
type manifest struct {
	agent string // agent.yaml
	port  int    // of the Service
	Args  []string
	Env   []struct{ Name, Value string }
	Ports []struct {
		Name          string
		ContainerPort int `yaml:"containerPort"`
	}
	SecurityContext struct {
		Capabilities struct{ Add, Drop []string }
	} `yaml:"securityContext"`
}

func readManifest(t *testing.T) (m manifest) {
	t.Helper()
	for document := range strings.SplitSeq(read(t, "deploy/kubernetes/mapgossip.yaml"), "\n---\n") {
		var object struct {
			Kind string
			Data map[string]string
			Spec struct {
				Ports    []struct{ Port int }
				Template struct {
					Spec struct{ Containers []manifest }
				}
			}
		}
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		switch object.Kind {
		case "ConfigMap":
			m.agent = object.Data["agent.yaml"]
		case "Service":
			m.port = object.Spec.Ports[0].Port
		case "DaemonSet":
			agent, port := m.agent, m.port
			m = object.Spec.Template.Spec.Containers[0]
			m.agent, m.port = agent, port
		}
	}
	return m
}

// TestManifest runs the agent as the DaemonSet does, with --check.
func TestManifest(t *testing.T) {
	need.Root(t)
	m := readManifest(t)
	dir := t.TempDir()
	mapgossip := program(t)
	key, err := exec.Command(mapgossip, "keygen").Output()
	if err != nil {
		t.Fatal(err)
	}
	state := agentConfig(t, m.agent).StateDir
	local := strings.NewReplacer("/etc/mapgossip", dir, state, dir+"/state")
	for name, text := range map[string]string{"keyring": string(key), "agent.yaml": local.Replace(m.agent)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	command := exec.Command(mapgossip)
	for _, arg := range append(m.Args, "--check") {
		command.Args = append(command.Args, local.Replace(arg))
	}
	ports := make(map[string]bool) // that the agent is told to listen on
	for _, variable := range m.Env {
		value := strings.ReplaceAll(variable.Value, "$(HOST_IP)", "127.0.0.1")
		if value == "" { // from a field of the pod
			value = "node-1"
		}
		if _, port, err := net.SplitHostPort(value); err == nil {
			ports[port] = true
		}
		command.Env = append(command.Env, variable.Name+"="+value)
	}
	out, err := command.CombinedOutput()
	if command.ProcessState == nil || command.ProcessState.ExitCode() == 2 { // 1: a port that is taken here, 3: no capabilities
		t.Errorf("the agent refuses the configuration: %v\n%s", err, out)
	}
	for _, port := range m.Ports {
		if !ports[strconv.Itoa(port.ContainerPort)] {
			t.Errorf("port %s %d: the agent listens on %v", port.Name, port.ContainerPort, ports)
		}
	}
	if service := strconv.Itoa(m.port); !ports[service] || service == "7946" {
		t.Errorf("members join at port %s, the agent listens on %v", service, ports)
	}
}

// TestSameEverywhere: the ways to deploy grant the same capabilities, and have the metrics
// at the same port.
func TestSameEverywhere(t *testing.T) {
	m := readManifest(t)
	unit := setting(read(t, "deploy/systemd/mapgossip.service"), "CapabilityBoundingSet")
	add := m.SecurityContext.Capabilities.Add
	image := read(t, "deploy/Dockerfile")
	for _, capability := range add {
		if !strings.Contains(image, "--cap-add "+capability+" ") {
			t.Errorf("the Dockerfile does not name %s", capability)
		}
	}
	if want := "CAP_" + strings.Join(add, " CAP_"); !slices.Equal(unit, []string{want}) || !slices.Equal(m.SecurityContext.Capabilities.Drop, []string{"ALL"}) {
		t.Errorf("the unit grants %q, the DaemonSet %q", unit, want)
	}
	if agent := help(t, "agent"); !strings.Contains(agent, "CAP_BPF and CAP_PERFMON") || len(add) != 2 {
		t.Errorf("agent --help does not name the capabilities %q", add)
	}
	metrics := agentConfig(t, read(t, "deploy/agent.yaml")).Metrics
	if !slices.ContainsFunc(m.Env, func(v struct{ Name, Value string }) bool {
		return v.Name == "MAPGOSSIP_METRICS" && strings.HasSuffix(v.Value, metrics)
	}) {
		t.Errorf("the unit has the metrics at %s, the DaemonSet elsewhere: %v", metrics, m.Env)
	}
}
