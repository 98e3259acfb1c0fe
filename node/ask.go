package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Views asks all living members for a summary of their maps and of the members that they
// know. This member comes first, then the others by node ID. A member that does not answer
// within 3 s has an Error. Views returns ErrStopped or the cause of the end of ctx.
func (n *Node) Views(ctx context.Context) ([]View, error) {
	own, err := n.cluster.View(ctx)
	if err != nil {
		return nil, err
	}
	views := []View{viewOf(n.config.Node, own, nil)}
	views[0].Self = true
	for _, a := range n.cluster.Views(ctx) {
		views = append(views, viewOf(a.Node, a.Value, a.Err))
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return views, nil
}

func viewOf(node string, view gossip.View, err error) View {
	v := View{Node: node, Error: sentence(err), Maps: []MapView{}, Members: []MemberView{}}
	for _, m := range view.Maps {
		v.Maps = append(v.Maps, MapView{m.Name, m.Digest.String(), m.Entries, m.Tombstones, m.Pending})
	}
	for _, m := range view.Members {
		v.Members = append(v.Members, MemberView(m))
	}
	return v
}

// sentence returns the text of an error, or "" for nil.
func sentence(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Copies asks all living members what they have of a key, and what their kernel maps hold.
// This member comes first, then the others by node ID. A member that does not answer within
// 3 s has an Error. It is no error if no member has the key.
//
// Errors: ErrUnknownMap, ErrKey if the key has the wrong size, ErrStopped, or the cause of
// the end of ctx.
func (n *Node) Copies(ctx context.Context, mapName string, key []byte) ([]Copy, error) {
	key, err := n.sharedKey(ctx, mapName, key)
	if err != nil {
		return nil, err
	}
	own, shape, kernel, err := n.replicator.copyOf(ctx, mapName, key)
	if err != nil {
		return nil, err
	}
	p := printer{mapName: mapName}
	p.use(kernel)
	all := []Copy{{Node: n.config.Node, Self: true, Entry: p.copy(key, own)}}
	for _, a := range n.cluster.Copies(ctx, mapName, key) {
		h := Copy{Node: a.Node, Error: sentence(a.Err)}
		if a.Err == nil {
			if err := fits(shape, a.Value); err != nil {
				h.Error = err.Error()
			} else {
				h.Entry = p.copy(key, a.Value)
			}
		}
		all = append(all, h)
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return all, nil
}

// Held is the earlier name of Copies.
//
// Deprecated: use Copies.
func (n *Node) Held(ctx context.Context, mapName string, key []byte) ([]Copy, error) {
	return n.Copies(ctx, mapName, key)
}

// fits returns an error if what a member answered does not have the map's sizes.
func fits(shape mapwatch.Shape, h gossip.Copy) error {
	if e := h.Entry; h.Known && (e.Deleted && len(e.Value) > 0 || !e.Deleted && len(e.Value) != shape.ValueBytes) {
		return fmt.Errorf("it has a value of %d bytes, this member's map has values of %d", len(e.Value), shape.ValueBytes)
	}
	if k := h.Kernel; k.Present && len(k.Value) != shape.ValueBytes {
		return fmt.Errorf("its kernel map has a value of %d bytes, this member's has values of %d", len(k.Value), shape.ValueBytes)
	}
	return nil
}

// copy returns the Entry for what a member has of a key; nil if it has nothing.
func (p *printer) copy(key []byte, h gossip.Copy) *Entry {
	if !h.Known && !h.Kernel.Present {
		return nil
	}
	e := p.absent(key)
	if h.Known {
		e = p.entry(reconcile.Copy{Entry: h.Entry, Pending: h.Pending, Evicted: h.Evicted})
	}
	if h.Kernel.Read {
		e.Kernel = p.kernelValue(reconcile.Content{Present: h.Kernel.Present, Value: h.Kernel.Value})
		e.Kernel.Alike = h.Known && !e.Deleted && h.Kernel.Present && p.fields.Alike(h.Entry.Value, h.Kernel.Value)
	}
	return &e
}

// sharedKey returns the form in which the store has a key that a user gave in host form. The
// error wraps ErrKey if it has the wrong size.
func (n *Node) sharedKey(ctx context.Context, mapName string, key []byte) (shared []byte, err error) {
	err = n.maps.withMap(ctx, mapName, func(b *binding) error {
		if want := b.hostShape().KeyBytes; len(key) != want {
			return fmt.Errorf("key of map %s: %w: it has %d bytes, keys of this map have %d", mapName, ErrKey, len(key), want)
		}
		shared = b.translation().SharedKey(b.shape.Canonical(key))
		return nil
	})
	return shared, err
}

// copyOf returns what this member has of a key and what its kernel map holds, both at the
// same moment, while no write is in flight. kernel is nil if there is no kernel map.
func (rp *replicator) copyOf(ctx context.Context, mapName string, key []byte) (c gossip.Copy, shape mapwatch.Shape, kernel hostmap.Map, err error) {
	err = rp.maps.withMap(ctx, mapName, func(b *binding) error {
		shape, kernel = b.shape, b.kernel
		if len(key) != shape.KeyBytes {
			return fmt.Errorf("key of map %s: %w: it has %d bytes, keys of this map have %d", mapName, ErrKey, len(key), shape.KeyBytes)
		}
		key := shape.Canonical(key)
		if slot, known := b.state.Store.Find(key); known {
			ours := b.state.Backlog.Copy(slot)
			b.counts.addSum(&ours)
			c = gossip.Copy{Known: true, Entry: ours.Entry, Pending: ours.Pending, Evicted: ours.Evicted}
		}
		if b.counts.hasNoEntry(key) {
			c = gossip.Copy{Known: true, Entry: b.counts.copyOf(key).Entry}
		}
		if kernel != nil {
			found, read := rp.lookUpForDisplay(b, key)
			if read && !found.Present {
				found = kernel.Unlisted(key, c.Entry.Value)
				if b.Into != "" && len(c.Entry.Value) > 0 {
					c.Evicted = !found.Present && !c.Pending
				}
			}
			c.Kernel = gossip.KernelValue{Read: read, Present: read && found.Present, Value: found.Value}
		}
		return nil
	})
	return c, shape, kernel, err
}

// unknownMemberError is ErrUnknownMember with a text of its own.
type unknownMemberError string

func (e unknownMemberError) Error() string        { return string(e) }
func (e unknownMemberError) Is(target error) bool { return target == ErrUnknownMember }

// unknownMember returns the error for a member that Diff cannot compare with.
func (n *Node) unknownMember(node string) error {
	var others []string
	for _, m := range n.cluster.Members() {
		if !m.Self && m.State == gossip.StateAlive {
			others = append(others, m.Node)
		}
	}
	there := "the others are " + strings.Join(others, ", ")
	if len(others) == 0 {
		there = "no other member is alive"
	}
	if node == n.config.Node {
		return unknownMemberError(fmt.Sprintf("compare with member %q: that is this one: name another; %s", node, there))
	}
	return fmt.Errorf("compare with member %q: %w: no living one has that name; %s", node, ErrUnknownMember, there)
}

var errAnotherMap = errors.New("the map was replaced by one of another shape; compare again")

// View is what one member says of its maps and of the other members. The JSON names are a
// contract.
type View struct {
	Node    string       `json:"node"`
	Self    bool         `json:"self"`
	Error   string       `json:"error"` // why the member did not answer; the rest is empty then
	Maps    []MapView    `json:"maps"`
	Members []MemberView `json:"members"` // all others that it knows
}

// MapView is one map of a View. The JSON names are a contract.
type MapView struct {
	Name         string `json:"name"`
	Digest       string `json:"digest"` // equal digests mean equal entries
	Entries      int    `json:"entries"`
	Tombstones   int    `json:"tombstones"`
	PendingApply int    `json:"pending_apply"`
}

// MemberView is one other member of a View. The JSON names are a contract.
type MemberView struct {
	Node     string    `json:"node"`
	State    string    `json:"state"`
	InSync   bool      `json:"in_sync"`
	LastSync time.Time `json:"last_sync"` // zero: never
}

// Copy is what one member has of a key. The JSON names are a contract.
type Copy struct {
	Node  string `json:"node"`
	Self  bool   `json:"self"`
	Error string `json:"error"` // why the member did not answer
	Entry *Entry `json:"entry"` // null: the member does not have the key
}

// Difference is a key of which two members have different entries, or whose entry one of
// the two kernel maps lacks (Entry.Pending, Entry.Evicted). The JSON names are a contract.
type Difference struct {
	Key     string `json:"key"`
	KeyText string `json:"key_text"`
	Here    *Entry `json:"here"`  // null: this member has none
	There   *Entry `json:"there"` // null: the other member has none
	Newer   string `json:"newer"` // here or there: the entry that will win; empty if they are the same
}

// ScanReport is the result of Node.Scan. The JSON names are a contract.
type ScanReport struct {
	Map        string  `json:"map"`
	Elements   int     `json:"elements"`    // in the kernel map
	Differed   uint64  `json:"differed"`    // keys that differed from the store, in a second read too
	Stamped    uint64  `json:"stamped"`     // of these: changes that no record had reported; they spread now
	Written    uint64  `json:"written"`     // of these: entries written to the kernel map
	DurationMS float64 `json:"duration_ms"` // since the request, with the scan that had to end first
}

// MemberKeys is what one member answered about the keys that members encrypt with. The JSON
// names are a contract.
type MemberKeys struct {
	Node  string   `json:"node"`
	Self  bool     `json:"self"`
	Error string   `json:"error"` // why the member did not do it, or did not answer
	Keys  []string `json:"keys"`  // fingerprints; the first key encrypts
	Kept  bool     `json:"kept"`  // the keys are in the member's keyring file, so a restart keeps them
}
