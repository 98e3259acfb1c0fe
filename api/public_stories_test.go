package api

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// publicStories has the stories of TestPublicAnswersHaveNoContent.
func publicStories() map[string]func(*stage) {
	return map[string]func(*stage){
		"first read":        markedFirstRead,
		"released keys":     markedReleasedKeys,
		"counters":          markedCounters,
		"conversion":        markedConversion,
		"other layout":      markedLayouts,
		"missing row":       markedRow,
		"hardware address":  markedHardwareAddress,
		"interface index":   markedInterfaceIndex,
		"list":              markedList,
		"small map":         markedSmallMap,
		"small LRU map":     markedSmallLRU,
		"undone deletes":    markedUndoneDeletes,
		"fight":             markedFight,
		"roles":             markedRoles,
		"members":           markedMembers,
		"last member":       markedLastMember,
		"unfilled map":      markedUnfilledMap,
		"targets":           markedTargets,
		"clocks":            markedClocks,
		"audit":             markedAudit,
		"held map":          markedHold,
		"tokens":            markedTokens,
		"undeclared fields": markedUndeclaredFields,
	}
}

// codesWithoutEntries lists the findings that need no story, because the code that words them is
// given no entry and no element.
func codesWithoutEntries() []string {
	return slices.Concat(
		// These are about the process, its files and its listeners.
		strings.Fields("capabilities-kept capabilities-not-dropped config-file endpoint-failed environment environment-mistake event-program file-modes"),
		strings.Fields("keyring-not-applied keyring-unusable memory-limit pinned-hooks service-manager unknown-operator watchdog"),
		// These are about members and the network.
		strings.Fields("conflict member-covered no-exchange path split"),
		// These are fixed sentences about a map, with its name and at most a count or a duration.
		strings.Fields("ambiguous-writes attaching capacity-limited elements-held forgotten-deletes late-scans"),
		strings.Fields("program-replaced renumbering-failed timer-ignored tombstones-dropped types-lost unchecked"),
	)
}

func (s *stage) must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

func markedFirstRead(s *stage) {
	a, b := s.pair()
	a.Config.Maps[0].Key = "ipv4"
	b.Config.Maps[0].Key = "ipv4"
	for _, h := range s.hosts {
		h.ReplaceMap(mapwatch.Shape{KeyBytes: 4})
	}
	s.up(b)
	s.visitAfter(0)
	b.Down(false)
	s.up(a)
	s.must(a.Map.Write(mark(0), wideMark(1), 0))
	s.must(b.Map.Write(mark(2), wideMark(3), 0))
	s.up(b)
	b.ReplaceMap(mapwatch.Shape{KeyBytes: 4})
	s.must(b.Map.Write(mark(0), wideMark(4), 0))
	s.must(b.Map.Write(mark(5), wideMark(6), 0))
	s.visitAfter(15 * time.Second)
	s.wantLogged("lost_key=203.0.113.16")
	s.wantLogged("added_key=203.0.113.21")
}

func markedReleasedKeys(s *stage) {
	a, b := s.pair()
	b.Config.Maps[0].Direction = node.DirectionReceive
	s.up(a, b)
	s.write(b, 0, 1)
	s.visitAfter(15 * time.Second)
	b.Reconfigure(s.T, func(c *node.Config) { c.Maps = []node.MapConfig{{Name: "flows", Target: nodetest.Pin}} })
	s.visitAfter(15 * time.Second)
	s.wantLogged("code=keys-released")
}

func markedFight(s *stage) {
	a, b := s.pair()
	s.up(a, b)
	for range 8 {
		for i, h := range s.hosts {
			s.must(h.Map.Write(wideMark(0), wideMark(1+i), 0))
			nodetest.Pass(3 * time.Second)
		}
	}
	s.visitAfter(0)
	s.wantLogged("code=fight")
}

func markedCounters(s *stage) {
	a, b := s.pair()
	for _, h := range s.hosts {
		h.Config.Maps[0].Fields = "value[0:8]: count"
	}
	s.up(a, b)
	s.must(a.Map.Write(wideMark(0), wideMark(2), 0))
	nodetest.Pass(time.Minute)
	s.must(a.Map.Add(wideMark(0), 0, 8, binary.NativeEndian.Uint64(wideMark(1))-binary.NativeEndian.Uint64(wideMark(2)), 0))
	s.visitAfter(time.Minute)
	b.ReplaceMap(mapwatch.Shape{})
	s.must(b.Map.Write(wideMark(0), wideMark(0), 0))
	s.visitAfter(time.Minute)
	s.wantLogged("guessed_key=")
}

