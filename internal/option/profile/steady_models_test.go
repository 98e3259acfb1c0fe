package profile_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func steadyModels() []steadyModel {
	return []steadyModel{
		{profile: "blixt", load: modelBlixt, capacity: 128},
		{profile: "bpftrace", load: modelBpftrace, capacity: 600, lingers: allLinger},
		{profile: "calico", load: modelCalico, capacity: 300, lingers: inheritedLinger},
		{profile: "cilium-dsr", load: modelCiliumDSR, capacity: 600},
		{profile: "cilium-egress", load: modelCiliumEgress, capacity: 600},
		{profile: "dnsdist", load: modelDnsdist, capacity: 200},
		{profile: "eupf", load: modelEUPF, capacity: 200},
		{profile: "katran", load: modelKatran(300, 0), capacity: 600, lingers: allLinger},
		{profile: "katran-v2", load: modelKatran(200, 880), capacity: 400, lingers: allLinger},
		{profile: "katran-v2", variant: ",default-sizes", load: modelKatran(600, 15), capacity: 1200, lingers: allLinger, tooSmall: true},
		{profile: "loxilb", load: modelLoxilb, capacity: 300, lingers: inheritedLinger},
		{profile: "nat64", load: modelNAT64, capacity: 254, collectsOnDemand: true},
		{profile: "xdp-filter", load: modelXDPFilter, capacity: 200},
	}
}

// The models ignore the errors of their maps, as programs do: an element may have been evicted.

// words are numbers of 4 bytes, by their offsets.
type words map[int]int

func (w words) bytes(size int) []byte {
	b := make([]byte, size)
	for at, n := range w {
		binary.NativeEndian.PutUint32(b[at:], uint32(n))
	}
	return b
}

// modelElement is one element of a connection, as this host's program writes it.
type modelElement struct {
	m          *fake.Map
	key, value []byte
}

func elementOf(m *fake.Map, key, value words) modelElement {
	return modelElement{m, key.bytes(m.Shape().KeyBytes), value.bytes(m.Shape().ValueBytes)}
}

// exists compares the bytes that the model has set. The others are times, states and counters.
func (e modelElement) exists() bool {
	value, found := e.m.Get(e.key)
	for i, b := range e.value {
		found = found && (b == 0 || b == value[i])
	}
	return found
}

// change writes through the pointer of a lookup.
func (e modelElement) change(f func(value []byte)) {
	if value, found := e.m.Get(e.key); found && e.m.Use(e.key) {
		f(value)
		_ = e.m.Poke(e.key, value)
	}
}

func (e modelElement) remove() {
	if e.m.Shape().IsArray() {
		_ = e.m.Write(e.key, make([]byte, len(e.value)), 0)
	} else {
		_ = e.m.Remove(e.key, 0)
	}
}

// flowModel is a program whose packets change the last element of a connection. Without expired, it
// deletes a connection when that closes.
type flowModel struct {
	h        *steadyHost
	elements func(*steadyFlow) []modelElement
	ports    int // If it is not 0, the key of the first element has one of so many ports.
	onPacket func(value []byte)
	onClose  func(value []byte)
	// idle returns the time since the last packet. It may be nil.
	idle    func(value []byte) time.Duration
	expired func(value []byte) bool
}

// stamping makes packets write the time in nanoseconds at an offset of the value.
func (p *flowModel) stamping(at int) *flowModel {
	p.onPacket = func(v []byte) { binary.NativeEndian.PutUint64(v[at:], uint64(p.h.uptime())) }
	p.idle = func(v []byte) time.Duration { return p.h.uptime() - time.Duration(binary.NativeEndian.Uint64(v[at:])) }
	return p
}

// closing makes the last packet set a state at an offset. The connection expires 10 s later.
func (p *flowModel) closing(at int) *flowModel {
	p.onClose = func(v []byte) { p.onPacket(v); v[at] = 1 }
	p.expired = func(v []byte) bool { return v[at] == 1 && p.idle(v) > 10*time.Second }
	return p
}

func (p *flowModel) last(f *steadyFlow) modelElement {
	all := p.elements(f)
	return all[len(all)-1]
}

func (p *flowModel) allocate(f *steadyFlow) bool {
	from := p.h.random.IntN(p.ports)
	for try := range 32 {
		f.port = (from + try*37) % p.ports
		first := p.elements(f)[0]
		if _, taken := first.m.Get(first.key); !taken {
			return true
		}
	}
	return false
}

