package node_test

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/disk"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

const sparePin = "/sys/fs/bpf/spare"

// mortalHost is a host whose agent can be killed just before or after any write to its disk.
type mortalHost struct {
	*nodetest.Host
	random  *rand.Rand
	shape   mapwatch.Shape
	members []string // members are those of the value's struct.
	clocks  []string // clocks are the struct members in which the program stores its uptime.

	options node.MapOptions
	removed bool // removed means that the configuration lacks the map.
	retired bool // retired means that the host has left the cluster, so no agent starts.

	hasTail bool       // hasTail means that agents save into pinned memory.
	tail    state.Tail // tail is that memory, or nil while it has no pin.

	agent     *mortalAgent // agent is nil while none runs.
	points    atomic.Int64 // points counts the kill points that the host's agents have passed.
	killPoint atomic.Int64 // killPoint is the value of points at which the agent dies, or 0.
}

// config returns what the host's configuration file says now.
func (h *mortalHost) config() node.Config {
	c := h.Config
	c.Maps = []node.MapConfig{{Name: "flows", Target: nodetest.Pin, MapOptions: h.options}}
	if h.removed {
		c.Maps = []node.MapConfig{{Name: "spare", Target: sparePin}} // An agent needs a map.
	}
	return c
}

// start starts an agent, unless one runs or the host has left the cluster.
func (h *mortalHost) start() {
	for h.agent == nil && !h.retired {
		a := &mortalAgent{host: h, kernel: h.Kernel}
		a.life, a.end = context.WithCancel(h.Rig.T.Context())
		h.Rig.Net.Kill(h.Addr) // An agent that has died in New may still have the address.
		transport, err := h.Rig.Net.Listen(h.Addr)
		if err != nil {
			h.Rig.T.Fatal(err)
		}
		c := h.config()
		c.Transport = transport
		c.Kernel = mortalKernel{h.Kernel, a}
		c.StateFS = mortalDisk{h.Disk.Mount(), a}
		c.Random = rand.NewPCG(h.random.Uint64(), 0)
		n, err := node.New(c)
		if err != nil && a.isDead() {
			_ = transport.Shutdown()
			continue
		}
		if err != nil {
			h.Rig.T.Fatal(err)
		}
		h.agent = a
		h.Member = h.Rig.RunNode(n, c, h.Kernel, h.Map)
		context.AfterFunc(a.life, h.Stop)
	}
}

// stop ends the agent, and reports whether it has stopped cleanly.
func (h *mortalHost) stop() (clean bool) {
	if h.agent == nil {
		return true
	}
	h.Stop()
	err := <-h.Ended
	clean = !h.agent.isDead()
	if clean && err != nil {
		h.Rig.T.Errorf("%s: %v", h.Name, err)
	}
	h.Rig.Members = nodetest.Without(h.Rig.Members, h.Member)
	h.agent = nil
	return clean
}

func (h *mortalHost) kill() {
	if h.agent != nil {
		h.agent.die()
	}
	h.stop()
}

// revive replaces an agent that has died, as a service manager does.
func (h *mortalHost) revive() {
	for h.agent != nil && h.agent.isDead() {
		h.stop()
		h.start()
	}
}

// boot gives a host whose agent is down a new kernel, in which the map is not pinned yet.
func (h *mortalHost) boot() {
	h.Kernel.Close()
	h.Kernel = fake.NewKernel(nil)
	h.Kernel.AddMap(mapwatch.Shape{Target: sparePin})
	h.loseOwnPins()
}

// loseOwnPins removes what agents keep of their state in the BPF file system.
func (h *mortalHost) loseOwnPins() {
	h.tail = nil
	_ = h.Disk.Mount().SetMark("") // A new Mount cannot fail.
}

// pin pins an empty map, and loads its program.
func (h *mortalHost) pin() {
	value := wideStruct(h.members...)
	h.shape.ValueBytes = value.Bytes
	h.ReplaceMap(h.shape)
	h.Map.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, value)
	h.loadProgram()
}

func (h *mortalHost) loadProgram() {
	var uses []code.Use
	for _, member := range h.clocks {
		uses = append(uses, nodetest.UseOf(h.offset(member), code.StoresClock))
	}
	h.Map.SetUses(uses...)
}

func (h *mortalHost) declare(member, kind string) {
	h.options.Fields = strings.TrimSpace(h.options.Fields + "\nvalue." + member + ": " + kind)
}

func (h *mortalHost) offset(member string) int { return 8 * slices.Index(h.members, member) }

// tenancy is what programs have put into an element. The zero value stands for a missing element.
type tenancy struct{ tenant, hits uint64 }

// set writes an element as a program does. Tenant 0 deletes the element.
func (h *mortalHost) set(key int, tenant uint64) {
	shape := h.Map.Shape()
	value := make([]byte, shape.ValueBytes)
	binary.NativeEndian.PutUint64(value[h.offset("tenant"):], tenant)
	var err error
	if tenant == 0 && !shape.IsArray() {
		err = h.Map.Remove(countedKey(key), 0)
	} else {
		err = h.Map.Write(countedKey(key), slices.Repeat(value, max(shape.CPUs, 1)), 0)
	}
	if err != nil {
		h.Rig.T.Fatalf("%s sets key %d to %d: %v", h.Name, key, tenant, err)
	}
}

