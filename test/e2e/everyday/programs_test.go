//go:build e2e

package everyday

import (
	"encoding/binary"
	"time"

	"github.com/cilium/ebpf"
)

// elements is the content of a map, by client.
type elements map[uint32]uint64

// program is a program of bpf/programs.bpf.c with its model. Its functions change a host's map, and
// enter into want what all hosts must then have.
type program struct {
	mapName  string
	fields   string // the map's option, in YAML
	options  string // another option of the map, as a line of YAML
	settings string // what the agent needs beside the usual settings, as lines of YAML

	// visit does what happens on a host when a client comes.
	visit func(h *host, client uint32, want elements)

	// fill is what the loader writes at its start, if anything.
	fill func(h *host, m *ebpf.Map, want elements)
}

// regular is a client that sends to all hosts at the same time.
const regular = 1 << 30

// tracker changes a state through the pointer of a lookup.
var tracker = &program{mapName: "states", visit: func(h *host, client uint32, want elements) {
	const established = 2
	h.send("track", client, 1)
	want[client] = min(want[client]+1, established)
}}

// counter counts the packets of each client.
var counter = &program{mapName: "packets", fields: "value: count", visit: func(h *host, client uint32, want elements) {
	const packets = 7
	for _, from := range []uint32{client, regular} {
		h.send("count", from, packets)
		want[from] += packets
	}
}}

// quota is a counter that only a reset lowers.
var quota = &program{mapName: "packets", fields: "value: count up", visit: counter.visit}

// marker writes the same value for every packet.
var marker = &program{mapName: "seen", visit: func(h *host, client uint32, want elements) {
	for _, from := range []uint32{client, regular} {
		h.send("mark", from, 20)
		want[from] = 1
	}
}}

// allowlist has a loader that fills the map with the same defaults on all hosts, and with one key
// that the cluster has never had. The operator adds and removes other clients.
var allowlist = &program{
	mapName: "allowed",
	fill: func(h *host, m *ebpf.Map, want elements) {
		for _, client := range []uint32{regular, regular + 1, h.newClient()} {
			h.must(m.Put(client, uint64(1)))
			want[client] = 1
		}
		if h.changedDefault { // The cluster's value wins.
			h.must(m.Put(uint32(regular), uint64(2)))
		}
	},
	visit: func(h *host, client uint32, want elements) {
		if m := h.loaded.Maps["allowed"]; want[client] == 0 {
			h.must(m.Put(client, uint64(1)))
			want[client] = 1
		} else {
			h.must(m.Delete(client))
			delete(want, client)
		}
		h.send("filter", client, 1)
	},
}

// forgetful is an allowlist whose agents take a tombstone for old after seconds instead of an hour.
var forgetful = &program{mapName: "allowed", fill: allowlist.fill, visit: allowlist.visit, settings: "tombstone-min-age: " + forgetfulAge.String() + "\n"}

const forgetfulAge = 5 * time.Second

// expiring is an allowlist whose entries expire, though not during a test.
var expiring = &program{mapName: "allowed", fill: allowlist.fill, visit: allowlist.visit, options: "expire: 1h"}

// send passes packets of a client through one of the host's BPF programs.
func (h *host) send(function string, client uint32, packets int) {
	const sourceOffset = 26 // in an Ethernet frame with IPv4
	packet := make([]byte, 64)
	binary.NativeEndian.PutUint32(packet[sourceOffset:], client)
	for range packets { // With RunOptions.Repeat, a signal would restart the run and count packets twice.
		_, err := h.loaded.Programs[function].Run(&ebpf.RunOptions{Data: packet})
		h.must(err)
	}
}