func (p *flowModel) open(f *steadyFlow) bool {
	if p.ports > 0 && !p.allocate(f) {
		return false
	}
	all := p.elements(f)
	p.onPacket(all[len(all)-1].value)
	for i, e := range all {
		if e.m.Write(e.key, e.value, 0) != nil {
			removeElements(all[:i])
			return false
		}
	}
	return true
}

func removeElements(all []modelElement) {
	for _, e := range slices.Backward(all) {
		e.remove()
	}
}

func (p *flowModel) finds(f *steadyFlow) bool {
	all := p.elements(f)
	value, found := all[len(all)-1].m.Get(all[len(all)-1].key)
	return found && (p.idle == nil || p.idle(value).Abs() < 10*time.Hour) && // The uptimes are much further apart.
		!slices.ContainsFunc(all, func(e modelElement) bool { return !e.exists() })
}

func (p *flowModel) packet(f *steadyFlow) {
	all := p.elements(f)
	for _, e := range all {
		e.m.Use(e.key)
	}
	all[len(all)-1].change(p.onPacket)
}

func (p *flowModel) close(f *steadyFlow) {
	if p.expired == nil {
		removeElements(p.elements(f))
	} else {
		p.last(f).change(p.onClose)
	}
}

func (p *flowModel) hasExpired(f *steadyFlow) bool {
	e := p.last(f)
	value, found := e.m.Get(e.key)
	return found && p.expired(value)
}

func (p *flowModel) collect(f *steadyFlow) {
	if p.expired != nil && p.hasExpired(f) {
		removeElements(p.elements(f))
	}
}

// row returns this host's number for one of four servers or rules. The other host uses that number
// for another one.
func (h *steadyHost) row(n int) int { return 1 + (n+h.index)%4 }

func modelBlixt(h *steadyHost) steadyProgram {
	m := h.share(h.pin("LB_CONNECTIONS", mapwatch.TypeHash, 8, 24, 128), node.MapOptions{})
	return &flowModel{h: h, onPacket: func([]byte) {}, elements: func(f *steadyFlow) []modelElement {
		e := elementOf(m, words{0: f.id}, words{0: 1 + f.id%4})
		binary.NativeEndian.PutUint16(e.value[8:], uint16(h.ifindex()))
		return []modelElement{e}
	}}
}

// modelCalico has a forward element of type 1, which holds the key of the element that tracks the
// connection.
func modelCalico(h *steadyHost) steadyProgram {
	m := h.share(h.pin("cali_v4_ct4", mapwatch.TypeLRUHash, 16, 88, 600), node.MapOptions{})
	p := &flowModel{h: h, elements: func(f *steadyFlow) []modelElement {
		forward, tracking := elementOf(m, words{0: f.id, 4: 1}, words{24: f.id, 28: 2}), elementOf(m, words{0: f.id, 4: 2}, words{76: 1})
		forward.value[16], tracking.value[16] = 1, 2
		return []modelElement{forward, tracking}
	}}
	return calicoModel{p.stamping(8).closing(40)}
}

// calicoModel also writes the time of a packet to the forward element.
type calicoModel struct{ *flowModel }

func (p calicoModel) packet(f *steadyFlow) {
	for _, e := range p.elements(f) {
		e.change(p.onPacket)
	}
}

func modelDnsdist(h *steadyHost) steadyProgram {
	m := h.share(h.pin("addr-v4", mapwatch.TypeHash, 4, 16, 200), node.MapOptions{})
	return &flowModel{h: h, onPacket: func(v []byte) { v[0]++ }, elements: func(f *steadyFlow) []modelElement {
		return []modelElement{elementOf(m, words{0: f.id}, words{8: 1})}
	}}
}

func modelEUPF(h *steadyHost) steadyProgram {
	group := node.MapOptions{Group: "sessions"}
	far, qer := h.share(h.pin("far_map", mapwatch.TypeArray, 4, 20, 200), group), h.share(h.pin("qer_map", mapwatch.TypeArray, 4, 32, 200), group)
	pdr := h.share(h.pin("pdr_map_downlink_ip4", mapwatch.TypeHash, 4, 16, 200), group)
	p := &flowModel{h: h, ports: 200, elements: func(f *steadyFlow) []modelElement {
		return []modelElement{elementOf(far, words{0: f.port}, words{4: f.id}), elementOf(pdr, words{0: f.id}, words{0: f.port, 4: f.port}),
			elementOf(qer, words{0: f.port}, words{4: f.id})}
	}}
	return p.stamping(16)
}

