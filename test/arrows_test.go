package test

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/mapgossip/mapgossip"

// folders is the tree, from the top down. A folder imports only those below it, and plainData.
var folders = []string{
	"cmd", "examples", "", // The empty path is the root package.
	"internal/agent", "api", "node",
	"internal/advisor", "internal/operator", "internal/hostmap", "internal/option",
	"gossip", "internal/wire", "internal/field",
	"internal/reconcile", "internal/conn", "internal/restore", "internal/counter", "internal/engine",
	"internal/history", "internal/disk", "internal/sched",
	"state", "mapwatch", "crdt", "internal/bpf", "internal/frame", "internal/sys", "internal/text",
}

// plainData are the packages that hold the types of the Go API. Any folder may import them.
var plainData = []string{"node/option", "node/status"}

// deciders are the engine and what lies on top of it. They decide about keys, and do nothing themselves.
var deciders = []string{"internal/engine", "internal/counter", "internal/restore", "internal/conn", "internal/reconcile"}

func isDecider(path string) bool {
	return slices.ContainsFunc(deciders, func(folder string) bool { return within(path, folder) })
}

// bans are the imports that are not allowed, each with the reason. A package is
// given by its path in the module, an import by a prefix of its path. A ban also
// holds for the packages below, unless the path ends in "/.".
var bans = []struct {
	in      string
	imports string
	except  []string
	why     string
}{
	{"crdt", module, []string{module + "/crdt"}, "crdt is pure meaning: it imports nothing of ours"},
	{"crdt", "net", nil, "crdt has no socket"},
	{"crdt", "os", nil, "crdt has no file, no process"},
	{"crdt", "log", nil, "crdt has no log"},
	{"crdt", "sync", nil, "crdt has no goroutine: one owner calls it"},
	{"crdt", "context", nil, "crdt never waits"},
	{"state", module, []string{module + "/crdt", module + "/state", module + "/internal/frame"}, "state owns a directory and knows entries, nothing else of ours"},
	{"state", "net", nil, "state has no network"},
	{"state", "time", nil, "state has no clock: the caller says when"},
	{"internal/disk", module, []string{module + "/crdt", module + "/state"}, "disk bounds the waits for a state directory, and knows neither maps nor members"},
	{"internal/history", module, []string{module + "/crdt", module + "/state", module + "/internal/frame"}, "history keeps entries in files, and knows neither kernel maps nor members"},
	{"internal/engine/.", module, []string{module + "/crdt", module + "/mapwatch", module + "/internal/engine/slots"}, "the engine has entries and mapwatch's plain types, and knows no policy"},
	{"internal/field/schema", module, []string{module + "/internal/bpf/layout", module + "/internal/text/phrase", module + "/internal/text/private"}, "schema translates bytes: it knows their types, and neither programs, maps nor entries"},
	{"internal/advisor/.", module + "/gossip", nil, "the advisor reads this host, and is handed what it needs of members"},
	{"internal/advisor/.", module + "/internal/wire", nil, "the advisor reads this host, and is handed what it needs of members"},
	{"internal/advisor/sample", module, []string{module + "/internal/field/schema", module + "/mapwatch", module + "/internal/bpf"}, "sample infers from what it is given: it knows fields, and mapwatch's plain types"},
	{"internal/advisor/sample", "os", nil, "sample has no file"},
	{"internal/advisor/sample", "sync", nil, "sample has no goroutine"},
	{"internal/option/profile", module, []string{module + "/internal/field/schema", module + "/internal/text/textfile", module + "/internal/option/profile"}, "a profile says what the bytes of maps mean, and opens none"},
	{"internal/option/syntax", module, []string{module + "/internal/field/schema"}, "node/option imports syntax, and must stay plain data"},
	{"node/option", module, []string{module + "/internal/option/syntax", module + "/internal/field/schema"}, "node/option has what users write, and its text form"},
	{"internal/option/.", module, []string{module + "/node/option", module + "/internal/option/syntax", module + "/internal/conn", module + "/internal/engine/policy", module + "/mapwatch", module + "/internal/bpf", module + "/internal/field/schema", module + "/internal/option/profile", module + "/internal/text/textfile"}, "option parses and validates what the user wrote: it knows targets, fields, profiles and the options of policies, and no Node"},
	{"internal/field/schema", "net", []string{"net/netip"}, "schema has no socket: a host's interfaces are passed in"},
	{"internal/field/schema", "os", nil, "schema has no file"},
	{"internal/field/schema", "sync", nil, "schema has no goroutine"},
	{"mapwatch", module + "/crdt", nil, "mapwatch owns the kernel and knows nothing of entries"},
	{"mapwatch", "net", []string{"net/netip"}, "mapwatch has no network; it shows addresses"},
	{"mapwatch/internal/capture", module, []string{module + "/internal/bpf/bpfmap", module + "/mapwatch/internal/sys"}, "capture knows watched maps by their shapes, and opens none of them"},
	{"mapwatch/internal/sys", module, []string{module + "/internal/bpf/bpfmap", module + "/internal/sys/clock", module + "/internal/sys/selinux", module + "/internal/sys/parsecache"}, "sys wraps system calls, and knows none of its callers"},
	{"internal/bpf", module + "/node", nil, "bpf describes maps and programs, and knows nothing of the Node"},
	{"internal/bpf", "net", []string{"net/netip"}, "bpf has no network; it shows addresses"},
	{"internal/bpf/bpfmap", module, nil, "bpfmap is plain data"},
	{"internal/bpf/bpfmap", "github.com/cilium/ebpf", nil, "bpfmap makes no system calls"},
	{"gossip", module + "/mapwatch", nil, "gossip owns the network and knows nothing of maps in a kernel"},
	{"gossip", module + "/internal/bpf", nil, "gossip owns the network and knows nothing of maps in a kernel"},
	{"mapwatch", module + "/node", nil, "mapwatch knows nothing of the Node"},
	{"gossip", module + "/node", nil, "gossip knows nothing of the Node"},
	{"cmd/mapgossip", module + "/state", nil, "the program asks the Node, not the directory"},
	{"internal/wire", module, []string{module + "/crdt"}, "wire turns messages into bytes: it knows entries, and neither members nor sockets"},
	{"internal/wire", "net", []string{"net/netip"}, "wire has no socket"},
	{"internal/wire", "github.com/hashicorp", nil, "wire knows nothing of memberlist"},
	{"gossip/internal/transport", module, []string{module + "/internal/sys/netif", module + "/gossip/internal/swim"}, "the transport knows memberlist, nothing of entries or members"},
	{"gossip/internal/swim", module, nil, "swim describes memberlist's internals, and nothing of ours"},
	{"gossip/internal/rumor", module, []string{module + "/crdt", module + "/internal/wire", module + "/gossip/internal/worker", module + "/internal/sched/random"}, "rumor sends entries over the links that it is given, and reports losses as events"},
	{"gossip/internal/antientropy", module, []string{module + "/crdt", module + "/internal/wire", module + "/gossip/internal/rpc", module + "/gossip/internal/worker", module + "/internal/sched/random"}, "antientropy sees members, rumors and the network only through its interfaces"},
	{"gossip/internal/rpc", module, []string{module + "/internal/wire"}, "rpc carries opaque bodies, and knows none of its handlers"},
	{"gossip/internal/reachability", module, []string{module + "/internal/wire", module + "/gossip/internal/transport"}, "reachability knows paths, and members only as snapshots"},
	{"gossip/internal/overlay", module, []string{module + "/internal/wire"}, "overlay knows members only as numbers, and summaries only as bytes"},
	{"gossip/internal/patience", module, nil, "patience knows queries only by their nonces, and sends nothing"},
	{"gossip/internal/worker", module, nil, "a worker knows nothing of its work"},
	{"internal/advisor/survey", module, []string{module + "/internal/wire"}, "survey polls the member that it is given, and reads no map itself"},
	{"internal/sys/netif", module, nil, "netif lists network interfaces, for the transport and for the facts of the host"},
	{"internal/field/host/.", module, []string{module + "/node/option", module + "/internal/sys/clock", module + "/internal/sys/netif", module + "/internal/field/schema", module + "/mapwatch", module + "/internal/bpf"}, "host measures this machine, and knows neither entries nor members"},
	{"internal/hostmap/ports", module, []string{module + "/crdt", module + "/mapwatch", module + "/internal/bpf", module + "/internal/sched/cputime", module + "/internal/option", module + "/internal/hostmap/scan", module + "/internal/field/schema", module + "/internal/sched/throttle"}, "ports knows kernel maps and entries, and sees the Node only as a Replica"},
	{"internal/operator/access", module, nil, "access decides about the caller that it is given"},
	{"internal/sys/sockowner", module, nil, "sockowner knows only the kernel's sockets"},
	{"node/internal/clock", module, nil, "clock compares the readings that it is given"},
	{"internal/option/keytext", module, []string{module + "/mapwatch", module + "/internal/bpf", module + "/internal/text/phrase", module + "/internal/option/syntax"}, "keytext knows shapes and types, and opens no map"},
	{"internal/operator/metrics", module, []string{module + "/node/status"}, "metrics renders one observation, and queries nothing else"},
	{"internal/advisor/rehearsal", module + "/node", []string{module + "/node/status"}, "a rehearsal sees the replicator only through its View"},
	{"internal/advisor/audit", module + "/gossip", nil, "an audit is about one host, and knows no members"},
	{"internal/advisor/audit", module + "/internal/wire", nil, "an audit is about one host, and knows no members"},
	{"internal/field/convert", module, []string{module + "/internal/bpf/bpfmap", module + "/internal/bpf/layout", module + "/internal/field/outline", module + "/internal/text/private", module + "/internal/field/schema"}, "convert rewrites bytes by their types and fields, and knows neither entries nor members"},
	{"internal/field/outline", module, []string{module + "/internal/bpf/layout"}, "outline compares types, and knows neither maps nor members"},
	{"internal/text/private", module, nil, "private knows only the texts of errors"},
	{"internal/operator/finding", module + "/internal/text/private", nil, "findings are public"},
	{"internal/text/phrase", module, nil, "phrase formats plain values"},
	{"node/status", module, []string{module + "/gossip", module + "/node/option", module + "/internal/engine/policy", module + "/internal/reconcile"}, "status is plain data"},
	{"internal/operator/finding", module, []string{module + "/gossip", module + "/internal/text/phrase", module + "/node/status", module + "/mapwatch", module + "/internal/bpf"}, "finding judges the facts that it is given, and queries nothing"},
	{"internal/operator/finding", "context", nil, "finding never waits"},
	{"internal/sched/loop", module, []string{module + "/internal/sched/throttle"}, "the event loop knows nothing of what its events are"},
	{"internal/hostmap/scan", module, []string{module + "/internal/sched/throttle", module + "/mapwatch", module + "/internal/bpf"}, "scan reads a kernel map, and knows none of its consumers"},
	{"internal/hostmap", module + "/gossip", nil, "hostmap is about the kernel maps of one host, and knows no members"},
	{"internal/hostmap", module + "/internal/wire", nil, "hostmap is about the kernel maps of one host, and knows no members"},
	{"internal/hostmap", module + "/internal/sched/loop", nil, "hostmap starts no work: its caller says when"},
	{"internal/hostmap", module + "/node", nil, "hostmap knows nothing of the Node"},
	{"internal/operator/inspect", module + "/node", []string{module + "/node/status"}, "inspect sees the replicator only through a Source"},
	{"internal/operator/edit", module + "/node", []string{module + "/node/status"}, "edit sees the replicator only through Map.Call"},
	{"node/internal", module + "/node", []string{module + "/node/internal/feature", module + "/node/status"}, "a feature sees the Node only through package feature, and knows no other feature"},
	{"node/internal/feature", module + "/gossip", nil, "the view of a map has no members in it"},
	{"node/internal/feature", module + "/internal/wire", nil, "the view of a map has no members in it"},
	{"node/internal/detect", module + "/gossip", nil, "detect reads the kernel maps of one host, and knows no members"},
	{"node/internal/detect", module + "/internal/wire", nil, "detect reads the kernel maps of one host, and knows no members"},
	{"internal/text/textfile", module, nil, "textfile reads text, and knows no setting"},
	{"internal/sched/stall", module, nil, "stall limits a wait, and knows nothing of what is awaited"},
	{"internal/sys/parsecache", module, nil, "the cache knows nothing of what is parsed"},
	{"internal/agent/garbage", module, nil, "garbage knows only Go's runtime"},
	{"internal/sched/alarm", module, nil, "an alarm knows durations only"},
	{"internal/sched/throttle", module, nil, "a throttle knows durations only"},
	{"gossip", "github.com/cilium/ebpf", nil, "only mapwatch makes bpf(2) calls"},
	{"internal/wire", "github.com/cilium/ebpf", nil, "only mapwatch makes bpf(2) calls"},
	{"node", "github.com/cilium/ebpf", nil, "only mapwatch makes bpf(2) calls"},
	{"node", "github.com/hashicorp", nil, "only gossip imports memberlist"},
	{"node", "github.com/vmihailenco/msgpack", nil, "only gossip encodes frames"},
	{"node", "net/http", nil, "HTTP is api's, not the library's"},
	{"node", "github.com/spf13/pflag", nil, "flags are the program's, not the library's"},
	{"cmd/mapgossip", "github.com/cilium/ebpf", nil, "only mapwatch makes bpf(2) calls"},
	{"cmd/mapgossip", "github.com/hashicorp", nil, "only gossip imports memberlist"},
	{"cmd/mapgossip", module + "/crdt", nil, "the program asks the Node, not the store"},
	{"cmd/mapgossip", "net/http", nil, "api speaks HTTP, as server and as client"},
	{"internal/agent/config", module, []string{module + "/api", module + "/gossip", module + "/mapwatch", module + "/node", module + "/internal/operator/access", module + "/internal/option", module + "/internal/text/phrase", module + "/internal/sys/selinux", module + "/internal/text/textfile"}, "config parses and validates settings, and starts nothing"},
	{"internal/agent/config", module + "/state", nil, "config only names the state directory"},
	{"internal/agent/config", "github.com", []string{module, "github.com/spf13/pflag"}, "config knows neither bpf(2), memberlist nor systemd"},
	{"internal/agent/config", "kernel.org", nil, "programs that embed a Node import config, and keep their capabilities"},
	{"internal/agent/config", "net/http", nil, "api speaks HTTP, as server and as client"},
	{"internal/agent/.", "github.com", []string{module, "github.com/coreos/go-systemd"}, "bpf(2) is mapwatch's, memberlist is gossip's, and flags are config's"},
	{"internal/agent", module + "/crdt", nil, "the daemon asks the Node, not the store"},
	{"internal/agent", module + "/state", nil, "the daemon asks the Node, not the directory"},
	{"internal/agent", "net/http", nil, "api speaks HTTP, as server and as client"},
	{"api", "github.com/cilium/ebpf", nil, "only mapwatch makes bpf(2) calls"},
	{"api", "github.com/spf13", nil, "flags are the program's"},
	{"api", module + "/crdt", nil, "api asks the Node, not the store"},
	{"api", module + "/gossip", nil, "api asks the Node, not the network"},
	{"api", module + "/internal/wire", nil, "api asks the Node, not the network"},
	{"api", module + "/state", nil, "api asks the Node, not the directory"},
	{"api", module + "/internal/reconcile", nil, "api asks the Node, not what decides in it"},
	{"api", module + "/internal/engine", nil, "api asks the Node, not what decides in it"},
}

