package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/test/need"
)

// released imitates the membership layer of an earlier release, which rejects every member that announces another protocol
// than its own.
type released struct {
	wire.Meta
	list *memberlist.Memberlist
	told atomic.Int32 // told counts the push/pulls that are part of a Join.
}

func (r *released) NodeMeta(int) []byte             { return r.Encode() }
func (r *released) NotifyMsg([]byte)                {}
func (r *released) GetBroadcasts(int, int) [][]byte { return nil }
func (r *released) LocalState(join bool) []byte {
	if join {
		r.told.Add(1)
	}
	return wire.State{Order: 1}.EncodeFor(wire.ImpliedCapabilities(r.Protocol, r.Name()), r.Name())
}
func (r *released) MergeRemoteState([]byte, bool)                    {}
func (r *released) NotifyMerge(nodes []*memberlist.Node) (err error) { return r.refuse(nodes...) }
func (r *released) NotifyAlive(node *memberlist.Node) error          { return r.refuse(node) }

func (r *released) refuse(nodes ...*memberlist.Node) error {
	for _, n := range nodes {
		if n.State != memberlist.StateAlive {
			continue
		}
		fields := 0x96 // This msgpack header is for the longest Meta, which has a zone.
		if r.Protocol == wire.Protocol2 {
			fields = 0x95
		}
		if int(n.Meta[0]) > fields || int(n.Meta[1]) != r.Protocol {
			return fmt.Errorf("%s speaks protocol %d", n.Name, n.Meta[1])
		}
	}
	return nil
}

func (w *world) release(protocol int, node, addr string, key []byte) *released {
	w.t.Helper()
	tr, err := w.net.Listen(addr)
	if err != nil {
		w.t.Fatal(err)
	}
	r := &released{Meta: wire.Meta{Protocol: protocol, Node: node, BootID: "0123456789abcdef", Version: "v0"}}
	ml := memberlist.DefaultLANConfig()
	ml.Name, ml.Label, ml.Transport, ml.BindPort = r.Name(), DefaultConfig().Cluster, tr, 7946
	ml.ProtocolVersion = swim.Protocol
	ml.DelegateProtocolMin, ml.DelegateProtocolMax, ml.DelegateProtocolVersion = uint8(protocol), uint8(protocol), uint8(protocol)
	ml.Delegate, ml.Alive, ml.Merge = r, r, r
	ml.EnableCompression, ml.GossipInterval, ml.PushPullInterval = false, 100*time.Millisecond, 10*time.Second
	ml.Logger = log.New(io.Discard, "", 0)
	if key != nil {
		ml.SecretKey = key
	}
	if r.list, err = memberlist.Create(ml); err != nil {
		w.t.Fatal(err)
	}
	return r
}

// sees returns the node IDs of the living members.
func (r *released) sees() string {
	var nodes []string
	for _, n := range r.list.Members() {
		nodes = append(nodes, n.Name[:strings.LastIndexByte(n.Name, '-')])
	}
	slices.Sort(nodes)
	return strings.Join(nodes, " ")
}

// Members of the first two releases can be in one cluster with members of this version at the same time, whoever joins whom,
// and they stay in the cluster.
func TestReleasedMembers(t *testing.T) {
	need.Long(t)
	for name, key := range map[string][]byte{"plain": nil, "encrypted": bytes.Repeat([]byte{7}, 32)} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				with := func(zone string, seeds ...string) func(*Config) {
					return func(c *Config) {
						c.Zone, c.Seeds = zone, seeds
						if key != nil {
							c.Keyring = [][]byte{bytes.Repeat([]byte{1}, 32), key}
							if zone == "" {
								slices.Reverse(c.Keyring)
							}
						}
					}
				}
				first := w.release(wire.Protocol2, "first", addrA, key)
				defer func() { _ = first.list.Shutdown() }()
				second := w.release(wire.Protocol, "second", addrB, key)
				defer func() { _ = second.list.Shutdown() }()
				x := w.start("x", addrC, with("", addrA)) // x joins the member of the first release.
				all := func() bool {
					return first.sees() == "first x y" && second.sees() == "second x y" && w.sees(4)()
				}
				within(t, 5*time.Second, "first and x", func() bool { return first.sees() == "first x" && alive(x) == 2 })
				if key == nil {
					<-time.After(30 * time.Second) // All membership updates spread meanwhile.
					liar, err := w.net.Listen("10.0.0.99:7946")
					if err != nil {
						t.Fatal(err)
					}
					defer func() { _ = liar.Shutdown() }()
					lie := memberMessage(mlDead, map[string]any{"Incarnation": uint32(9), "Node": x.net.me().name, "From": first.Name()})
					if _, err := liar.WriteTo(append(label(), lie...), addrA); err != nil {
						t.Fatal(err)
					}
					within(t, time.Second, "first takes x for dead", func() bool { return first.sees() == "first" })
					within(t, 3*time.Second, "and hears that it is not", func() bool { return first.sees() == "first x" })
				}
				if _, err := second.list.Join([]string{addrC}); err != nil { // The second release joins x.
					t.Fatal(err)
				}
				y := w.start("y", addrD, with("", addrA)) // y learns of the others through the first release.
				within(t, 30*time.Second, "all", all)
				for range 3000 {
					<-time.After(100 * time.Millisecond)
					if !all() {
						t.Fatalf("they do not stay: %q, %q, %v, %v", first.sees(), second.sees(), x.Members(), y.Members())
					}
				}
			})
		})
	}
}

