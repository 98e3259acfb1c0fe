package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"
)

// host is a host with a loaded program.
type host struct {
	program
	name    string
	out, in *ebpf.Program
}

// program says how to use a program of others, of which replay knows no more than this.
type program struct {
	object string // in /lab/objects
	pins   pins   // what its loader pins

	// Its programs for packets of clients, and for answers. Without the second, answers take
	// another way.
	out, in string
	answers string // the object that in is from, if that is another one. Both share the maps of one name

	entries map[string]uint32       // as its loader sets them, or fewer
	set     map[string]any          // constants that its loader sets
	setup   func(h *host) error     // what its daemon writes when it starts
	admit   func(*host, flow) error // what its daemon does for the first packet of a connection
	clean   func(*host) error       // what its daemon does again and again
	connect func(i int) flow        // connection i; by default, of one of 20 clients with one of 3 servers

	constants func() map[string]any // instead of set, if they depend on the host
	connect6  func(i int) flow      // connection i of IPv6; nil: replay has none for this program
	outer     uint32                // the interface by which answers come; 0: the same as for clients
	calls     []string              // the programs that its loader puts into the array calls_map, by their index

	spread bool          // it has state for each CPU: the packets of a connection come to one CPU, and to another one on the other host
	acks   bool          // it ends a connection only with the ACK after both FINs
	every  time.Duration // how often clean runs; 0: every ten seconds
	bare   bool          // it looks up the connection only for packets without PSH
	padded bool          // it drops packets that end with a TCP header without options
}

func open(name string, p program) (*host, error) {
	h := &host{program: p, name: name}
	var err error
	if h.out, err = ebpf.LoadPinnedProgram(programHandle(name, p.out), nil); err != nil {
		return nil, err
	}
	switch p.in {
	case "":
	case p.out:
		h.in = h.out
	default:
		h.in, err = ebpf.LoadPinnedProgram(programHandle(name, p.in), nil)
	}
	return h, err
}

// read returns what the objects of the program have.
func (p program) read() (*ebpf.CollectionSpec, error) {
	folder := cmp.Or(os.Getenv("MAPGOSSIP_OBJECTS"), "/lab/objects")
	spec, err := ebpf.LoadCollectionSpec(filepath.Join(folder, p.object))
	if err != nil || p.answers == "" {
		return spec, err
	}
	other, err := ebpf.LoadCollectionSpec(filepath.Join(folder, p.answers))
	if err != nil {
		return nil, err
	}
	maps.Copy(spec.Maps, other.Maps)
	spec.Programs[p.in] = other.Programs[p.in]
	return spec, nil
}

// load loads a public program, creates the same pins as its real loader, and writes what its daemon
// writes at startup.
func load(name string, p program) error {
	if err := rlimit.RemoveMemlock(); err != nil {
		return err
	}
	spec, err := p.read()
	if err != nil {
		return err
	}
	if p.constants != nil {
		p.set = p.constants()
	}
	for m, n := range p.entries {
		if spec.Maps[m] == nil {
			return fmt.Errorf("%s has no map %s", p.object, m)
		}
		spec.Maps[m].MaxEntries = n
	}
	for v, value := range p.set {
		if spec.Variables[v] == nil {
			return fmt.Errorf("%s has no constant %s", p.object, v)
		}
		if err := spec.Variables[v].Set(value); err != nil {
			return err
		}
	}
	public := p.pins.of(spec.Maps)
	called := len(p.calls) > 0
	for _, m := range spec.Maps {
		m.Pinning = ebpf.PinNone
		called = called || m.Type == ebpf.ProgramArray && len(m.Contents) > 0
		for page := uint32(os.Getpagesize()); m.Type == ebpf.RingBuf && m.MaxEntries%page != 0; { // as libbpf does
			m.MaxEntries = page
		}
	}
	for name := range spec.Programs {
		if !called && name != p.out && name != p.in {
			delete(spec.Programs, name)
		}
	}
	ahead, err := clockAhead()
	if err != nil {
		return err
	}
	for _, p := range spec.Programs {
		if p.Type == ebpf.UnspecifiedProgram { // its loader knows more names of sections
			p.Type = ebpf.XDP
		}
		p.Instructions = redirecting(later(p.Instructions, ahead), device())
	}
	c, err := ebpf.NewCollection(spec)
	if err != nil {
		var refused *ebpf.VerifierError
		if errors.As(err, &refused) {
			return fmt.Errorf("%+v", refused)
		}
		return err
	}
	defer c.Close()
	for i, callee := range p.calls {
		if err := c.Maps["calls_map"].Put(uint32(i), c.Programs[callee]); err != nil {
			return err
		}
	}
	for _, function := range []string{p.out, p.in} {
		if function != "" && c.Programs[function] == nil {
			return fmt.Errorf("%s has no program %s", p.object, function)
		}
	}
	if err := pinAll(name, c, public); err != nil {
		return err
	}
	if p.setup == nil {
		return nil
	}
	h, err := open(name, p)
	if err != nil {
		return err
	}
	return p.setup(h)
}

