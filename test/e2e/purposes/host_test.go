//go:build linux && e2e

package purposes

import (
	"encoding/binary"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"go.yaml.in/yaml/v4"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/hosts"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestMain(m *testing.M) { agenttest.Main(m) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// compile returns the programs of a C file.
func compile(t *testing.T, source string) *ebpf.CollectionSpec {
	object := filepath.Join(t.TempDir(), "programs.o")
	clang := output(t, "../../tools/install.sh", "--clang")
	output(t, clang, "-O2", "-g", "-target", "bpf", "-I/usr/include/"+output(t, "uname", "-m")+"-linux-gnu", "-c", source, "-o", object)
	spec, err := ebpf.LoadCollectionSpec(object)
	check(t, err)
	return spec
}

// filter is the program of one form on one host, with its pinned map.
type filter struct {
	t       *testing.T
	program *ebpf.Program
	table   *ebpf.Map
	pin     string
}

// load loads all forms, as on one host. window is the length of a rate limit's window, and token the
// time in which a bucket earns one token.
func load(t *testing.T, spec *ebpf.CollectionSpec, window, token time.Duration) (all []filter) {
	dir := need.BPFFS(t)
	loaded := make(map[bool]*ebpf.Collection)
	for _, untyped := range []bool{false, true} {
		own := spec.Copy()
		check(t, own.Variables["window_ns"].Set(uint64(window)))
		check(t, own.Variables["token_ns"].Set(uint64(token)))
		for name, m := range own.Maps {
			if untyped && !strings.HasPrefix(name, ".") {
				m.Key, m.Value = nil, nil
			}
		}
		c, err := ebpf.NewCollection(own)
		check(t, err)
		t.Cleanup(c.Close)
		loaded[untyped] = c
	}
	for _, f := range forms {
		c := loaded[f.untyped]
		own := filter{t, c.Programs["on_"+strings.TrimPrefix(f.table, ".")], c.Maps[f.table], filepath.Join(dir, f.name())}
		check(t, own.table.Pin(own.pin))
		all = append(all, own)
	}
	return all
}

func address(client uint32) []byte { return binary.BigEndian.AppendUint32(nil, 0xc6120000+client) }

// send runs the program for some packets of a client, and reports whether the last one passed.
func (f filter) send(client uint32, protocol byte, packets uint32) bool {
	const xdpPass = 2
	packet := make([]byte, 64)
	packet[23] = protocol
	copy(packet[26:], address(client))
	// A run with Repeat begins again after a signal, and would send too many packets.
	var verdict uint32
	for range packets {
		var err error
		verdict, err = f.program.Run(&ebpf.RunOptions{Data: packet})
		if err != nil {
			f.t.Errorf("%s: %v", f.pin, err)
			return false
		}
	}
	return verdict == xdpPass
}

func (f filter) passes(client uint32) bool { return f.send(client, unix.IPPROTO_TCP, 1) }

func (f filter) key(client uint32) []byte {
	switch f.table.Type() {
	case ebpf.LPMTrie:
		return append(binary.NativeEndian.AppendUint32(nil, 32), address(client)...)
	case ebpf.Array:
		return make([]byte, 4)
	}
	return address(client)
}

func (f filter) isPerCPU() bool {
	return f.table.Type() == ebpf.PerCPUHash || f.table.Type() == ebpf.LRUCPUHash
}

// counted returns the first number in a client's value, summed over all CPUs.
func (f filter) counted(client uint32) (sum uint64) {
	values, _ := f.table.LookupBytes(f.key(client)) // A missing element has counted nothing.
	for at := 0; at < len(values); at += int(f.table.ValueSize()) {
		sum += binary.NativeEndian.Uint64(values[at:])
	}
	return sum
}

// The following functions add a client to a map, each as the owner of some forms does.

func offend(f filter, client uint32) { f.send(client, unix.IPPROTO_UDP, 1) }

func addRule(f filter, client uint32) {
	var value any = uint8(1)
	if f.isPerCPU() {
		value = make([]uint64, ebpf.MustPossibleCPU())
	}
	if err := f.table.Put(f.key(client), value); err != nil {
		f.t.Errorf("%s: %v", f.pin, err)
	}
}

func addReason(f filter, client uint32) {
	if err := f.table.Put(f.key(client), 1000+client); err != nil {
		f.t.Errorf("%s: %v", f.pin, err)
	}
}

func addEnd(f filter, client uint32) {
	if err := f.table.Put(f.key(client), uint64(hosts.Monotonic()+time.Hour)); err != nil {
		f.t.Errorf("%s: %v", f.pin, err)
	}
}

// item is an item of the section maps in a configuration file.
type item struct {
	Fields  map[string]string `yaml:"fields,omitempty"`
	Options map[string]string `yaml:",inline"`
}

// startPair starts two agents that share the maps of their filters, each map with its item's options.
func startPair(t *testing.T, filters [2][]filter, items []item) (pair [2]*hosts.Host) {
	lan := hosts.NewLAN(t)
	for i, name := range []string{"a", "b"} {
		for at, f := range filters[i] {
			items[at].Options["target"] = f.pin
		}
		text, err := yaml.Dump(map[string][]item{"maps": items})
		check(t, err)
		pair[i] = lan.Add(name)
		pair[i].Configure("capture: " + agenttest.Capture() + "\n" + string(text))
		pair[i].Start()
	}
	pair[0].Agent.WaitReady(t)
	pair[1].Agent.WaitReady(t)
	return pair
}

// settle waits until each agent has read its maps, and the other agent has its changes.
func settle(pair [2]*hosts.Host) {
	for _, h := range pair {
		h.WaitInSync(len(pair))
	}
}
