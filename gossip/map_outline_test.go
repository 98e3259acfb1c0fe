package gossip

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	denyFirst  = "value.deny@0 value.port@16"
	passFirst  = "value.action@0 value.action:PASS=0 value.action:DROP=1"
	appended   = passFirst + " value.action:LIMIT=2"
	renumbered = "value.action@0 value.action:PASS=1 value.action:DROP=2"
	portFirst  = "value.port@0 value.deny@16"
	dropFirst  = "value.drop@0 value.port@16"
)

func outlined(text string, seeds ...string) func(*Config) {
	return func(c *Config) { c.Maps[0].Outline, c.Seeds = text, seeds }
}

// Two members exchange entries unless a field has different offsets in their layouts. Both write
// while they meet, so that rumors arrive before the first report of the layout.
func TestOutlinesAtFirstContact(t *testing.T) {
	for name, text := range map[string]string{"equal": denyFirst, "renamed": dropFirst, "unknown": "", "moved": portFirst} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				const writes = 300
				a, b := w.start("a", addrA, outlined(denyFirst)), w.start("b", addrB, outlined(text, addrA))
				for i := range writes {
					a.put("flows", key(i), value(i))
					b.put("flows", key(writes+i), value(i))
					<-time.After(200 * time.Microsecond)
				}
				within(t, 3*time.Second, "ready", ready(a, b))
				entries, layouts := 2*writes, 0
				if name == "moved" {
					entries, layouts = writes, 2
				}
				for range 100 { // Push/pulls, which carry no field layout, must change nothing.
					<-time.After(time.Second)
					for _, m := range w.members {
						if m.len("flows") != entries || len(m.Layouts("flows")) != layouts {
							t.Fatalf("%s has %d entries, and the layouts %v", m.addr, m.len("flows"), m.Layouts("flows"))
						}
					}
				}
				within(t, time.Second, "filled", filled("flows", a, b))
				if refused := a.Stats().ShapeRefused + b.Stats().ShapeRefused; name != "renamed" && (refused > 0) != (name == "moved") {
					t.Errorf("%d batches were refused", refused)
				}
				if n := a.logged.count(otherLayoutWarning); n != layouts/2 {
					t.Errorf("%d warnings", n)
				}
				report, _, _ := a.reports.own()
				a.reports.trimOutlines(a.latestPeer("b"), report.Maps)
				if sent := report.Maps[0].Outline != ""; sent != (name == "moved" || name == "renamed") {
					t.Errorf("the report has the outline: %t", sent)
				}
			})
		})
	}
}

func TestOutlineOfOvertakenReport(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, outlined(denyFirst)), w.start("b", addrB, outlined(denyFirst, addrA))
		within(t, 3*time.Second, "filled", filled("flows", a, b))
		p, next := a.latestPeer("b"), flows
		next.Since = 1
		a.dispatcher.handleState(p, wire.State{Order: 1001, Maps: []wire.MapState{{Map: next}}}, false)
		for _, m := range a.Members() {
			if !m.Self && (m.InSync || len(m.Differ) != 1) {
				t.Errorf("before the comparison: %+v", m)
			}
		}
		next.Outline, next.OutlineID = portFirst, outlineID(portFirst)
		a.dispatcher.handleState(p, wire.State{Order: 1000, Capabilities: wire.AllCapabilities, Maps: []wire.MapState{{Map: next}}}, false)
		if l := a.Layouts("flows"); len(l) != 2 || l[1].Moved != "value.port at byte 0 instead of byte 2" {
			t.Errorf("layouts: %v", l)
		}
	})
}

func TestEnumsAtFirstContact(t *testing.T) {
	for name, text := range map[string]string{"appended": appended, "renumbered": renumbered} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b := w.start("a", addrA, outlined(passFirst)), w.start("b", addrB, outlined(text, addrA))
				a.put("flows", key(1), value(1))
				b.put("flows", key(2), value(2))
				<-time.After(time.Minute)
				entries, layouts := 2, 0
				if text == renumbered {
					entries, layouts = 1, 2
				}
				for _, m := range w.members {
					if m.len("flows") != entries || len(m.Layouts("flows")) != layouts {
						t.Errorf("%s has %d entries, and the layouts %v", m.addr, m.len("flows"), m.Layouts("flows"))
					}
				}
			})
		})
	}
}

// A member of 0.8.0 accepts entries once it has an outline with its own offsets.
func TestMemberThatIgnoresEnums(t *testing.T) {
	for _, c := range []struct {
		name, theirs string
		arrived      bool
		wantType     string
		wantsEntries bool
	}{
		{"appended", appended, true, flows.Type, true},
		{"renumbered", renumbered, true, otherLayoutType, false},
		{"not compared yet", renumbered, false, flows.Type, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b := w.start("a", addrA, outlined(passFirst)), w.start("b", addrB, outlined(passFirst, addrA))
				within(t, 3*time.Second, "filled", filled("flows", a, b))
				<-time.After(time.Second)
				const released = wire.AllCapabilities &^ wire.CapEnumLayouts
				p, theirs := a.latestPeer("b"), flows
				p.announced.Store(uint64(released))
				theirs.OutlineID = outlineID(c.theirs)
				if c.arrived {
					theirs.Outline = c.theirs
				}
				a.reports.receive(p, wire.State{Order: 1000, Capabilities: released, Maps: []wire.MapState{{Map: theirs, Filled: true}}})

				report, _, _ := a.reports.own()
				a.reports.trimOutlines(p, report.Maps)
				if m := report.Maps[0]; m.Type != c.wantType || (m.Outline != "") != c.wantsEntries {
					t.Errorf("the report has %+v", m.Map)
				}
				a.put("flows", key(1), value(1))
				<-time.After(50 * time.Millisecond)
				if got := b.len("flows") > 0; got != c.wantsEntries {
					t.Errorf("the member has got the entry: %t", got)
				}
			})
		})
	}
}
