//go:build e2e

package everyday

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/hosts"
)

// host runs the cluster's programs.
type host struct {
	*cluster
	*hosts.Host
	loaded *ebpf.Collection

	omitted        *program // The configuration lacks this program's map.
	options        string   // These replace the options of each program.
	changedDefault bool     // The loader has another value for one default than the cluster.
}

// boot gives the host a new boot ID and empty maps, and starts its agent.
func (h *host) boot() {
	h.NewBootID()
	h.load(emptyMaps)
	h.configure()
	h.Start()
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
			for client, value := range h.Elements(old.Maps[p.mapName]) {
				h.must(m.Put(client, value))
			}
		}
		if p.fill != nil {
			p.fill(h, m, h.want[p])
		}
		if pin := filepath.Join(h.Pins, p.mapName); how != reusedMaps {
			h.must(os.RemoveAll(pin))
			h.must(m.Pin(pin))
		}
	}
	if old != nil {
		old.Close()
	}
}

// configure writes the agent's configuration, for the programs' maps and for further pinned maps.
func (h *host) configure(further ...string) {
	text := "maps:\n"
	var settings string
	for _, p := range h.programs {
		settings += p.settings
		if p == h.omitted {
			continue
		}
		text += fmt.Sprintf("  - target: %q\n", filepath.Join(h.Pins, p.mapName))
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
	h.Configure(text + settings)
}