// with opens a map, as the program's daemon does.
func (h *host) with(name string, use func(*ebpf.Map) error) error {
	m, err := ebpf.LoadPinnedMap(mapHandle(h.name, name), nil)
	if err != nil {
		return err
	}
	defer m.Close()
	if err := use(m); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func (h *host) put(name string, key, value any) error {
	return h.with(name, func(m *ebpf.Map) error { return m.Put(key, value) })
}

// device returns the interface of the host's only network.
var device = sync.OnceValue(func() uint32 {
	d, err := net.InterfaceByName("eth0")
	if err != nil {
		panic(err) // all hosts have it
	}
	return uint32(d.Index)
})

// packet is what a program has made of a packet.
type packet struct {
	Verdict uint32 `json:"verdict"`
	Frame   []byte `json:"frame"`
}

// addressed returns the frame without its source, which is the host's own.
func (p packet) addressed() []byte {
	return append(slices.Clone(p.Frame[:6]), p.Frame[12:]...)
}

func (p packet) String() string {
	if f, ok := parse(p.Frame); ok {
		return fmt.Sprintf("%v, verdict %d", f, int32(p.Verdict))
	}
	return fmt.Sprintf("%x, verdict %d", p.Frame, int32(p.Verdict))
}

// pass puts a frame through a program, as if it came or went by the interface.
func pass(p *ebpf.Program, frame []byte) (packet, error) { return passBy(device(), p, frame) }

// answer puts a frame of a server through the program.
func (h *host) answer(frame []byte) (packet, error) {
	return passBy(cmp.Or(h.outer, device()), h.in, frame)
}

func passBy(device uint32, p *ebpf.Program, frame []byte) (packet, error) {
	options := ebpf.RunOptions{Data: frame, DataOut: make([]byte, len(frame)+256)}
	if p.Type() == ebpf.XDP {
		options.Context = struct{ Data, DataEnd, DataMeta, Ingress, Queue, Egress uint32 }{DataEnd: uint32(len(frame)), Ingress: device}
	} else {
		var buffer [48]uint32 // struct __sk_buff
		buffer[10] = device
		options.Context = buffer
	}
	verdict, err := p.Run(&options)
	return packet{verdict, options.DataOut}, err
}

// client returns the end of connection i that begins it. Ports of real clients do not count up
// with the time, either.
func client(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(2 + i%20)}), uint16(20_000+i*7919%40_000))
}

// flow returns connection i, as its client sees it.
func (h *host) flow(i int) flow {
	if i >= firstIPv6 {
		return h.connect6(i)
	}
	if h.connect != nil {
		return h.connect(i)
	}
	f := flow{unix.IPPROTO_TCP,
		client(i),
		netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(2 + i%3)}), 443)}
	if i%4 == 3 {
		f.Protocol = unix.IPPROTO_UDP
	}
	return f
}

// tries is how often a client sends the first packet of a connection before people notice.
const tries = 3

