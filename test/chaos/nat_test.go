package chaos

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// Some stories have a NAT on each host. Its connections move from host to host, while both live and
// after one has died. A connection has a session, whose time and counter change with each packet,
// and which leads to an element for the answers. That one has a port out of a queue, and leads to
// the client, which several connections can share. A connection ends by a daemon's clean-up, which
// sees only the packets of its own host, or by the timer of its session.
//
// The law, whatever else happens in the story: a connection whose packets flow never loses an
// element on the host to which they flow. One whose packets have ended is gone everywhere within
// its time, and each queue then has each port once. Once all is well, no host gives out a port in
// use, also if two hosts gave out the same one.
//
// Some NATs count their ports up, or have them in a stack or a hash map. In some, packets change
// only the timer. In some stories, hosts crash and come back with empty maps, or one host at a time
// has all packets while the others are on standby. Where a host takes connections over, those count
// that its maps have at that moment.
const (
	natPin     = "/sys/fs/bpf/nat/"
	natPorts   = 12
	natRoom    = 5 // connections on some hosts
	natTimeout = 20 * time.Second
	natRefresh = 5 * time.Second
	natExpire  = 40 * time.Second

	natQueue  = natPin + "ports=key[0:4]"
	natCursor = natPin + "next=ntohl(key[0:4]) from 0 to 11"

	natDaemon = "daemon" // ends connections
	natTimer  = "timer"

	natStack = "stack" // has the free ports
	natSet   = "set"
)

// nat is the program on one host.
type nat struct {
	h                                 *chaosHost
	by                                string // natDaemon or natTimer
	sessions, answers, clients, ports *fake.Map
	counts                            bool                 // ports is no queue: it has the number of the next one
	list                              string               // see chaosStory
	timerOnly                         bool                 // likewise
	seen                              map[string]time.Time // by the daemon: the last packet of a session, or the session itself
	leaked                            []string             // see interrupted
}

func (h *chaosHost) addNAT(s *chaosStory) {
	add := func(name string, shape mapwatch.Shape) *fake.Map {
		shape.Target = natPin + name
		return h.kernel.AddMap(shape)
	}
	room := 0 // much
	if h.index%3 == 2 {
		room = natRoom
	}
	n := &nat{h: h, by: s.nat, counts: s.counts, list: s.list, timerOnly: s.timerOnly, seen: make(map[string]time.Time),
		sessions: add("sessions", mapwatch.Shape{ValueBytes: 16, MaxEntries: room}),
		answers:  add("answers", mapwatch.Shape{KeyBytes: 12, ValueBytes: 4}),
		clients:  add("clients", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4})}
	switch {
	case n.counts:
		n.ports = add("next", mapwatch.Shape{Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1})
	case n.list == natSet:
		n.ports = add("ports", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 2 * natPorts})
	case n.list == natStack:
		n.ports = add("ports", mapwatch.Shape{Type: mapwatch.TypeStack, ValueBytes: 4, MaxEntries: 2 * natPorts})
	default:
		n.ports = add("ports", mapwatch.Shape{Type: mapwatch.TypeQueue, ValueBytes: 4, MaxEntries: 2 * natPorts})
	}
	for i := 0; i < natPorts && !n.counts; i++ {
		if err := n.givePort(binary.BigEndian.AppendUint32(nil, uint32((i+4*h.index)%natPorts))); err != nil {
			panic(err)
		}
	}
	n.sessions.OnTimer(func(key, value []byte) { _ = n.forget(key, value) })
	h.nat = n
}

// natMaps is the configuration of a host. Not all hosts have the same.
func natMaps(s *chaosStory, host int) []node.MapConfig {
	by, free, apply := s.nat, natQueue, node.Apply("")
	if s.counts {
		free = natCursor
	}
	if s.standby {
		apply = node.ApplyTakeover
	}
	o := node.MapOptions{Fields: "value[0:8]: time\nvalue[8:12]: local", Keeps: "answers=value[12:16]+key",
		Deletes: node.DeletesNewest, Refresh: natRefresh, Expire: natExpire, Apply: apply}
	switch {
	case by == natTimer:
		o.Timer = natTimeout
	case host%3 == 1:
		o.Expire = 0
	}
	return []node.MapConfig{
		{Name: "clients", Target: natPin + "clients", MapOptions: node.MapOptions{Apply: apply}},
		{Name: "answers", Target: natPin + "answers", MapOptions: node.MapOptions{Keeps: "clients=value", Free: free, Apply: apply}},
		{Name: "sessions", Target: natPin + "sessions", MapOptions: o},
	}
}

// clientOf returns the client of a connection.
func clientOf(session []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, uint32(session[7]%3)+1)
}

// answerOf returns the key of the element for the answers.
func answerOf(session, value []byte) []byte { return append(bytes.Clone(value[12:16]), session...) }