// TestTree checks that each package has a place in the tree, and imports nothing above that place.
func TestTree(t *testing.T) {
	for path, imports := range productImports(t) {
		level := levelOf(path)
		if level < 0 {
			t.Errorf("%s is in no folder of the tree: move it to its subject", path)
			continue
		}
		for _, imported := range imports {
			if !within(imported, module) || slices.Contains(plainData, pathOf(imported)) {
				continue
			}
			if levelOf(pathOf(imported)) < level {
				t.Errorf("%s imports %s, which is not below %q in the tree", path, imported, folders[level])
			}
		}
	}
}

// levelOf returns the index in folders of a package's folder, or -1.
func levelOf(path string) int {
	return slices.IndexFunc(folders, func(folder string) bool { return within(path, folder) })
}

// pathOf returns the path of one of our packages within the module.
func pathOf(importPath string) string {
	return strings.TrimPrefix(strings.TrimPrefix(importPath, module), "/")
}

// productImports returns the imports of each package, by its path. Tests may import everything, so
// they and the packages below test/ are left out.
func productImports(t *testing.T) map[string][]string {
	t.Helper()
	imports := make(map[string][]string)
	for _, line := range list(t, `{{.ImportPath}}{{range .Imports}} {{.}}{{end}}`, module+"/...") {
		fields := strings.Fields(line)
		if path := pathOf(fields[0]); !within(path, "test") {
			imports[path] = fields[1:]
		}
	}
	if len(imports) < len(folders) {
		t.Fatalf("go list found %d packages", len(imports))
	}
	return imports
}