// begin begins a connection, and says how its packets leave the program once it is established.
func (h *host) begin(i int) (c begun, err error) {
	for range tries {
		if c, err = h.try(i); err == nil {
			return c, nil
		}
	}
	return c, err
}

func (h *host) try(i int) (begun, error) {
	f, c := h.flow(i), begun{Number: i}
	if err := h.steer(i); err != nil {
		return c, err
	}
	if h.admit != nil {
		if err := h.admit(h, f); err != nil {
			return c, err
		}
	}
	for _, flags := range []byte{syn, ack, h.data()} {
		var err error
		if c.Out, err = pass(h.out, frame(f, flags, h.payload(flags))); err != nil {
			return c, err
		}
		if h.in == nil {
			if dropped(h.out, c.Out) {
				return c, fmt.Errorf("connection %d does not work here: %v is dropped", i, f)
			}
			continue
		}
		outside, _ := parse(c.Out.Frame)
		if c.In, err = h.answer(frame(outside.back(), flags|ack, h.payload(flags))); err != nil {
			return c, err
		}
		if inside, _ := parse(c.In.Frame); inside != f.back() || dropped(h.out, c.Out) || dropped(h.in, c.In) {
			return c, fmt.Errorf("connection %d does not work here: %v left as %v, and its answer as %v", i, f, c.Out, c.In)
		}
	}
	return c, nil
}

func dropped(by *ebpf.Program, p packet) bool {
	if by.Type() == ebpf.XDP {
		return p.Verdict <= 1 // XDP_ABORTED, XDP_DROP
	}
	return p.Verdict == 2 // TC_ACT_SHOT
}

// data returns the TCP flags of the packets of an established connection.
func (h *host) data() byte {
	if h.bare {
		return ack
	}
	return psh | ack
}

// steer moves this goroutine to the CPU that gets the packets of connection i, as a network card
// with several queues does.
func (h *host) steer(i int) error {
	if !h.spread {
		return nil
	}
	if isSecond() {
		i++
	}
	runtime.LockOSThread()
	var cpus unix.CPUSet
	cpus.Set(i % runtime.NumCPU())
	return unix.SchedSetaffinity(0, &cpus)
}

// isSecond reports whether this is the host that takes over.
func isSecond() bool {
	name, err := os.Hostname()
	return err == nil && name == "other"
}

func (h *host) payload(flags byte) string {
	if flags&psh == 0 && !h.padded {
		return ""
	}
	return "sixteen bytes ok"
}

// use sends a packet of the client and one of the server, and says what is wrong, if anything.
func (h *host) use(c begun, serverFirst bool) string {
	if err := h.steer(c.Number); err != nil {
		return err.Error()
	}
	client := func() string {
		now, err := pass(h.out, frame(h.flow(c.Number), h.data(), h.payload(h.data())))
		return compare("a packet of the client", c.Out, now, err)
	}
	server := func() string {
		if h.in == nil {
			return ""
		}
		outside, _ := parse(c.Out.Frame)
		now, err := h.answer(frame(outside.back(), h.data(), h.payload(h.data())))
		return compare("a packet of the server", c.In, now, err)
	}
	if serverFirst {
		client, server = server, client
	}
	if fault := client(); fault != "" {
		return fault
	}
	return server()
}

func compare(what string, before, now packet, err error) string {
	switch {
	case err != nil:
		return what + ": " + err.Error()
	case before.Verdict != now.Verdict || !bytes.Equal(before.addressed(), now.addressed()):
		return fmt.Sprintf("%s left as %v, before as %v", what, now, before)
	}
	return ""
}

// end closes a connection from both sides.
func (h *host) end(c begun) error {
	f := h.flow(c.Number)
	if f.Protocol != unix.IPPROTO_TCP {
		return nil
	}
	if _, err := pass(h.out, frame(f, fin|ack, "")); err != nil || h.in == nil {
		return err
	}
	outside, _ := parse(c.Out.Frame)
	_, err := h.answer(frame(outside.back(), fin|ack, ""))
	if err == nil && h.acks {
		_, err = pass(h.out, frame(f, ack, ""))
	}
	return err
}
