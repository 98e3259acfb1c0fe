package gossip

import (
	"fmt"
	"io"
	"log"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// outdatedMeta describes a member of 0.4.0. Its cluster ID outranks all others.
var outdatedMeta = wire.Meta{Protocol: wire.Protocol, Node: "old", BootID: "o123456700000000",
	Cluster: wire.Cluster{ID: "0000000000000001", Stage: wire.Formed}}

// listOf returns the push/pull with which the first of some members joins. They are at 10.0.0.2 and
// the following addresses.
func listOf(members ...wire.Meta) *swim.PushPull {
	list := &swim.PushPull{Join: true, State: wire.State{Order: 1}.Encode(members[0].Name())}
	for i, m := range members {
		protocol := byte(m.Protocol)
		list.Members = append(list.Members, swim.Member{Name: m.Name(), Addr: []byte{10, 0, 0, byte(2 + i)}, Port: 7946,
			Meta: m.Encode(), Incarnation: 1, Vsn: []byte{1, 5, swim.Protocol, protocol, protocol, protocol}})
	}
	return list
}

// bareMember is a memberlist.Delegate that only says who it is.
type bareMember struct{ wire.Meta }

func (m bareMember) NodeMeta(int) []byte           { return m.Encode() }
func (m bareMember) LocalState(bool) []byte        { return wire.State{Order: 1}.Encode(m.Name()) }
func (bareMember) NotifyMsg([]byte)                {}
func (bareMember) GetBroadcasts(int, int) [][]byte { return nil }
func (bareMember) MergeRemoteState([]byte, bool)   {}

// startBare runs a bareMember at addrB, without the outer encryption layer. The caller shuts it down.
func (w *world) startBare(meta wire.Meta, keyring [][]byte) *memberlist.Memberlist {
	w.t.Helper()
	host, err := w.net.Listen(addrB)
	if err != nil {
		w.t.Fatal(err)
	}
	config := swim.Config(DefaultConfig().Cluster, nil)
	if keyring != nil {
		config.SecretKey = keyring[0]
	}
	config.Name, config.Transport, config.Delegate = meta.Name(), host, bareMember{meta}
	config.Logger = log.New(io.Discard, "", 0)
	protocol := uint8(meta.Protocol)
	config.DelegateProtocolMin, config.DelegateProtocolMax, config.DelegateProtocolVersion = protocol, protocol, protocol
	list, err := memberlist.Create(config)
	if err != nil {
		w.t.Fatal(err)
	}
	return list
}

// wantRefused checks that m has refused an outdated member at a host, and tells the operator once.
func wantRefused(t *testing.T, m *agent, host string) {
	t.Helper()
	if state := stateOf(m, "old"); state != "" {
		t.Errorf("the outdated member is %s", state)
	}
	want := "what " + host + " sends is of release 0.4.0 or older: upgrade that agent to 0.8.0 first, or stop all agents and upgrade them together"
	if got := m.RefusedSenders(); !slices.Contains(got, want) {
		t.Errorf("the refused senders are %q", got)
	}
	if m.logged.count("refused a member") != 1 || m.logged.count("upgrade that agent to 0.8.0") == 0 || m.logged.count("msg=network") > 0 {
		t.Errorf("the log:\n%s", m.logged)
	}
}

// A member of 0.4.0 or older is refused, whichever side dials, and does not change the cluster's ID.
func TestOutdatedMemberIsRefused(t *testing.T) {
	releases := map[string]wire.Meta{
		"0.1.0": {Protocol: 2, Node: "old", BootID: "0123456789abcdef"},
		"0.2.0": {Protocol: wire.Protocol, Node: "old", BootID: "f123456789abcdef"},
		"0.4.0": outdatedMeta,
	}
	for release, meta := range releases {
		for _, keyring := range [][][]byte{nil, {firstKey}} {
			t.Run(fmt.Sprintf("%s joins, %d keys", release, len(keyring)), func(t *testing.T) {
				virtual(t, lan, func(t *testing.T, w *world) {
					a := w.start("a", addrA, func(c *Config) { c.Keyring = keyring })
					id := a.ID()
					old := w.startBare(meta, keyring)
					defer old.Shutdown()
					for range 20 {
						if _, err := old.Join([]string{addrA}); err == nil {
							t.Fatal("the join succeeds")
						}
						time.Sleep(10 * time.Second)
					}
					wantRefused(t, a, "10.0.0.2")
					if a.ID() != id {
						t.Errorf("the cluster ID is now %q", a.ID())
					}
				})
			})
			t.Run(fmt.Sprintf("%s is the seed, %d keys", release, len(keyring)), func(t *testing.T) {
				virtual(t, lan, func(t *testing.T, w *world) {
					defer w.startBare(meta, keyring).Shutdown()
					a := w.start("a", addrA, func(c *Config) { c.Keyring, c.Seeds = keyring, []string{addrB} })
					id := a.ID()
					time.Sleep(3 * time.Minute)
					wantRefused(t, a, "10.0.0.2")
					isReady, why := a.Ready()
					if isReady || !strings.Contains(strings.Join(why, "; "), "the agent at "+addrB+" is of release 0.4.0 or older") {
						t.Errorf("ready: %t, %s", isReady, why)
					}
					if a.ID() != id {
						t.Errorf("the cluster ID is now %q", a.ID())
					}
				})
			})
		}
	}
}

// A member of 0.8.0 admits outdated members, and lists them. It can join all the same.
func TestOutdatedMemberInTheListOfAnother(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		current := inventedIn(a.Cluster, 1)
		old := outdatedMeta
		old.Cluster = current.Cluster
		w.play(addrA, append(label(), listOf(current, old).Encode()...))
		if stateOf(a, current.Node) == "" {
			t.Error("the member that lists an outdated one is refused, too")
		}
		wantRefused(t, a, "10.0.0.3")
	})
}

func TestInviteOfOutdatedMember(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		within(t, time.Minute, "ready", ready(a))
		time.Sleep(time.Second)
		invite := wire.Invite{From: outdatedMeta.Cluster, To: a.identity.metaOf(a.net.me()).Cluster, Addr: addrB}
		if a.receiver.deliver(invite.Encode(outdatedMeta.Name())); a.ID() == invite.From.ID {
			t.Error("an outdated member changes the cluster ID")
		}
		if a.receiver.deliver(invite.Encode(invented(1).Name())); a.ID() != invite.From.ID {
			t.Error("the same invitation has no effect from a current member either")
		}
	})
}