// A forced introduce causes a push/pull, even if unforced calls for the same member come just before and after it.
func TestIntroduceAgain(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		first := w.release(wire.Protocol2, "first", addrA, nil)
		defer func() { _ = first.list.Shutdown() }()
		x := w.start("x", addrB, seeds(addrA))
		within(t, 5*time.Second, "first and x", func() bool { return first.sees() == "first x" && alive(x) == 2 })
		<-time.After(30 * time.Second)
		at := first.list.LocalNode()
		for range 20 {
			told := first.told.Load()
			for _, again := range []bool{false, true, false} {
				x.introducer.introduce(at.Name, at.Addr, at.Port, again)
			}
			within(t, 5*time.Second, "first hears of x again", func() bool { return first.told.Load() > told })
			<-time.After(time.Second)
		}
	})
}

// pipe is a fake connection. Reads come from in, and writes go to out.
type pipe struct {
	net.Conn
	in, out bytes.Buffer
}

func (p *pipe) Read(b []byte) (int, error)  { return p.in.Read(b) }
func (p *pipe) Write(b []byte) (int, error) { return p.out.Write(b) }

// listOfGuest returns a push/pull from a member of the first release, which also lists a member of this version.
func listOfGuest() []byte {
	guest := wire.Meta{Protocol: wire.Protocol2, Node: "guest", BootID: "0123456789abcdef"}
	member := wire.Meta{Protocol: wire.Protocol2, Node: "member", BootID: wire.NewBootID(make([]byte, 4), 0)}
	var list swim.PushPull
	for i, m := range []wire.Meta{guest, member} {
		list.Members = append(list.Members, swim.Member{Name: m.Name(), Addr: []byte{10, 0, 0, byte(i)}, Port: 7946, Meta: m.Encode(), Vsn: []byte{1, 5, 5, 2, 2, 2}})
	}
	return list.Encode()
}

// With encryption on, a plaintext member list is not interpreted. Otherwise a stranger could make this member dial any
// address.
func TestListOfStranger(t *testing.T) {
	keys, err := swim.NewKeyring([][]byte{bytes.Repeat([]byte{1}, 32)})
	if err != nil {
		t.Fatal(err)
	}
	for _, keys := range []*swim.Keyring{nil, keys} {
		c := newCluster(DefaultConfig(), nil)
		c.net.keys = keys
		c.net.current.Store(new(run))
		p := new(pipe)
		p.in.Write(listOfGuest())
		got, err := io.ReadAll(c.newListEditor().intercept(p, hearsEqual))
		if err != nil || bytes.Equal(got, listOfGuest()) != (keys != nil) {
			t.Errorf("encrypted: %v, read %q, %v", keys != nil, got, err)
		}
	}
}

// A push/pull with a huge number of empty member records is refused. Each record takes one byte to send, but more than a
// hundred bytes to store.
func TestListOfNothing(t *testing.T) {
	p := new(pipe)
	list := (&swim.PushPull{}).Encode()
	at := bytes.IndexByte(list, 'N') + len("Nodes")
	p.in.Write(slices.Concat(list[:at], []byte{0xce, 0, 0x10, 0, 0}, list[at+1:], bytes.Repeat([]byte{0x80}, 1<<20)))
	c := newCluster(DefaultConfig(), nil)
	c.net.current.Store(new(run))
	if got, err := io.ReadAll(c.newListEditor().intercept(p, hearsEqual)); err == nil {
		t.Errorf("memberlist is to read %d bytes", len(got))
	}
}

// A member that is short of CPU may close a stream before writing anything. That must not be reported as traffic from another
// cluster.
func TestNothingSaid(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		other, err := w.net.Listen(addrB)
		if err != nil {
			t.Fatal(err)
		}
		defer other.Shutdown()
		conn, err := other.DialTimeout(addrA, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		<-time.After(time.Second)
		if refused := a.RefusedSenders(); len(refused) > 0 {
			t.Errorf("%q", refused)
		}
	})
}

// memberlist can deliver membership updates before its instance is stored. The callbacks must handle that.
func TestNewsBeforeTheFirstRun(t *testing.T) {
	c := newCluster(DefaultConfig(), nil)
	d := c.newDelegate(new(run))
	if err := d.NotifyAlive(&memberlist.Node{Name: "a-0123456789abcdef", DCur: wire.Protocol2}); !errors.Is(err, errUntranslated) {
		t.Error(err)
	}
	if c.net.ping("a-0123456789abcdef", "127.0.0.1:7946") == nil {
		t.Error("a member was asked without a run")
	}
}
