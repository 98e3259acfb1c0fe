package node

import (
	"context"
	"net/netip"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

const banCheckInterval = 2 * time.Second

// memberBans is the feature that notices when an entry covers the address of a member that has gone
// silent. A filter that bans a member cuts it off on all hosts, which looks like a fault of the network.
type memberBans struct {
	board   *finding.Board
	members func() []gossip.Member

	due    int64
	silent []gossip.Member
}

func (f *memberBans) Subscribe(on *feature.Hooks) {
	on.Tick.Add(f.listSilent)
	on.Maintain.Add(f.check)
}

func (f *memberBans) listSilent(now int64) {
	if now < f.due {
		return
	}
	f.due = now + int64(banCheckInterval)
	f.silent = nil
	for _, m := range f.members() {
		if m.State == gossip.StateSuspect || m.State == gossip.StateDead {
			f.silent = append(f.silent, m)
		}
	}
}

func (f *memberBans) check(_ context.Context, m *feature.Map, _ int64) {
	for _, member := range f.silent {
		addr, _ := netip.ParseAddrPort(member.Addr) // No entry covers an invalid address.
		if entry, found := coveringEntry(m, addr.Addr().Unmap().WithZone("")); found {
			f.board.Track(finding.MemberCovered(m.Name, member.Node, addr.Addr().String()), "key", entry.String())
			return
		}
	}
	f.board.Clear(status.CodeMemberCovered, m.Name)
}

// coveringEntry returns the longest prefix among the keys of a map that contains an address.
func coveringEntry(m *feature.Map, addr netip.Addr) (_ netip.Prefix, found bool) {
	if m.Kernel == nil || !addr.IsValid() {
		return netip.Prefix{}, false
	}
	shape, declared := m.HostShape(), m.DeclaredKey()
	takesIPv4 := declared.TakesIPv4(&shape)
	if !declared.TakesAddresses(&shape) || (takesIPv4 && !addr.Is4()) {
		return netip.Prefix{}, false
	}
	if !takesIPv4 {
		addr = netip.AddrFrom16(addr.As16())
	}
	shortest := addr.BitLen()
	if shape.Type == mapwatch.TypeLPMTrie {
		shortest = 0
	}
	for bits := addr.BitLen(); bits >= shortest; bits-- {
		prefix := netip.PrefixFrom(addr, bits).Masked()
		if e, known := m.State.Store.Get(declared.AppendPrefix(nil, prefix, &shape)); known && !e.Deleted {
			return prefix, true
		}
	}
	return netip.Prefix{}, false
}