// pinStruct gives a host an empty map whose value has one member.
func pinStruct(h *nodetest.Host, member layout.Layout) {
	h.ReplaceMap(mapwatch.Shape{KeyBytes: 8, ValueBytes: member.Bytes})
	value := layout.Layout{Kind: layout.Struct, Bytes: member.Bytes, Fields: []layout.Field{{Name: "token", Layout: member}}}
	h.Map.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 8}, value)
}

func enum(bytes int, names ...string) layout.Layout {
	l := layout.Layout{Kind: layout.Enum, Bytes: bytes}
	for i, name := range names {
		l.Names = append(l.Names, layout.Name{Name: name, Value: int64(i)})
	}
	return l
}

func markedConversion(s *stage) {
	a, b := s.pair()
	for _, h := range s.hosts {
		pinStruct(h, enum(8, "PASS", "DROP"))
	}
	s.up(a, b)
	s.write(a, 0, 1)
	nodetest.Pass(10 * time.Second)
	pinStruct(a, enum(4, "DROP", "PASS"))
	pinStruct(b, enum(4, "PASS", "DROP"))
	s.visitAfter(15 * time.Second)
	s.wantLogged("no common name")
	s.wantLogged("does not fit")

	// The state directory keeps the refusal.
	b.Down(false)
	s.mu.Lock()
	s.log.Reset()
	s.mu.Unlock()
	s.up(b)
	s.visitAfter(0)
	s.wantLogged("does not fit")
}

func markedLayouts(s *stage) {
	a, b := s.pair()
	a.Config.Maps[0].Convert = "off"
	b.Config.Maps[0].Convert = "off"
	pinStruct(a, enum(8, "PASS", "DROP"))
	pinStruct(b, enum(8, "DROP", "PASS"))
	s.up(a, b)
	s.write(a, 0, 3)
	s.visitAfter(10 * time.Second)
	pinStruct(b, layout.Layout{Kind: layout.Int, Bytes: 4})
	s.visitAfter(15 * time.Second)
}

func markedRow(s *stage) {
	const servers = "/sys/fs/bpf/servers"
	a, b := s.pair()
	standby := s.host(mapwatch.Shape{})
	standby.Config.Maps[0].Apply = node.ApplyTakeover
	number := binary.NativeEndian.AppendUint32(nil, 1)
	for i, h := range s.hosts {
		h.Config.Maps[0].Fields = "value[0:4]: number in " + servers + " by value[0:4]"
		table := h.Kernel.AddMap(mapwatch.Shape{Target: servers, KeyBytes: 4, ValueBytes: 8})
		s.must(table.Write(number, wideMark(i), 0))
	}
	s.up(a, b, standby)
	s.must(a.Map.Write(wideMark(5), slices.Concat(number, mark(6)), 0))
	s.visitAfter(30 * time.Second)
	s.wantLogged("not in the kernel map")
	s.wantLogged("a takeover could not write")
	s.visitAfter(3 * time.Minute) // The row of an idle entry may be out of use.
	s.wantLogged("entries wait for a row")
	reports, err := standby.SetRole(s.T.Context(), node.RoleActive)
	if s.marks.find(fmt.Sprint(reports)) == "" {
		s.T.Errorf("the takeover does not name the row: %+v, %v", reports, err)
	}
}

func markedHardwareAddress(s *stage) {
	a, b := s.pair()
	address := wideMark(0)[:6]
	for _, h := range s.hosts {
		h.Config.Maps[0].Fields = "key[0:6]: hardware address"
	}
	factsOfB := b.Config.Host
	b.Config.Host = func(jiffies bool) (node.HostFacts, error) {
		facts, err := factsOfB(jiffies)
		facts.HardwareAddresses = map[string][]byte{"lan0": address}
		return facts, err
	}
	s.up(a, b)
	s.write(a, 0, 1)
	s.visitAfter(10 * time.Second)
	s.wantLogged("hardware address that this host has")
}

// A field that is declared as an interface by mistake can hold anything.
func markedInterfaceIndex(s *stage) {
	a, b := s.pair()
	for _, h := range s.hosts {
		h.Config.Maps[0].Fields = "value[0:4]: interface"
	}
	s.up(a, b)
	s.write(a, 0, 1)
	s.visitAfter(10 * time.Second)
	s.wantLogged("interface index")
}