func modelLoxilb(h *steadyHost) steadyProgram {
	m, rules := h.share(h.pin("ct_map", mapwatch.TypeHash, 48, 280, 600), node.MapOptions{}), h.pin("nat_map", mapwatch.TypeHash, 28, 88, 16)
	for n := range 4 {
		nodetest.WritePadded(h.t, rules, []byte{10, byte(n)}, words{4: h.row(n)}.bytes(8))
	}
	p := &flowModel{h: h, elements: func(f *steadyFlow) (all []modelElement) {
		for _, action := range []int{1, 2} {
			e := elementOf(m, words{0: f.id, 16: action}, words{224: 1 + f.id%7, 260: h.row(f.id)})
			e.value[0] = byte(action)
			binary.NativeEndian.PutUint16(e.value[24:], uint16(h.row(f.id)))
			all = append(all, e)
		}
		return all
	}}
	return p.stamping(216).closing(32)
}

// modelNAT64 models a program that never sees a connection close. Its timeout of two hours and the
// profile's refresh are both divided by 150.
func modelNAT64(h *steadyHost) steadyProgram {
	state := h.share(h.pin("v6_state_map", mapwatch.TypeHash, 16, 16, 254), node.MapOptions{Refresh: 2 * time.Second})
	reverse := h.share(h.pin("v4_reversemap", mapwatch.TypeHash, 4, 16, 254), node.MapOptions{})
	p := &flowModel{h: h, ports: 254, onClose: func([]byte) {}, elements: func(f *steadyFlow) []modelElement {
		return []modelElement{elementOf(reverse, words{0: f.port}, words{0: f.id}), elementOf(state, words{0: f.id}, words{8: f.port})}
	}}
	p.expired = func(v []byte) bool { return p.idle(v) > 48*time.Second }
	return p.stamping(0)
}

// modelXDPFilter has the flags of a rule on every CPU. The first CPU counts packets in the bits
// above them.
func modelXDPFilter(h *steadyHost) steadyProgram {
	m := h.share(h.pin("filter_ipv4", mapwatch.TypePerCPUHash, 4, 8, 200), node.MapOptions{})
	count := func(v []byte) { binary.NativeEndian.PutUint64(v, binary.NativeEndian.Uint64(v)+4<<6) }
	return &flowModel{h: h, onPacket: count, elements: func(f *steadyFlow) []modelElement {
		return []modelElement{{m, words{0: f.id}.bytes(4), bytes.Repeat(binary.NativeEndian.AppendUint64(nil, 1), m.Shape().CPUs)}}
	}}
}

// modelBpftrace counts the packets of each connection on the first CPU, and deletes no key.
func modelBpftrace(h *steadyHost) steadyProgram {
	m := h.share(h.pin("AT_packets", mapwatch.TypePerCPUHash, 8, 8, 600), node.MapOptions{})
	m.SetUses(code.Use{Member: code.Member{Bytes: 8}, Does: code.Adds})
	count := func(v []byte) { binary.NativeEndian.PutUint64(v, binary.NativeEndian.Uint64(v)+1) }
	return &flowModel{h: h, onPacket: count, onClose: count, expired: func([]byte) bool { return false },
		elements: func(f *steadyFlow) []modelElement {
			return []modelElement{{m, words{0: f.id}.bytes(8), make([]byte, m.Shape().ElementBytes())}}
		}}
}

// ciliumFlows sets the deadline of a connection with each packet: 8,000 s ahead, or 10 s after a close.
func ciliumFlows(h *steadyHost, elements func(*steadyFlow) []modelElement) *flowModel {
	set := func(v []byte, at int, ahead time.Duration) {
		binary.NativeEndian.PutUint32(v[at:], uint32((h.uptime()+ahead)/time.Second))
	}
	since := func(v []byte) time.Duration {
		return h.uptime() - time.Duration(binary.NativeEndian.Uint32(v))*time.Second
	}
	return &flowModel{h: h, elements: elements,
		onPacket: func(v []byte) { set(v, 32, 8000*time.Second); set(v, 48, 0) },
		onClose:  func(v []byte) { set(v, 32, 10*time.Second); set(v, 48, 0); v[36] = 3 },
		idle:     func(v []byte) time.Duration { return since(v[48:]) },
		expired:  func(v []byte) bool { return since(v[32:]) > 0 },
	}
}

