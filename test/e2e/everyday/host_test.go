//go:build e2e

package everyday

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
)

// host has its own loopback address, disk, BPF file system and boot ID.
type host struct {
	*cluster
	name, address, http string
	disk, pins          string
	boots               int
	loaded              *ebpf.Collection
	agent               *agenttest.Agent

	omitted        *program // The configuration lacks this program's map.
	options        string   // These replace the options of each program.
	changedDefault bool     // The loader has another value for one default than the cluster.
}

// boot gives the host a new boot ID and empty maps, and starts its agent.
func (h *host) boot() {
	h.boots++
	h.write("boot_id", fmt.Sprintf("%08x-0000-4000-8000-%012x\n", h.boots, h.name))
	h.load(emptyMaps)
	h.configure()
	h.start()
}

// migration says what a loader does with the maps of the program's previous version.
type migration int

const (
	emptyMaps  migration = iota // It replaces them by empty maps.
	reusedMaps                  // It keeps the pinned maps.
	copiedMaps                  // It copies their elements into larger maps.
)

// load runs the loader, which replaces any earlier version of the programs.
func (h *host) load(how migration) {
	spec, err := loadPrograms()
	h.must(err)
	var options ebpf.CollectionOptions
	old := h.loaded
	switch how {
	case reusedMaps:
		options.MapReplacements = old.Maps
	case copiedMaps:
		for _, m := range spec.Maps {
			m.MaxEntries *= 2
		}
	}
	h.loaded, err = ebpf.NewCollectionWithOptions(spec, options)
	h.must(err)
	h.t.Cleanup(h.loaded.Close)
	for _, p := range h.programs {
		m := h.loaded.Maps[p.mapName]
		if how == copiedMaps {
			for client, value := range h.read(old.Maps[p.mapName]) {
				h.must(m.Put(client, value))
			}
		}
		if p.fill != nil {
			p.fill(h, m, h.want[p])
		}
		if pin := filepath.Join(h.pins, p.mapName); how != reusedMaps {
			h.must(os.RemoveAll(pin))
			h.must(m.Pin(pin))
		}
	}
	if old != nil {
		old.Close()
	}
}

// configure writes the agent's files, for the programs' maps and for further pinned maps.
func (h *host) configure(further ...string) {
	text := fmt.Sprintf("node: %s\nbind: %s\nhttp: %s\njoin: [%q]\nkeyring: %q\nstate-dir: %q\nmaps:\n",
		h.name, h.address, h.http, h.hosts[0].address, h.disk+"/keyring", h.disk+"/state")
	var settings string
	for _, p := range h.programs {
		settings += p.settings
		if p == h.omitted {
			continue
		}
		text += fmt.Sprintf("  - target: %q\n", filepath.Join(h.pins, p.mapName))
		if options := cmp.Or(h.options, p.options); options != "" {
			text += "    " + options + "\n"
		}
		if p.fields != "" {
			text += "    fields: {" + p.fields + "}\n"
		}
	}
	for _, pin := range further {
		text += fmt.Sprintf("  - target: %q\n", pin)
	}
	if mustAskForScans() {
		text += "capture: scan\n"
	}
	h.write("agent.yaml", text+settings)
	h.write("keyring", agenttest.KeyLine)
}

func (h *host) write(name, text string) {
	h.must(os.WriteFile(filepath.Join(h.disk, name), []byte(text), 0o600))
}

// start starts the agent in a mount namespace that shows the host's boot ID.
func (h *host) start() {
	const script = `mount --bind boot_id /proc/sys/kernel/random/boot_id && exec "$0" agent --config agent.yaml`
	command := exec.Command("unshare", "--mount", "sh", "-c", script, agenttest.Program(h.t))
	command.Dir, command.Env = h.disk, []string{"PATH=" + os.Getenv("PATH")}
	h.agent = agenttest.Start(h.t, agenttest.Config{Name: h.name, Command: agenttest.Local(command), HTTP: h.http})
}

// run runs a command of mapgossip, which must exit with 0, and returns its output.
func (h *host) run(args ...string) string {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), 2*agenttest.Patience)
	defer cancel()
	command := exec.CommandContext(ctx, agenttest.Program(h.t), args...)
	command.Env = []string{"MAPGOSSIP_HTTP=" + h.http}
	out, err := command.CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s# mapgossip %s: %v\n%s", h.name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// read returns the content of a kernel map. It reads one batch, because a delete by the agent would
// restart a walk of single keys.
func (h *host) read(m *ebpf.Map) elements {
	keys, values := make([]uint32, m.MaxEntries()), make([]uint64, m.MaxEntries())
	n, err := m.BatchLookup(new(ebpf.MapBatchCursor), keys, values, nil)
	if !errors.Is(err, ebpf.ErrKeyNotExist) { // This error marks the end of the map.
		h.must(err)
	}
	found := make(elements)
	for i, key := range keys[:n] {
		found[key] = values[i]
	}
	return found
}
