package page

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func screens() []screen {
	return []screen{{"desktop-light", 1280, 900, "light"}, {"desktop-dark", 1280, 900, "dark"}, {"phone-light", 360, 740, "light"}, {"phone-dark", 360, 740, "dark"}}
}

// oneLine returns value as JSON, which is also JavaScript.
func oneLine(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

// sickFake returns an agent with every trouble at once.
func sickFake() *agentFake {
	s := fake.Sick()
	a := &agentFake{status: s, held: make(map[string][]node.Copy)}
	digests := map[string][2]string{"lb-1": {s.Maps[0].Digest, s.Maps[1].Digest}, "lb-2": {s.Maps[0].Digest, s.Maps[1].Digest}, "lb-3": {"998877", "665544"}, "lb-4": {s.Maps[0].Digest, "0123456789"}}
	for _, name := range []string{"lb-1", "lb-2", "lb-3", "lb-4", "lb-7"} {
		v := node.View{Node: name, Self: name == "lb-1"}
		if name == "lb-7" {
			v.Error = "no answer within 3 s"
			a.views = append(a.views, v)
			continue
		}
		for i, m := range s.Maps {
			v.Maps = append(v.Maps, node.MapView{Name: m.Name, Digest: digests[name][i], Entries: m.Entries})
		}
		for _, m := range s.Members {
			if m.Node != name {
				equal := m.State == "alive" && digests[name] == digests[m.Node]
				v.Members = append(v.Members, node.MemberView{Node: m.Node, State: m.State, InSync: equal, LastSync: fake.Now().Add(-3 * time.Second)})
			}
		}
		a.views = append(a.views, v)
	}
	newest, other, gone := entryOf("lb-2", "0102", 3*time.Second), entryOf("lb-2", "0102", 3*time.Second), entryOf("lb-4", "", 40*time.Second)
	other.Kernel = &node.KernelValue{Present: true, Value: "ffff", ValueText: "{packets: 65535}"}
	gone.Deleted, gone.ValueText, gone.Kernel = true, "", &node.KernelValue{}
	a.held["flows/dport=443,saddr=10.0.0.1"] = []node.Copy{
		{Node: "lb-1", Self: true, Entry: &newest}, {Node: "lb-2", Entry: &other}, {Node: "lb-3"}, {Node: "lb-4", Entry: &gone}, {Node: "lb-7", Error: "no answer within 3 s"},
	}
	a.held["flows/0x0a000001"] = []node.Copy{{Node: "lb-1", Self: true, Entry: &newest}, {Node: "lb-2", Entry: &newest}}
	a.page = status.Page{Entries: []node.Entry{newest}, Matches: 1}
	found := entryOf("lb-2", "0304", time.Second) // found late, and yet older than any change
	found.Found, found.Logical = true, 2357843295
	a.held["flows/found"] = []node.Copy{{Node: "lb-1", Self: true, Entry: &newest}, {Node: "lb-2", Entry: &found}}
	a.follow = []node.Change{{Entry: gone, Origin: node.OriginRemote, From: "lb-2", LagMS: 40000}, {Entry: newest, Origin: node.OriginRemote, From: "lb-2", LagMS: 3.25}}
	for _, w := range []*node.Writer{
		{Source: "syscall", PID: 4711, Process: "bpftool", CPU: 3}, {Source: "interrupt", PID: 12, Process: "ksoftirqd/0", CPU: 0}, {Source: "program", PID: 815, Process: "nginx", CPU: 1}, nil,
	} {
		a.follow = append(a.follow, node.Change{Entry: entryOf("lb-1", "0102", time.Second), Origin: node.OriginLocal, Writer: w})
	}
	return a
}

// entryOf returns what a member wrote some time ago, with the same value in the kernel
// map.
func entryOf(member, value string, before time.Duration) node.Entry {
	return node.Entry{Map: "flows", Key: "0a000001", KeyText: "{saddr: 10.0.0.1, dport: 443}", Value: value, ValueText: fmt.Sprintf("{packets: %s}", value), Node: member, Time: fake.Now().Add(-before),
		Kernel: &node.KernelValue{Present: true, Value: value}}
}

// wellFake returns an agent without any trouble.
func wellFake() *agentFake {
	a := &agentFake{status: fake.Well()}
	a.status.Encrypted = true
	e := entryOf("lb-2", "0102", 3*time.Second)
	a.page = status.Page{Entries: []node.Entry{e}, Matches: 1}
	a.held = map[string][]node.Copy{"flows/0x0a000001": {{Node: "lb-1", Self: true, Entry: &e}, {Node: "lb-2", Entry: &e}}}
	for name, other := range map[string]string{"lb-1": "lb-2", "lb-2": "lb-1"} {
		a.views = append(a.views, node.View{Node: name, Self: name == "lb-1",
			Maps:    []node.MapView{{Name: "flows", Digest: a.status.Maps[0].Digest}},
			Members: []node.MemberView{{Node: other, State: "alive", InSync: true, LastSync: fake.Now()}}})
	}
	return a
}