func (f *steadyFlow) address() []byte { return []byte{10, 1, byte(1 + f.id/255), byte(1 + f.id%255)} }

// egressModel has an SNAT map as large as the map of connections, but with two elements for each.
// The sizes follow a node's memory, so the standby's maps are a little smaller.
type egressModel struct{ *flowModel }

func modelCiliumEgress(h *steadyHost) steadyProgram {
	size := 1200 - 2*h.index
	snat := h.share(h.pin("cilium_snat_v4_external", mapwatch.TypeLRUHash, 14, 40, size), node.MapOptions{Only: "value[32:36]=192.0.2.7"})
	tcp := h.share(h.pin("cilium_ct4_global", mapwatch.TypeLRUHash, 14, 56, size), node.MapOptions{})
	h.share(h.pin("cilium_ct_any4_global", mapwatch.TypeLRUHash, 14, 56, size/2), node.MapOptions{})
	server, egress, rest := []byte{203, 0, 113, 1}, []byte{192, 0, 2, 7}, []byte{1, 187, 156, 64, 6, 0}
	p := ciliumFlows(h, func(f *steadyFlow) []modelElement {
		pod, port := f.address(), binary.BigEndian.AppendUint16(nil, uint16(32768+f.port))
		return []modelElement{
			{snat, slices.Concat(egress, server, port, rest[:2], []byte{6, 1}), slices.Concat(make([]byte, 32), pod, rest[2:4], []byte{0, 0})},
			{snat, slices.Concat(server, pod, rest), slices.Concat(make([]byte, 32), egress, port, []byte{0, 0})},
			{tcp, slices.Concat(pod, server, rest), make([]byte, 56)},
		}
	})
	p.ports = 2048
	return egressModel{p}
}

// collect follows the outgoing SNAT element to the element for replies, and deletes that even if
// another connection has the port by now.
func (p egressModel) collect(f *steadyFlow) {
	if all := p.elements(f); p.hasExpired(f) {
		if all[2].remove(); all[1].exists() {
			removeElements(all[:2])
		}
	}
}

// dsrModel has a service with sessionAffinity, whose elements nothing collects. Health checks use
// the node's NodePort, and a roll-out removes a backend: on the owner at second 30, and on the
// standby with its first collection.
type dsrModel struct {
	*flowModel
	affinity, backends *fake.Map
}

const dsrNodePort, dsrOldBackend = 5, 5

func modelCiliumDSR(h *steadyHost) steadyProgram {
	tcp := h.share(h.pin("cilium_ct4_global", mapwatch.TypeLRUHash, 14, 56, 600-h.index), node.MapOptions{Only: "key[13:14]=4 and key[0:4]=198.51.100.0/24"})
	p := dsrModel{affinity: h.share(h.pin("cilium_lb4_affinity", mapwatch.TypeLRUHash, 16, 16, 180), node.MapOptions{}),
		backends: h.pin("cilium_lb4_backends_v3", mapwatch.TypeHash, 4, 12, 180)}
	services, service := h.pin("cilium_lb4_services_v2", mapwatch.TypeHash, 12, 12, 180), []byte{198, 51, 100, 1}
	nodetest.WritePadded(h.t, services, service, []byte{7: byte(h.row(0))})
	nodetest.WritePadded(h.t, services, []byte{192, 0, 2, byte(1 + h.index)}, []byte{7: dsrNodePort})
	for n, number := range []int{h.row(0), h.row(1), h.row(2), h.row(3), dsrOldBackend} {
		nodetest.WritePadded(h.t, p.backends, words{0: number}.bytes(4), []byte{10, 0, 0, byte(n)})
	}
	p.flowModel = ciliumFlows(h, func(f *steadyFlow) []modelElement {
		e := modelElement{tcp, slices.Concat(service, f.address(), []byte{156, 64, 0, 80, 6, 4}), words{8: h.row(f.id)}.bytes(56)}
		e.value[39] = byte(h.row(0))
		return []modelElement{e}
	})
	return p
}