// lacks returns which element of a connection the host lacks; "" if it has all.
func (n *nat) lacks(session []byte) (name string, key []byte) {
	value, there := n.sessions.Get(session)
	if !there {
		return "sessions", session
	}
	if _, there = n.answers.Get(answerOf(session, value)); !there {
		return "answers", answerOf(session, value)
	}
	if _, there = n.clients.Get(clientOf(session)); !there {
		return "clients", clientOf(session)
	}
	return "", nil
}

// nextPort returns the port that the next connection gets if the NAT counts.
func (n *nat) nextPort() uint32 {
	next, there := n.ports.Get(make([]byte, 4))
	if !there || binary.NativeEndian.Uint32(next) >= natPorts {
		return 0
	}
	return binary.NativeEndian.Uint32(next)
}

func (n *nat) givePort(port []byte) error {
	if n.list == natSet {
		return n.ports.Write(port, port, 0)
	}
	return n.ports.Push(port)
}

func (n *nat) takePort() ([]byte, error) {
	if n.list == natSet {
		free := n.free()
		if len(free) == 0 {
			return nil, mapwatch.ErrNotFound
		}
		port := free[4*n.h.index%len(free)]
		return port, n.ports.Remove(port, 0)
	}
	if !n.counts {
		return n.ports.Pop()
	}
	port := n.nextPort()
	return binary.BigEndian.AppendUint32(nil, port), n.ports.Poke(make([]byte, 4), binary.NativeEndian.AppendUint32(nil, port+1))
}

// free returns the ports that new connections may get.
func (n *nat) free() [][]byte {
	if n.counts {
		return [][]byte{binary.BigEndian.AppendUint32(nil, n.nextPort())}
	}
	if n.list != natSet {
		return n.ports.Free()
	}
	var free [][]byte
	for _, port := range slices.Sorted(maps.Keys(n.ports.Content())) {
		free = append(free, []byte(port))
	}
	return free
}

// connect begins a connection. It reports false if there is no port or no room.
func (n *nat) connect(session []byte) (bool, error) {
	port, err := n.takePort()
	if errors.Is(err, mapwatch.ErrNotFound) {
		return false, nil
	}
	value := append(make([]byte, 12), port...)
	binary.NativeEndian.PutUint64(value, uint64(time.Since(n.h.booted)))
	client := clientOf(session)
	if _, known := n.clients.Get(client); !known {
		err = n.clients.Write(client, client, 0)
	}
	err = errors.Join(err, n.answers.Write(answerOf(session, value), client, 0), n.sessions.Write(session, value, 0))
	if errors.Is(err, mapwatch.ErrFull) {
		return false, n.forget(session, value)
	}
	if err == nil && n.by == natTimer {
		err = n.sessions.StartTimer(session, natTimeout, true)
	}
	return err == nil, err
}

// packet lets a packet of a connection pass.
func (n *nat) packet(session []byte) error {
	value, _ := n.sessions.Get(session)
	binary.NativeEndian.PutUint64(value, uint64(time.Since(n.h.booted)))
	binary.NativeEndian.PutUint32(value[8:], binary.NativeEndian.Uint32(value[8:])+1)
	n.seen[string(session)] = time.Now()
	var err error
	if !n.timerOnly {
		err = n.sessions.Poke(session, value)
	}
	if n.by == natTimer && err == nil {
		if err = n.sessions.StartTimer(session, natTimeout, false); errors.Is(err, fake.ErrInvalid) {
			err = nil // another host began it
		}
	}
	return err
}