func markedList(s *stage) {
	a, b := s.pair()
	a.Config.Maps[0].Expire = time.Hour
	b.Config.Maps[0].Expire = 2 * time.Hour
	b.Config.Capture = mapwatch.ModeScan
	s.up(a, b)
	s.write(a, 0, 20)
	nodetest.Pass(10 * time.Second)
	for i := range 19 {
		s.must(b.Map.Remove(wideMark(i), 0))
	}
	s.write(b, 20, 21)
	_, err := a.Load(s.T.Context(), "flows", strings.NewReader("203.0.113.16 is no key\n"), node.LoadOptions{})
	if s.marks.find(fmt.Sprint(err)) == "" {
		s.T.Errorf("the refusal does not name the line: %v", err)
	}
	s.visitAfter(15 * time.Second)
}

func markedSmallMap(s *stage) {
	a, b, frozen := s.host(mapwatch.Shape{MaxEntries: 8}), s.host(mapwatch.Shape{MaxEntries: 4}), s.host(mapwatch.Shape{})
	s.up(a, b, frozen)
	frozen.Map.Freeze()
	frozen.Disk.Fail(errors.New("no space left on device"))
	s.write(a, 0, 8)
	s.visitAfter(15 * time.Second)
	frozen.Down(true)
}

func markedSmallLRU(s *stage) {
	a := s.host(mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 64})
	b := s.host(mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 8})
	s.up(a, b)
	s.write(a, 0, markCount)
	s.visitAfter(15 * time.Second)
}

func markedUndoneDeletes(s *stage) {
	a, b := s.pair()
	for _, h := range s.hosts {
		h.Config.Maps[0].Deletes = node.DeletesNewest
	}
	s.up(a, b)
	s.write(a, 0, markCount)
	for range 20 {
		nodetest.Pass(10 * time.Second)
		for i := range markCount {
			s.must(b.Map.Remove(wideMark(i), 0))
		}
	}
	s.visitAfter(5 * time.Second)
}

func markedRoles(s *stage) {
	a, b := s.pair()
	for _, h := range s.hosts {
		h.Config.Maps[0].Apply = node.ApplyTakeover
	}
	s.up(a, b)
	s.write(a, 0, 3)
	s.visitAfter(time.Minute)
	a.GiveRole(s.T, node.RoleActive)
	nodetest.Pass(10 * time.Second)
	a.HandOverTo(s.T, b)
	s.visitAfter(5 * time.Second)
	a.GiveRole(s.T, node.RoleActive)
	b.GiveRole(s.T, node.RoleActive)
	s.visitAfter(time.Minute)
	b.Reconfigure(s.T, func(c *node.Config) {
		c.Maps = []node.MapConfig{{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Direction: node.DirectionSend}}}
	})
	s.visitAfter(time.Minute)
}

func markedMembers(s *stage) {
	a, killed := s.pair()
	nodetest.Forgets(&a.Config)
	stopped := s.host(mapwatch.Shape{})
	s.up(s.hosts...)
	s.write(a, 0, 3)
	stopped.Down(false)
	s.visitAfter(5 * time.Second)
	killed.Down(true)
	s.must(a.Map.Remove(wideMark(0), 0))
	s.visitAfter(10 * time.Second)
	s.visitAfter(3 * time.Minute)
	killed.Config.Node = "other"
	killed.Disk = s.host(mapwatch.Shape{}).Disk
	s.up(killed)
	s.visitAfter(0)

	twin := s.host(mapwatch.Shape{})
	twin.Config.Node = a.Config.Node
	s.write(twin, 3, 4)
	s.up(twin)
	twin.Down(true)
	s.visitAfter(0)
}

func markedLastMember(s *stage) {
	a, b := s.pair()
	for _, h := range s.hosts {
		h.Config.Maps[0].Apply = node.ApplyTakeover
	}
	s.up(a)
	s.write(a, 0, 3)
	s.visitAfter(time.Minute)
	s.up(b)
	b.Down(false)
	s.visitAfter(5 * time.Second)
	s.visitAfter(15 * time.Minute)
}

