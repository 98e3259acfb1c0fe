package chaos

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// A twin imitates a real program and its cleanup. It knows nothing of agents, keeps all state in
// its maps, and reads only its own host's monotonic clock. Like a real program, it ignores the
// errors of its writes: the next packet shows the damage.
const (
	twinPin     = "/sys/fs/bpf/twin/"
	twinTimeout = 30 * time.Second // after which each twin deletes an idle connection
	twinPorts   = 64
	twinClients = 24
	twinRoom    = 1024 // of each table, which never fills up

	twinNAT      = "nat"
	twinTimerNAT = "timer-nat"
	twinFirewall = "firewall"
	twinBalancer = "balancer"
	twinNumbered = "numbered"

	twinUsers = "users" // the only table that holds no connections: a loader fills it
)

// twinProgram is a program on one host.
type twinProgram interface {
	// packet passes a packet of a connection, and its answer. A connection that the program does
	// not know begins.
	packet(connection int) delivery
	// close ends a connection at once, as its last packet does.
	close(connection int)
	// clean runs the cleanup daemon once.
	clean()
}

// delivery is what a program did with a packet.
type delivery struct {
	begun       bool   // the program did not know the connection
	translation string // the public address, the backend or the user
	dropped     string // why the packet or its answer did not pass; "": both did
}

// twin is a loaded program with its maps.
type twin struct {
	twinProgram
	kernel *fake.Kernel
	booted time.Time
	tables map[string]twinTable
}

// twinTable is a map with its types.
type twinTable struct {
	*fake.Map
	key, value layout.Layout
}

// loadTwin loads a program into a kernel whose monotonic clock was 0 at booted.
func loadTwin(kind string, kernel *fake.Kernel, booted time.Time) (*twin, error) {
	t := &twin{kernel: kernel, booted: booted, tables: make(map[string]twinTable)}
	switch kind {
	case twinNAT, twinTimerNAT:
		t.twinProgram = newNATTwin(t, kind == twinTimerNAT)
	case twinFirewall:
		t.twinProgram = newFirewallTwin(t)
	case twinBalancer:
		t.twinProgram = newBalancerTwin(t)
	case twinNumbered:
		t.twinProgram = newNumberedTwin(t)
	default:
		return nil, fmt.Errorf("no such twin: %s", kind)
	}
	return t, nil
}

func (t *twin) uptime() time.Duration { return time.Since(t.booted) }

// addTable adds a map into which the program inserts. uses are what else the program's code shows.
func (t *twin) addTable(name string, shape mapwatch.Shape, key, value layout.Layout, uses ...code.Use) *fake.Map {
	shape.Target, shape.KeyBytes, shape.ValueBytes, shape.MaxEntries = twinPin+name, key.Bytes, value.Bytes, twinRoom
	m := t.kernel.AddMap(shape)
	m.SetLayouts(key, value)
	m.SetUses(append(uses, code.Use{Member: code.Member{Key: true, Bytes: key.Bytes}, Does: code.Inserts})...)
	t.tables[name] = twinTable{m, key, value}
	return m
}

func structOf(members ...layout.Field) layout.Layout {
	l := layout.Layout{Kind: layout.Struct, Fields: members}
	for i := range members {
		members[i].Offset = 8 * l.Bytes
		l.Bytes += members[i].Layout.Bytes
	}
	return l
}

func unsigned(name string, size int) layout.Field {
	return layout.Field{Name: name, Layout: layout.Layout{Kind: layout.Int, Type: fmt.Sprint("__u", 8*size), Bytes: size}}
}

// storesClock says that packets store the clock, in units of tick, in a member of the value.
func storesClock(at, size int, does code.Doing, tick time.Duration) code.Use {
	return code.Use{Member: code.Member{At: at, Bytes: size}, Does: does, Unit: code.Unit{By: uint64(tick)}, InPlace: true}
}

// countsAt says that packets count in a member of the value.
func countsAt(at int) code.Use {
	return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: code.Adds, InPlace: true}
}

func flowLayout() layout.Layout {
	return structOf(unsigned("client", 4), unsigned("server", 4), unsigned("client_port", 4))
}

func flowKey(connection int) []byte {
	return slices.Concat([]byte{10, 0, 0, byte(2 + connection%twinClients)}, []byte{198, 51, 100, byte(1 + connection%5)}, u32(33000+connection*7919%20000))
}

func u32(n int) []byte { return binary.NativeEndian.AppendUint32(nil, uint32(n)) }

func get64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }

func put64[N uint64 | time.Duration](b []byte, n N) { binary.NativeEndian.PutUint64(b, uint64(n)) }