// elements returns the content of the kernel map, with the hits of all CPUs added up.
func (h *mortalHost) elements() map[int]tenancy {
	all := make(map[int]tenancy)
	for key, element := range h.Map.Content() {
		var e tenancy
		for value := range slices.Chunk([]byte(element), h.Map.Shape().ValueBytes) {
			e.tenant = max(e.tenant, binary.NativeEndian.Uint64(value[h.offset("tenant"):]))
			e.hits += binary.NativeEndian.Uint64(value[h.offset("hits"):])
		}
		all[int(binary.NativeEndian.Uint32([]byte(key)))] = e
	}
	return all
}

// mortalAgent is one process of a mortalHost.
type mortalAgent struct {
	host   *mortalHost
	kernel *fake.Kernel
	dead   atomic.Bool
	life   context.Context // life ends after the process has died.
	end    context.CancelFunc
}

func (a *mortalAgent) isDead() bool { return a.dead.Load() }

// die is kill -9. The network and the disk first only hang, so that no goroutine of the agent can
// react to the failure of one part through another part.
func (a *mortalAgent) die() {
	if a.host.hasTail {
		time.Sleep(time.Nanosecond) // A tail cannot hang, so all other goroutines must be idle.
	}
	if a.dead.Swap(true) {
		return
	}
	a.host.tail = copyTail(a.host.tail) // The dead agent's goroutines go on writing the original.
	disk := a.host.Disk
	disk.Stall()
	a.host.Rig.Net.Kill(a.host.Config.Bind.String())
	a.kernel.Kill()
	disk.Kill()
	disk.Resume()
	a.end()
}

// copyTail copies the tail of an idle agent. The race detector does not know that it is idle.
//
//go:norace
func copyTail(tail state.Tail) state.Tail {
	if tail == nil {
		return nil
	}
	copied := make(state.Tail, len(tail))
	//lint:ignore S1001 The race detector watches copy even in such a function.
	for i := range tail {
		copied[i] = tail[i]
	}
	return copied
}

func (a *mortalAgent) passKillPoint() {
	if !a.isDead() && a.host.points.Add(1) == a.host.killPoint.Load() {
		a.die()
	}
}

// mortalKernel keeps a dead agent from opening maps, which the fake kernel would allow.
type mortalKernel struct {
	*fake.Kernel
	agent *mortalAgent
}

func (k mortalKernel) Open(target string) (mapwatch.Map, error) {
	if k.agent.isDead() {
		return nil, mapwatch.ErrNotFound
	}
	return k.Kernel.Open(target)
}

func (k mortalKernel) Reopen(m mapwatch.Map) (mapwatch.Map, error) {
	if k.agent.isDead() {
		return nil, mapwatch.ErrNotFound
	}
	return k.Kernel.Reopen(m)
}

func (k mortalKernel) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	if k.agent.isDead() {
		return nil, fakefs.ErrKilled
	}
	return k.Kernel.Watch(maps, o)
}

// mortalDisk has two kill points at each change of the disk. At the first, the kernel map has got
// all that precedes the change. At the second, it has got nothing that follows the change.
type mortalDisk struct {
	*fakefs.Mount
	agent *mortalAgent
}

// Tail stands in for the pinned memory.
func (d mortalDisk) Tail() disk.Tail {
	h := d.agent.host
	if !h.hasTail {
		return disk.Tail{}
	}
	if h.tail == nil {
		h.tail = make(state.Tail, state.TailBytes)
	}
	return disk.Tail{Memory: h.tail, Release: func(remove bool) error {
		if remove && !d.agent.isDead() {
			h.tail = nil
		}
		return nil
	}}
}

func (d mortalDisk) Create(name string) (state.File, error) {
	d.agent.passKillPoint()
	defer d.agent.passKillPoint()
	return d.mortal(d.Mount.Create(name))
}

func (d mortalDisk) Append(name string) (state.File, error) {
	return d.mortal(d.Mount.Append(name))
}

func (d mortalDisk) mortal(f state.File, err error) (state.File, error) {
	if err != nil {
		return nil, err
	}
	return mortalFile{f, d.agent}, nil
}

func (d mortalDisk) Rename(from, to string) error {
	d.agent.passKillPoint()
	defer d.agent.passKillPoint()
	return d.Mount.Rename(from, to)
}

func (d mortalDisk) Remove(name string) error {
	d.agent.passKillPoint()
	defer d.agent.passKillPoint()
	return d.Mount.Remove(name)
}

type mortalFile struct {
	state.File
	agent *mortalAgent
}

func (f mortalFile) Write(b []byte) (int, error) {
	f.agent.passKillPoint()
	defer f.agent.passKillPoint()
	return f.File.Write(b)
}
