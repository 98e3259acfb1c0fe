package code

import (
	"math"
	"math/bits"
	"slices"
	"strings"
)

// inEvent is what a pointer into a ring buffer leads to. Events are for people and daemons.
const inEvent = "event"

// tailCall is the number that the kernel shows in place of an address.
const tailCall = 12

// packetArguments returns how many arguments a function has that only reads or changes the packet,
// or 0 for any other.
func packetArguments(name string) int {
	for i, parts := range [][]string{
		{"vlan_pop", "get_hash_recalc", "set_hash_invalid", "get_buff_len", "ecn_set_ce", "get_pay_offset"},
		{"xdp_adjust_", "pull_data", "change_type", "set_hash", "csum_update", "csum_level", "skb_load_helper"},
		{"change_tail", "change_head", "change_proto", "vlan_push"},
		{"adjust_room"},
		{"csum_replace"},
	} {
		if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) }) {
			return i + 1
		}
	}
	return 0
}

// length returns the number of bytes that an argument says, or else the most that are likely.
func length(size operand, likely int) (bytes int, known bool) {
	if size.isConstant() && size.n >= 0 && size.n <= math.MaxUint16 {
		return int(size.n), true
	}
	return likely, false
}

// call follows a call of a function of the kernel.
func (r *Reader) call(s *state, ins Instruction) {
	name, _, _ := strings.Cut(r.Call(ins.Imm), ".") // of several copies
	if name == "arch_bpf_timed_may_goto" {          // The kernel inserts this call into loops, and it keeps all registers.
		return
	}
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
	}
	var a [6]operand
	for i := range a {
		a[i] = s.operand(uint8(i))
	}
	result := operand{value: unknown, from: r.sets.mix()}
	switch to := a[1]; {
	case name == "bpf_ktime_get_ns", name == "bpf_ktime_get_boot_ns", name == "bpf_ktime_get_coarse_ns":
		result = r.clock(false)
	case name == "bpf_jiffies64":
		result = r.clock(true)
	case has("_elem") && to.kind == mapPointer && r.callMap(s, has, a, &result):
	case has("ringbuf_reserve"):
		result.value = value{kind: kernelPointer, in: inEvent}
	case name == "bpf_timer_set_callback" && a[2].kind == function && to.kind == valuePointer:
		caller := r.timer
		r.timer = to.of
		r.callback(s, a[2].at, r.element(to.value)...)
		r.timer = caller
	case name == "bpf_timer_start" && to.kind == valuePointer: // A callback can restart its timer with a longer timeout.
		r.noteTimer(to.value, a[2].value, a[3].value)
		fallthrough
	case name == "bpf_timer_start":
		r.use(decides, a[2].from[:]...)
		if a[3].isConstant() && a[3].n&1 != 0 { // BPF_F_TIMER_ABS
			r.weigh(a[2].from, r.clock(false).from)
		}
	case name == "bpf_loop" && a[2].kind == function:
		r.use(decides, to.from[:]...)
		r.callback(s, a[2].at, result, a[3])
	case ins.Imm == tailCall, has("tail_call"):
		r.use(decides, append(a[2].from[:], a[3].from[:]...)...)
	case has("redirect") && !has("bpf_sk_", "bpf_msg_"):
		r.use(decides, to.from[:]...)
		if has("_map") { // a key may be an index, or the number of a port or CPU
			r.use(Escapes, a[2].from[:]...)
			break
		} else if has("clone") {
			to = a[2]
		}
		r.read(to.value)
		r.use(IsInterface, to.from[:]...)
		if bytes, _ := length(a[3], 0); has("neigh") {
			r.use(Sends, r.sources(s, a[2], 0, bytes)...)
		}
	case has("fib_lookup"):
		r.lookUpRoute(s, a[2])
	case has("load_bytes"):
		if bytes, known := length(a[4], 0); known {
			r.store(s, a[3], 0, unknown, r.sets.packetBytes(bytes))
		}
		r.use(decides, append(a[2].from[:], a[4].from[:]...)...)
	case has("store_bytes"):
		bytes, known := length(a[4], mostPassed)
		if known && bytes > 0 {
			r.read(r.load(s, a[3].value, 0, bytes))
		}
		r.use(Sends, r.sources(s, a[3], 0, bytes)...)
		r.use(decides, append(a[2].from[:], a[4].from[:]...)...)
	case has("csum_diff"):
		before, _ := length(a[2], mostPassed)
		after, _ := length(a[4], mostPassed)
		result.from = r.sets.mix(slices.Concat(r.sources(s, to, 0, before), r.sources(s, a[3], 0, after), a[5].from[:])...)
	case packetArguments(name) > 0:
		for _, argument := range a[2 : packetArguments(name)+1] {
			r.use(Sends, argument.from[:]...)
		}
	case has("sk_lookup", "skc_lookup", "sk_assign"):
		bytes, _ := length(a[3], mostPassed)
		r.use(decides, r.sources(s, a[2], 0, bytes)...)
		result.from = r.sets.number(source{origin: fromHost}, len(lanes{}))
	case has("sk_release", "output", "printk", "ringbuf_", "spin_", "bpf_timer_init", "bpf_timer_cancel", "rnd_u32", "prandom", "ktime_get_tai", "ktime_get_real", "rcu_read"):
	default:
		result.from = r.sets.number(source{origin: fromHost}, len(lanes{}))
		r.escape(s, a[1:], result.from[0])
		isStackBuffer := to.isExact() && to.kind == stackPointer
		if bytes, known := length(a[2], 0); known && isStackBuffer && has("probe_read", "copy_from_user", "get_current_comm") {
			r.store(s, to, 0, unknown, slices.Repeat([]set{result.from[0]}, bytes)) // These fill their buffer even if they fail.
		}
	}
	s.called(result)
}

