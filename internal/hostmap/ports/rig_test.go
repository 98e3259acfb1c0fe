package ports

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

const (
	mapPin     = "/sys/fs/bpf/connections"
	counterPin = "/sys/fs/bpf/next_port"
)

// host is a fake Replica. Both the key and the value of a connection are its port, in 4 bytes.
type host struct {
	*Allocators
	t           testing.TB
	kernel      *fake.Kernel
	connections *fake.Map
	loop        sync.Mutex   // simulates the event loop's lock, for calls from timers
	now         atomic.Int64 // the boot clock; it advances between events, so nothing is throttled
	state       State
	replicates  string // the result of Replicates
}

func newHost(t testing.TB) *host {
	h := &host{t: t}
	h.kernel = fake.NewKernel(h.now.Load)
	t.Cleanup(func() { h.kernel.Close() })
	h.connections = h.kernel.AddMap(mapwatch.Shape{Target: mapPin, KeyBytes: 4, ValueBytes: 4, MaxEntries: 1000})
	h.state = State{Self: "self", Store: crdt.NewStore(4, 4), Live: true}
	return h
}

func config(t testing.TB, free string) Config {
	allocators, err := option.ParseFree(free)
	if err != nil {
		t.Fatal(err)
	}
	return Config{Allocators: allocators}
}

func (h *host) open(free string) {
	m, err := h.kernel.Open(mapPin)
	h.must(err)
	h.Allocators, err = Open(h.kernel, m, config(h.t, free))
	h.must(err)
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) maintain() {
	h.now.Add(int64(tick))
	h.Maintain(h)
}

func port(n uint32) []byte { return binary.LittleEndian.AppendUint32(nil, n) }

// receive simulates the arrival of a remote connection, and receiveDelete the arrival of its delete.
func (h *host) receive(n uint32)       { h.merge(crdt.Entry{Key: port(n), Value: port(n)}, "other") }
func (h *host) receiveDelete(n uint32) { h.merge(crdt.Entry{Key: port(n), Deleted: true}, "other") }

// merge stores and applies a winning entry, as the event loop would.
func (h *host) merge(e crdt.Entry, member string) {
	h.loop.Lock()
	defer h.loop.Unlock()
	h.now.Add(int64(tick))
	e.Version = crdt.Version{Member: member, Time: crdt.Timestamp{Wall: h.kernel.Now()}}
	slot, _, err := h.state.Store.Merge(e)
	h.must(err)
	switch {
	case member == h.state.Self:
		h.state.LocalChanges++
	case h.state.Standby:
		h.state.Held, _ = h.state.Store.Len()
	default:
		h.Apply([]mapwatch.Op{{Key: e.Key, Value: e.Value, Delete: e.Deleted}})
	}
	h.Follow(h, []crdt.Slot{slot}, member != h.state.Self)
}

func (h *host) Snapshot() State               { return h.state }
func (h *host) Filled() bool                  { return true }
func (h *host) Watermark() int64              { return h.kernel.Now() }
func (h *host) HostKey(key []byte) []byte     { return key }
func (h *host) HostValue(value []byte) []byte { return value }

func (h *host) Waiting(slot crdt.Slot) (held, queued bool) {
	e, ok := h.state.Store.At(slot)
	_, present := h.connections.Get(e.Key)
	return ok && !e.Deleted && h.state.Standby, ok && e.Deleted && present
}

func (h *host) Replicates(uint32, schema.Counter) (string, bool) {
	return h.replicates, h.replicates != ""
}

func (h *host) Call(f func()) {
	h.loop.Lock()
	defer h.loop.Unlock()
	f()
}