func (p dsrModel) choice(client, service, backend int) modelElement {
	e := elementOf(p.affinity, words{0: client}, words{8: backend})
	e.key[9] = byte(service)
	return e
}

func (p dsrModel) choiceOf(f *steadyFlow) modelElement {
	return p.choice(f.id%100, p.h.row(0), p.h.row(f.id))
}

func (p dsrModel) open(f *steadyFlow) bool {
	choices := []modelElement{p.choiceOf(f), p.choice(f.opens/10, dsrNodePort, 1)}
	if f.id == 1 {
		choices = append(choices, p.choice(100, p.h.row(0), dsrOldBackend))
	}
	if f.opens == 30 {
		p.rollOut()
	}
	for _, e := range choices {
		binary.NativeEndian.PutUint64(e.value, uint64(p.h.uptime()/time.Second))
		_ = e.m.Write(e.key, e.value, 0)
	}
	return p.flowModel.open(f)
}

func (p dsrModel) finds(f *steadyFlow) bool { return p.flowModel.finds(f) && p.choiceOf(f).exists() }

func (p dsrModel) collect(f *steadyFlow) {
	if p.flowModel.collect(f); f.id == 1 {
		p.rollOut()
	}
}

func (p dsrModel) rollOut() { _ = p.backends.Remove(words{0: dsrOldBackend}.bytes(4), 0) }

// katranModel has a map for each of two cores, and may have fallback maps. It deletes nothing, and
// only UDP flows have a time. A connection reaches another core on each host.
type katranModel struct {
	h             *steadyHost
	own, fallback []*fake.Map
}

func modelKatran(coreEntries, fallbackEntries int) func(*steadyHost) steadyProgram {
	return func(h *steadyHost) steadyProgram {
		inner := func(outer string, valueBytes, entries int) (maps []*fake.Map) {
			for core := range 2 {
				maps = append(maps, h.pin(fmt.Sprint(outer, core), mapwatch.TypeLRUHash, 40, valueBytes, entries))
			}
			h.Kernel.SetInner(steadyDir+outer, maps...)
			return maps
		}
		p := katranModel{h: h, own: inner("lru_mapping", 16, coreEntries)}
		c := node.MapConfig{Name: "lru_mapping", Target: steadyDir + "lru_mapping/*", MapOptions: node.MapOptions{Profile: h.profile}}
		if fallbackEntries > 0 {
			p.fallback, c.Into = inner("global_lru_maps", 4, fallbackEntries), steadyDir+"global_lru_maps/*"
		}
		h.Config.Maps, h.shared = []node.MapConfig{c}, p.own
		reals := h.pin("reals", mapwatch.TypeArray, 4, 20, 8)
		for n := range 4 {
			nodetest.WritePadded(h.t, reals, words{0: p.real(n)}.bytes(4), []byte{10, 0, 0, byte(n)})
		}
		return p
	}
}

func (p katranModel) real(n int) int {
	if p.h.profile == "katran" { // It needs equal numbers.
		return 1 + n%4
	}
	return p.h.row(n)
}

func (p katranModel) in(maps []*fake.Map, f *steadyFlow) modelElement {
	return elementOf(maps[(f.id+p.h.index)%2], words{0: f.id}, words{0: p.real(f.id)})
}

func (p katranModel) stamp(f *steadyFlow, value []byte) {
	if !f.leavesNoTime {
		binary.NativeEndian.PutUint64(value[8:], uint64(p.h.uptime()))
	}
}

func (p katranModel) open(f *steadyFlow) bool {
	f.leavesNoTime = p.h.random.IntN(3) > 0
	e := p.in(p.own, f)
	p.stamp(f, e.value)
	return e.m.Write(e.key, e.value, uint32(slices.Index(p.own, e.m))) == nil
}

func (p katranModel) finds(f *steadyFlow) bool {
	return p.in(p.own, f).exists() || p.fallback != nil && p.in(p.fallback, f).exists()
}

func (p katranModel) packet(f *steadyFlow) {
	if e := p.in(p.own, f); e.exists() {
		e.change(func(v []byte) { p.stamp(f, v) })
	} else {
		f.leavesNoTime = p.in(p.fallback, f).m.Use(e.key)
	}
}

func (katranModel) close(*steadyFlow) {}

func (katranModel) collect(*steadyFlow) {}