func (r *Reader) clock(jiffies bool) operand {
	return operand{value: value{clock: 1, unit: Unit{jiffies, 1}}, from: r.sets.number(source{origin: fromClock, jiffies: jiffies}, len(lanes{}))}
}

// element returns the arguments of a callback for an element: the map, the key and the value.
func (r *Reader) element(of value) (arguments []operand) {
	for _, k := range []kind{mapPointer, keyPointer, valuePointer} {
		arguments = append(arguments, r.pointer(value{kind: k, of: of.of, inner: of.inner}))
	}
	return arguments
}

// callMap follows an operation on a map, and reports whether it is a known one. has tests the name
// of the function.
func (r *Reader) callMap(s *state, has func(...string) bool, a [6]operand, result *operand) bool {
	to := a[1]
	known := r.table(a[1].value)
	isMap := to.inner || !known.Outer
	key := member{of: to.of, key: true, bytes: known.KeyBytes}
	all := member{of: to.of, bytes: known.ValueBytes}
	result.from = r.pointer(value{of: to.of}).from
	switch {
	case has("lookup"):
		result.value = value{kind: valuePointer, of: to.of, inner: to.inner}
		if has("__htab_map_lookup_elem", "rhtab_lookup_elem") {
			result.kind = elementOf
		} else if !isMap {
			result.kind = mapPointer
			result.inner = true
		}
		if isMap {
			r.pass(s, a[2], key)
		} else {
			r.use(decides, r.sources(s, a[2], 0, 4)...)
		}
	case !isMap:
		return false
	case has("update_elem"):
		r.note(key, Inserts, Unit{}, false)
		r.pass(s, a[2], key)
		r.pass(s, a[3], all)
	case has("push_elem"):
		r.pass(s, a[2], all)
	case has("pop_elem", "peek_elem"):
		r.store(s, a[2], 0, loaded(all), r.sources(s, operand{value: value{kind: valuePointer, of: to.of}}, 0, all.bytes))
	case has("delete_elem"):
		r.use(decides, r.sources(s, a[2], 0, key.bytes)...)
		key.of &= r.timer
		r.note(key, DeletesByTimer, Unit{}, false)
	case has("for_each") && a[2].kind == function:
		caller := r.timer
		r.timer = 0 // a timer that sweeps its own map ends other elements than its own
		r.use(decides, to.from[:]...)
		r.callback(s, a[2].at, append(r.element(to.value), a[3])...)
		r.timer = caller
	default:
		return false
	}
	r.through(to)
	if bits.OnesCount64(uint64(to.of)) > 1 && !to.inner {
		for _, m := range r.members(member{of: to.of}) {
			r.reach(r.sets.changed(change{does: touches}, to.from[0]), target{use: fact{does: InTurn, table: m.Map}})
		}
	}
	return true
}

// lookUpRoute follows bpf_fib_lookup, which reads and writes a struct bpf_fib_lookup.
func (r *Reader) lookUpRoute(s *state, p operand) {
	const index, ownAddress, nextAddress, end = 8, 52, 58, 64
	before := r.sources(s, p, 0, ownAddress)
	r.use(decides, before...)
	r.use(IsInterface, before[index:]...)
	out := r.sets.number(source{origin: fromInterface}, 4)
	r.store(s, p, index, unknown, out[:4])
	r.store(s, p, ownAddress, unknown, slices.Repeat([]set{r.sets.of(source{origin: fromHost})}, nextAddress-ownAddress))
	r.store(s, p, nextAddress, unknown, slices.Repeat([]set{r.sets.of(source{})}, end-nextAddress))
}

// escape follows a function that is not known. It may use all its arguments, and write to the stack
// that they point to.
func (r *Reader) escape(s *state, arguments []operand, written set) {
	for i, p := range arguments {
		r.use(Escapes, p.from[:]...)
		bytes := r.table(p.value).ValueBytes - p.at
		if p.kind == stackPointer {
			bytes = -p.at
		}
		isBuffer := p.kind == stackPointer || p.kind == valuePointer
		hasKnownExtent := p.at != nowhere && bytes > 0 && bytes <= math.MaxUint16
		if !isBuffer || !hasKnownExtent {
			continue
		}
		likelyWritten := len(lanes{})
		if size, _ := length(arguments[min(i+1, len(arguments)-1)], 0); size > 0 {
			bytes = min(bytes, size)
			likelyWritten = size
		}
		before := r.sources(s, p, 0, bytes)
		r.use(Escapes, before...)
		if p.kind == stackPointer {
			for j := range before {
				if j < likelyWritten {
					before[j] = r.sets.doubted(before[j])
				}
				before[j] = r.sets.union(before[j], written)
			}
			r.store(s, p, 0, unknown, before)
		}
	}
}

// callback follows a function that the kernel calls any number of times. It may write to the stack
// of its caller.
func (r *Reader) callback(s *state, entry int, arguments ...operand) {
	s.called(operand{value: unknown})
	if slices.Contains(r.callbacks, entry) { // The callback of a timer can set itself again.
		return
	}
	r.callbacks = append(r.callbacks, entry)
	defer func() { r.callbacks = r.callbacks[:len(r.callbacks)-1] }()
	for again := true; again; {
		in := s.clone()
		for i, a := range arguments {
			in.set(uint8(i+1), a)
		}
		end := r.enter(in, entry)
		if end == nil {
			return
		}
		r.use(decides, end.from[0][:]...)
		again = s.join(end, r.sets)
	}
}