// each calls fn with the elements of a map, in the order of their keys.
func each(m *fake.Map, fn func(key, value []byte)) {
	content := m.Content()
	for _, key := range slices.Sorted(maps.Keys(content)) {
		fn([]byte(key), []byte(content[key]))
	}
}

// natTwin has a session for each connection, and a reverse element that no packet changes. Ports
// come from a queue. A daemon ends idle sessions by their time, or else a bpf_timer does, and
// packets change nothing but that timer.
type natTwin struct {
	*twin
	sessions, reverse, ports *fake.Map
	timer                    bool
}

func newNATTwin(t *twin, timer bool) *natTwin {
	n := &natTwin{twin: t, timer: timer}
	address, port := unsigned("address", 4), unsigned("port", 4)
	if timer {
		value := structOf(layout.Field{Name: "timer", Layout: layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16}}, address, port)
		element := code.Member{Key: true, Bytes: flowLayout().Bytes}
		n.sessions = t.addTable("sessions", mapwatch.Shape{}, flowLayout(), value,
			code.Use{Member: element, Does: code.DeletesByTimer}, code.Use{Member: element, Does: code.TimesOut, After: twinTimeout})
		n.sessions.OnTimer(func(_, value []byte) { n.release(value) })
	} else {
		value := structOf(unsigned("last_seen", 8), unsigned("packets", 8), address, port)
		n.sessions = t.addTable("sessions", mapwatch.Shape{}, flowLayout(), value, storesClock(0, 8, code.StoresClock, 1), countsAt(8))
	}
	n.reverse = t.addTable("reverse", mapwatch.Shape{}, structOf(address, port), flowLayout())
	n.ports = t.kernel.AddMap(mapwatch.Shape{Target: twinPin + "ports", Type: mapwatch.TypeQueue, ValueBytes: 4, MaxEntries: 2 * twinPorts})
	for i := range twinPorts {
		_ = n.ports.Push(u32(20000 + i))
	}
	return n
}

func (n *natTwin) packet(connection int) (d delivery) {
	key := flowKey(connection)
	value, known := n.sessions.Get(key)
	store := n.sessions.Poke
	if d.begun = !known; d.begun {
		port, err := n.ports.Pop()
		if err != nil {
			return delivery{dropped: "no port is free"}
		}
		value = slices.Concat(make([]byte, 16), []byte{192, 0, 2, 1}, port)
		_ = n.reverse.Write(value[16:], key, 0)
		store = func(key, value []byte) error { return n.sessions.Write(key, value, 0) }
	}
	if !n.timer {
		put64(value, n.uptime())
		put64(value[8:], get64(value[8:])+1)
	}
	_ = store(key, value)
	if n.timer {
		_ = n.sessions.StartTimer(key, twinTimeout, d.begun)
	}
	d.translation = string(value[16:])
	if client, _ := n.reverse.Get(value[16:]); !bytes.Equal(client, key) {
		d.dropped = fmt.Sprintf("reverse %x leads to %q", value[16:], fmt.Sprintf("%x", client))
	}
	return d
}

func (n *natTwin) close(connection int) {
	if value, known := n.sessions.Get(flowKey(connection)); known {
		n.end(flowKey(connection), value)
	}
}

func (n *natTwin) end(key, value []byte) {
	_ = n.sessions.Remove(key, 0)
	n.release(value)
}

// release deletes the reverse element of a session, and releases its port.
func (n *natTwin) release(value []byte) {
	if n.reverse.Remove(value[16:], 0) == nil {
		_ = n.ports.Push(value[20:])
	}
}

func (n *natTwin) clean() {
	each(n.sessions, func(key, value []byte) {
		if !n.timer && uint64(n.uptime())-get64(value) > uint64(twinTimeout) { // a time in the future wraps around, as in C
			n.end(key, value)
		}
	})
}

// firewallTwin has an element for each direction, each with a time and a cleanup of its own: an
// expiry, and the milliseconds of the last answer. Only clients that have logged in may pass. The
// loader of each host makes a blank element for each client.
type firewallTwin struct {
	*twin
	flows, replies, users *fake.Map
}