// A map that is loaded during a partition cannot be filled.
func markedUnfilledMap(s *stage) {
	a, b := s.pair()
	b.Kernel.Unpin(nodetest.Pin)
	s.up(a, b)
	s.write(a, 0, 3)
	s.Net.Cut(a.Addr, b.Addr)
	b.ReplaceMap(mapwatch.Shape{})
	s.write(b, 3, 4)
	s.visitAfter(3 * time.Second)
}

func markedTargets(s *stage) {
	a, b := s.pair()
	shape := mapwatch.Shape{Target: "/sys/fs/bpf/alone"}
	s.must(a.Kernel.AddMap(shape).Write(wideMark(0), wideMark(1), 0))
	a.Config.Maps = append(a.Config.Maps, node.MapConfig{Name: "alone", Target: shape.Target}, node.MapConfig{Target: "/sys/fs/bpf/none/*"})
	b.Config.Maps = append(b.Config.Maps, node.MapConfig{Name: "absent", Target: "/sys/fs/bpf/absent"})
	s.up(a, b)
	s.write(a, 0, 3)
	s.visitAfter(20 * time.Second)
	b.Kernel.Unload(nodetest.Pin)
	s.visitAfter(time.Minute)
	unpinned := b.Map.Shape()
	unpinned.Target = "id:2"
	b.Kernel.AddMap(unpinned)
	s.visitAfter(time.Minute)
	b.Kernel.Unpin(nodetest.Pin)
	s.visitAfter(20 * time.Second)
	a.Down(false)
	a.Config.Maps = []node.MapConfig{{Name: "flows", Target: "/sys/fs/bpf/mistyped"}}
	s.up(a)
	s.visitAfter(0)
}

func markedClocks(s *stage) {
	a, b := s.pair()
	ahead := s.host(mapwatch.Shape{})
	ahead.Config.Now = func() time.Time { return time.Now().Add(time.Hour) }
	s.up(ahead)
	s.write(ahead, 0, 3)
	s.up(a, b)
	s.visitAfter(time.Minute)
}

// The agent samples the elements of a map that has a timestamp and a counter, but no fields.
func markedUndeclaredFields(s *stage) {
	h := s.host(mapwatch.Shape{KeyBytes: 8, ValueBytes: 24})
	s.up(h)
	for packets := range uint64(200) {
		facts, _ := h.Config.Host(false)
		for i := range markCount {
			value := binary.NativeEndian.AppendUint64(wideMark(i), uint64(facts.Monotonic))
			s.must(h.Map.Write(wideMark(i), binary.NativeEndian.AppendUint64(value, packets), 0))
		}
		nodetest.Pass(time.Second)
	}
	s.visitAfter(0)
}

// The audit reads the elements of a map with a wrong field, and of a map that is not replicated.
func markedTokens(s *stage) {
	h := s.host(mapwatch.Shape{KeyBytes: 4, ValueBytes: 8})
	number := layout.Layout{Kind: layout.Int, Bytes: 8}
	h.Map.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "tokens", Layout: number}}})
	h.Map.SetUses(nodetest.UseOf(0, code.Reads), code.Use{Member: code.Member{Bytes: 8}, Does: code.StoresOther, InPlace: true})
	s.must(h.Map.Write(wideMark(0)[:4], wideMark(1), 0))
	s.up(h)
	s.visitAfter(10 * time.Minute)
}

func markedHold(s *stage) {
	a, b := s.pair()
	s.write(a, 0, markCount)
	s.up(a, b)
	s.visitAfter(time.Minute)
	a.Map.SetUses(nodetest.UseOf(0, code.StoresClock))
	s.visitAfter(time.Minute)
}

func markedAudit(s *stage) {
	h := s.host(mapwatch.Shape{KeyBytes: 8, ValueBytes: 16})
	h.Config.Maps[0].Fields = "value[8:16]: time"
	h.Map.SetUses(nodetest.UseOf(8, code.IsDuration))
	unshared := h.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/reverse", Name: "reverse"})
	key := code.Member{Key: true, Bytes: 8}
	ofFlows := code.Use{Member: key, Does: code.Copies, From: code.Member{Map: h.Map.Shape().ID, Bytes: 8}}
	unshared.SetUses(code.Use{Member: key, Does: code.Inserts}, ofFlows, nodetest.UseOf(0, code.Reads))
	s.must(unshared.Write(wideMark(0), wideMark(1), 0))
	s.write(h, 0, markCount)
	s.up(h)
	s.visitAfter(10 * time.Minute)
}
