package node_test

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestEntryThatCoversASilentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := listHosts(t, 2, mapwatch.Shape{}, func(*node.Config) {})
		a, b := hosts[0], hosts[1]
		for _, h := range hosts {
			h.ReplaceMap(mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 1})
		}
		nodetest.Pass(20 * time.Second)
		address, _ := b.Address()
		prefix := netip.PrefixFrom(netip.MustParseAddrPort(address).Addr(), 24).Masked().String()
		wrote(t, "added=1")(a.Put(t.Context(), "flows", prefix, "01"))
		nodetest.Pass(5 * time.Second)
		wantFinding(t, a.Member, status.CodeMemberCovered, "")
		b.Down(true)
		nodetest.Pass(30 * time.Second)
		wantFinding(t, a.Member, status.CodeMemberCovered, "the address of n1")
		if a.logs("key="+prefix) != 1 {
			t.Error("the log does not name the entry once")
		}
		wrote(t, "deleted=1")(a.Delete(t.Context(), "flows", prefix))
		nodetest.Pass(5 * time.Second)
		wantFinding(t, a.Member, status.CodeMemberCovered, "")
	})
}