// TestArrows checks the bans, which are stricter than the tree.
func TestArrows(t *testing.T) {
	all := productImports(t)
	for _, ban := range bans {
		isUsed := false
		for path, imports := range all {
			if path != strings.TrimSuffix(ban.in, "/.") && !within(path, ban.in) {
				continue
			}
			isUsed = true
			for _, imported := range imports {
				isExcepted := slices.ContainsFunc(ban.except, func(e string) bool { return within(imported, e) })
				if within(imported, ban.imports) && !isExcepted {
					t.Errorf("%s imports %s: %s", path, imported, ban.why)
				}
			}
		}
		if !isUsed {
			t.Errorf("there is no package %s: correct or delete its ban", ban.in)
		}
	}
	if !slices.Equal(all[""], []string{"context", "embed", module + "/api", module + "/internal/agent/config", module + "/node", "strings"}) {
		t.Errorf("the root package imports %s: it only hands on node, api and config", all[""])
	}
	for _, imported := range all["crdt"] {
		if host, _, _ := strings.Cut(imported, "/"); strings.Contains(host, ".") {
			t.Errorf("crdt imports %s: it has the standard library only", imported)
		}
	}
}

// TestDecidersArePure checks that a test can put the deciders' events into any order.
func TestDecidersArePure(t *testing.T) {
	for path, imports := range productImports(t) {
		for _, imported := range imports {
			isPlainData := slices.Contains([]string{"crdt", "mapwatch"}, pathOf(imported)) || within(pathOf(imported), "internal/bpf")
			isOthers := within(imported, module) && !isDecider(pathOf(imported)) && !isPlainData
			acts := slices.ContainsFunc([]string{"net", "os", "sync", "context"}, func(p string) bool { return within(imported, p) })
			if isDecider(path) && (isOthers || acts) {
				t.Errorf("%s imports %s: it has no socket, file or goroutine, and never waits", path, imported)
			}
		}
	}
}