func newFirewallTwin(t *twin) *firewallTwin {
	f := &firewallTwin{twin: t,
		flows: t.addTable("flows", mapwatch.Shape{}, flowLayout(), structOf(unsigned("expires", 8), unsigned("packets", 8), unsigned("user", 4), unsigned("rule", 4)),
			storesClock(0, 8, code.StoresEnd, 1), countsAt(8)),
		replies: t.addTable("replies", mapwatch.Shape{}, structOf(unsigned("server", 4), unsigned("client", 4), unsigned("client_port", 4)), structOf(unsigned("last_ms", 8)),
			storesClock(0, 8, code.StoresClock, time.Millisecond)),
		users: t.addTable(twinUsers, mapwatch.Shape{}, structOf(unsigned("client", 4)), structOf(unsigned("until", 8), unsigned("id", 4), unsigned("spare", 4)))}
	f.users.SetUses(code.Use{Member: code.Member{Bytes: 8}, Does: code.ComparesClock, Unit: code.Unit{By: 1}})
	for client := range twinClients {
		_ = f.users.Write(flowKey(client)[:4], slices.Concat(make([]byte, 8), u32(7000+client), u32(0)), 0)
	}
	return f
}

func replyKey(flow []byte) []byte { return slices.Concat(flow[4:8], flow[:4], flow[8:]) }

// logIn lets a client pass for eight hours, unless it may pass already.
func (f *firewallTwin) logIn(client []byte) {
	if user, known := f.users.Get(client); known && get64(user) <= uint64(f.uptime()) {
		put64(user, f.uptime()+8*time.Hour)
		_ = f.users.Write(client, user, 0)
	}
}

func (f *firewallTwin) packet(connection int) (d delivery) {
	key, reply := flowKey(connection), make([]byte, 8)
	value, known := f.flows.Get(key)
	if d.begun = !known; d.begun {
		f.logIn(key[:4])
	}
	user, known := f.users.Get(key[:4])
	if !known || get64(user) <= uint64(f.uptime()) {
		return delivery{dropped: fmt.Sprintf("users %x is %q: the client is not logged in", key[:4], fmt.Sprintf("%x", user))}
	}
	if d.begun {
		value = slices.Concat(make([]byte, 16), user[8:12], u32(1+connection%3))
	}
	put64(value, f.uptime()+twinTimeout)
	put64(value[8:], get64(value[8:])+1)
	put64(reply, f.uptime()/time.Millisecond)
	if d.begun {
		_ = f.replies.Write(replyKey(key), reply, 0)
		_ = f.flows.Write(key, value, 0)
	}
	_ = f.flows.Poke(key, value)
	if d.translation = string(value[16:]); f.replies.Poke(replyKey(key), reply) != nil {
		d.dropped = fmt.Sprintf("replies %x is missing", replyKey(key))
	}
	return d
}

func (f *firewallTwin) close(connection int) {
	_ = f.flows.Remove(flowKey(connection), 0)
	_ = f.replies.Remove(replyKey(flowKey(connection)), 0)
}

func (f *firewallTwin) clean() {
	each(f.flows, func(key, value []byte) {
		if get64(value) < uint64(f.uptime()) {
			_ = f.flows.Remove(key, 0)
		}
	})
	each(f.replies, func(key, value []byte) {
		if uint64(f.uptime()/time.Millisecond)-get64(value) > uint64(twinTimeout/time.Millisecond) {
			_ = f.replies.Remove(key, 0)
		}
	})
}

// balancerTwin gives each connection the next backend, and remembers it in an LRU map with the
// second of the last packet.
type balancerTwin struct {
	*twin
	flows  *fake.Map
	turns  int
	choose func(turn int) (backend []byte)
}

func newBalancerTwin(t *twin) *balancerTwin {
	return &balancerTwin{twin: t, choose: serverAddress, flows: t.addTable("flows", mapwatch.Shape{Type: mapwatch.TypeLRUHash, EvictsFrom: twinRoom / 2}, flowLayout(),
		structOf(unsigned("last_second", 4), unsigned("backend", 4), unsigned("bytes", 8)), storesClock(0, 4, code.StoresClock, time.Second), countsAt(8))}
}

func (b *balancerTwin) packet(connection int) delivery {
	key := flowKey(connection)
	value, known := b.flows.Get(key)
	if !known {
		b.turns++
		value = slices.Concat(u32(0), b.choose(b.turns), make([]byte, 8))
	}
	copy(value, u32(int(b.uptime()/time.Second)))
	put64(value[8:], get64(value[8:])+1500)
	if !known {
		_ = b.flows.Write(key, value, 0)
	}
	_ = b.flows.Poke(key, value)
	return delivery{begun: !known, translation: string(value[4:8])}
}

func (b *balancerTwin) close(connection int) { _ = b.flows.Remove(flowKey(connection), 0) }

func (b *balancerTwin) clean() {
	each(b.flows, func(key, value []byte) {
		if int32(uint32(b.uptime()/time.Second)-binary.NativeEndian.Uint32(value)) > int32(twinTimeout/time.Second) { // a time in the future never ends
			_ = b.flows.Remove(key, 0)
		}
	})
}