// forget deletes what belongs to a session that has ended, and gives its port back.
func (n *nat) forget(session, value []byte) error {
	if err := n.answers.Remove(answerOf(session, value), 0); errors.Is(err, mapwatch.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	client := clientOf(session)
	others := slices.Collect(maps.Values(n.answers.Content()))
	if !slices.Contains(others, string(client)) {
		_ = n.clients.Remove(client, 0) // it may be gone
	}
	if n.counts {
		return nil
	}
	if err := n.givePort(value[12:16]); !errors.Is(err, mapwatch.ErrFull) { // two hosts gave it out, and the other one's connection has ended
		return err
	}
	return nil
}

// clean is the daemon. It ends what looks idle: by the time in the map, or by the packets that it saw.
func (n *nat) clean() error {
	if n.by != natDaemon {
		return nil
	}
	content := n.sessions.Content()
	for _, key := range slices.Sorted(maps.Keys(content)) {
		session, value := []byte(key), []byte(content[key])
		if _, known := n.seen[key]; !known {
			n.seen[key] = time.Now()
		}
		idle := time.Since(n.seen[key])
		if n.h.index%2 == 0 {
			idle = time.Since(n.h.booted) - time.Duration(binary.NativeEndian.Uint64(value))
		}
		if idle > natTimeout {
			delete(n.seen, key)
			if err := errors.Join(n.sessions.Remove(session, 0), n.forget(session, value)); err != nil {
				return fmt.Errorf("clean-up: %w", err)
			}
		}
	}
	return nil
}

// route lets the packets of a connection come to a host from now on. A new connection begins there. One
// that the host does not have stays where it is.
func (c *chaosRun) route(connection int, to *chaosHost) error {
	if c.standby {
		to = c.active
	}
	at, known := c.traffic[connection]
	if !known {
		if begun, err := to.nat.connect(number(connection)); !begun || err != nil {
			return err
		}
	} else if name, _ := to.nat.lacks(number(connection)); at == nil || name != "" {
		return nil
	}
	c.traffic[connection] = to
	return to.nat.packet(number(connection))
}

// giveRoles does what keepalived does, until each agent has its role.
func (c *chaosRun) giveRoles() {
	for _, h := range c.hosts {
		role := node.RoleStandby
		if h == c.active {
			role = node.RoleActive
		}
		h.give(role)
	}
}

// give reports whether the host's agent has a role.
func (h *chaosHost) give(role node.Role) bool {
	if h.agent == nil || h.agent.leaving || h.agent.gate.killed.Load() {
		return false
	}
	if h.agent.role != role {
		if !h.agent.setRole(role) {
			return false
		}
		h.agent.role = role
	}
	return true
}

// setRole reports whether the agent took the role. If the agent is killed in the middle of a
// takeover, Node.SetRole does not return before the story ends. As in the HTTP API, a standby goes
// on when its caller gives up.
func (a *chaosAgent) setRole(role node.Role) bool {
	done := make(chan error, 1)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	var givenUp <-chan struct{}
	if role == node.RoleStandby {
		a.role, givenUp, ctx = "", ctx.Done(), context.WithoutCancel(ctx)
	}
	go func() {
		_, err := a.node.SetRole(ctx, role)
		done <- err
	}()
	for !a.gate.killed.Load() {
		select {
		case err := <-done:
			return err == nil
		case <-givenUp:
			return false
		case <-time.After(100 * time.Millisecond):
		}
	}
	return false
}

// takeOver lets the packets of all connections come to a host on standby. Connections that it does
// not know yet end.
func (c *chaosRun) takeOver(to *chaosHost) error {
	if !c.standby || to == c.active || !to.give(node.RoleActive) {
		return nil
	}
	c.active.give(node.RoleStandby)
	c.active = to
	for _, connection := range slices.Sorted(maps.Keys(c.traffic)) {
		if c.traffic[connection] == nil {
			continue
		}
		if name, _ := to.nat.lacks(number(connection)); name != "" {
			c.hangUp(connection)
			continue
		}
		if err := c.route(connection, to); err != nil {
			return err
		}
	}
	return nil
}

// natPackets lets a packet of each connection pass, and each daemon run.
func (c *chaosRun) natPackets() error {
	if c.standby {
		c.giveRoles()
	}
	for _, connection := range slices.Sorted(maps.Keys(c.traffic)) {
		h := c.traffic[connection]
		if h == nil {
			continue
		}
		if name, key := h.nat.lacks(number(connection)); name != "" {
			return fmt.Errorf("connection lost: packets of %d come to %s, which lacks %s %x: %s", connection, chaosID(h.index), name, key, h.tellElement(name, key))
		}
		if err := h.nat.packet(number(connection)); err != nil {
			return fmt.Errorf("packet: %w", err)
		}
	}
	for _, h := range c.hosts {
		if err := h.nat.clean(); err != nil {
			return err
		}
	}
	return nil
}

// givesOut says which host would give out a port in use; "" if none would.
func (c *chaosRun) givesOut() string {
	for _, h := range c.hosts {
		if h.nat == nil || h.nat.counts && h.hasOnlyOwn("answers") {
			continue
		}
		for key := range h.nat.answers.Content() {
			if slices.ContainsFunc(h.nat.free(), func(port []byte) bool { return string(port) == key[:4] }) {
				return fmt.Sprintf("%s would give out port %x of %x: %s", chaosID(h.index), key[:4], key[4:], h.tellElement("answers", []byte(key)))
			}
		}
	}
	return ""
}

// hasOnlyOwn reports whether the host wrote every entry of a map. Its agent then need not move a
// port counter.
func (h *chaosHost) hasOnlyOwn(name string) bool {
	if h.agent == nil {
		return false
	}
	ctx, cancel := soon()
	defer cancel()
	foreign := false
	err := h.agent.node.Entries(ctx, name, false, func(entries []node.Entry) error {
		foreign = foreign || slices.ContainsFunc(entries, func(e node.Entry) bool { return e.Node != chaosID(h.index) })
		return nil
	})
	return err == nil && !foreign
}

// interrupted notes writes to answers during which the agent was killed. It cannot delete an
// element and release its port in one step, so the ports of these deletes may leak: see
// docs/reference/limits.md.
func (n *nat) interrupted(ops []mapwatch.Op) {
	for i := range ops {
		if ops[i].Delete {
			n.leaked = append(n.leaked, string(ops[i].Key[:4]))
		}
	}
}

// checkNATs wants all connections gone, and all ports free.
func (c *chaosRun) checkNATs() error {
	for _, h := range c.hosts {
		for name, m := range map[string]*fake.Map{"sessions": h.nat.sessions, "answers": h.nat.answers, "clients": h.nat.clients} {
			for key := range m.Content() {
				return fmt.Errorf("connection left: %s has %s %x: %s", chaosID(h.index), name, key, h.tellElement(name, []byte(key)))
			}
		}
		if c.counts {
			continue
		}
		free := make(map[string]int)
		for _, port := range h.nat.free() {
			if free[string(port)]++; free[string(port)] > 1 {
				return fmt.Errorf("port twice: %s has %x", chaosID(h.index), port)
			}
		}
		for _, port := range h.nat.leaked {
			free[port] = 1
		}
		if len(free) != natPorts && !(c.standby && h.forgot) { // only that agent knew which ports it had taken out
			return fmt.Errorf("port lost: %s has %d of %d", chaosID(h.index), len(free), natPorts)
		}
	}
	return nil
}

// drawNAT gives some stories a NAT in place of the connection tracker. It has dice of its own, so
// the rest of the story stays as it is.
func (d *chaosDraw) drawNAT() {
	dice := rand.New(rand.NewPCG(d.seed, 11))
	if !d.tracks || dice.IntN(3) == 0 {
		return
	}
	d.tracks, d.nat = false, []string{natDaemon, natTimer}[dice.IntN(2)]
	for connection := range 2 + dice.IntN(8) {
		at := time.Duration(dice.Int64N(int64(d.length)))
		for range 1 + dice.IntN(5) {
			d.add(at, "route", connection, dice.IntN(d.members))
			at += time.Duration(dice.Int64N(int64(natExpire)))
		}
		if dice.IntN(3) == 0 {
			d.add(at, "hangUp", connection)
		}
	}
}

// drawNATEvents adds to the stories with a NAT. Each kind has dice of its own. The first 200
// stories stay as they are; for these kinds, make check tells the nat-*.txt in testdata.
func (d *chaosDraw) drawNATEvents() {
	if d.nat == "" || d.seed < 200 {
		return
	}
	dice := func(kind uint64) *rand.Rand { return rand.New(rand.NewPCG(d.seed, kind)) }
	d.counts = dice(12).IntN(4) == 0
	if !d.counts {
		d.list = []string{"", natStack, natSet}[dice(15).IntN(3)]
	}
	d.timerOnly = d.nat == natTimer && dice(16).IntN(2) == 0
	crashes := dice(13)
	for range max(0, crashes.IntN(4)-1) {
		at, host := time.Duration(crashes.Int64N(int64(d.length))), crashes.IntN(d.members)
		d.add(at, "crash", host)
		d.add(at+time.Duration(crashes.Int64N(int64(natExpire))), "start", host)
	}
	if dice := dice(14); dice.IntN(4) == 0 {
		d.standby = true
		for range 1 + dice.IntN(5) {
			d.add(time.Duration(dice.Int64N(int64(d.length))), "takeOver", dice.IntN(d.members))
		}
	}
}

// crash ends a host, which comes back with empty maps. The packets of its connections come to others.
func (c *chaosRun) crash(h *chaosHost) error {
	h.wanted = false
	if h.agent != nil {
		if err := c.kill(h); err != nil {
			return err
		}
	}
	c.history.unwatched(h.index)
	c.crashed = append(c.crashed, h.kernel)
	h.boot(&c.chaosStory, time.Now())
	if c.standby && h == c.active {
		for _, other := range c.hosts {
			if err := c.takeOver(other); err != nil || c.active != h {
				return err
			}
		}
	}
	for _, connection := range slices.Sorted(maps.Keys(c.traffic)) {
		if c.traffic[connection] != h {
			continue
		}
		c.hangUp(connection)
		has := func(other *chaosHost) bool {
			name, _ := other.nat.lacks(number(connection))
			return name == ""
		}
		if at := slices.IndexFunc(c.hosts, has); at >= 0 && !c.standby {
			c.traffic[connection] = c.hosts[at]
			if err := c.hosts[at].nat.packet(number(connection)); err != nil {
				return err
			}
		}
	}
	return nil
}

// hangUp ends the packets of a connection.
func (c *chaosRun) hangUp(connection int) {
	if _, known := c.traffic[connection]; known {
		c.traffic[connection] = nil
	}
}