// TestEngineNamesNoFeature reads the engine's source, with its comments.
func TestEngineNamesNoFeature(t *testing.T) {
	features := regexp.MustCompile(`(?i)conn|counter|standby|takeover|handover|lru|percpu|copies|expir|refresh|deadline|timer|loader|preexisting|grant|fight|sendonly|options`)
	for _, file := range list(t, `{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}`, module+"/internal/engine") {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if found := features.FindAll(source, -1); found != nil {
			t.Errorf("%s names %s: move that to a policy", file, found)
		}
	}
}

// TestEngineSurface counts the engine's types, functions, constants, methods and fields that other
// packages use. Policies work on the engine's state, so they need more than the callers of a map.
func TestEngineSurface(t *testing.T) {
	const maxOfCallers, maxOfPolicies = 80, 250
	compiled := make(map[string]string)
	for _, line := range list(t, `{{.ImportPath}} {{.Export}}`, "-export", "-deps", module+"/node") {
		path, file, _ := strings.Cut(line, " ")
		compiled[path] = file
	}
	files := token.NewFileSet()
	config := types.Config{Importer: importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) })}
	used := map[bool]map[types.Object]bool{false: {}, true: {}}
	const sources = `{{if ne .ImportPath "` + module + `/internal/engine"}}{{range .Deps}}{{if eq . "` + module + `/internal/engine"}}` +
		`{{$.ImportPath}}{{range $.GoFiles}}	{{$.Dir}}/{{.}}{{end}}{{end}}{{end}}{{end}}`
	for _, line := range list(t, sources, "-deps", module+"/node") {
		fields := strings.Split(line, "\t")
		var parsed []*ast.File
		for _, name := range fields[1:] {
			file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			parsed = append(parsed, file)
		}
		info := types.Info{Uses: make(map[*ast.Ident]types.Object)}
		if _, err := config.Check(fields[0], files, parsed, &info); err != nil {
			t.Fatal(err)
		}
		for _, object := range info.Uses {
			if object.Pkg() != nil && object.Pkg().Path() == module+"/internal/engine" {
				used[isDecider(pathOf(fields[0]))][object] = true
			}
		}
	}
	callers, policies := len(used[false]), len(used[true])
	t.Logf("callers use %d names, and policies %d", callers, policies)
	if callers == 0 || callers > maxOfCallers || policies > maxOfPolicies {
		t.Errorf("want at most %d and %d: use the names that are there", maxOfCallers, maxOfPolicies)
	}
}

// list returns the lines that go list prints for a template.
func list(t *testing.T, template string, args ...string) []string {
	t.Helper()
	out, err := exec.Command("go", append([]string{"list", "-f", template}, args...)...).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' })
}

// within reports whether path is prefix or below it.
func within(path, prefix string) bool {
	return path == prefix || strings.HasPrefix(path, prefix+"/")
}
