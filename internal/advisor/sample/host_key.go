package sample

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// HostKey is a part of a map's key that identifies an object of one host, such as an inode, a process
// or a socket. No kind of field can translate it. Only names and types show it, so it is a reason for
// a finding, and never stops replication.
type HostKey struct {
	Name string // Name is "key", or a struct member such as "key.inode".
	code.Member
}

// Evidence says what is wrong with replicating the map.
func (k HostKey) Evidence() string {
	return "its keys are valid on this host only: " + k.Name + " identifies an inode, process, socket or other object of one host"
}

// HostKeyRemedy is the remedy for a map with a HostKey.
const HostKeyRemedy = "on another host, such a key matches nothing or the wrong object, so do not replicate the map, and let each host's loader fill it"

// HasHostKey reports whether a key of this type has a HostKey.
func HasHostKey(key layout.Layout) bool { return len(hostKeys("key", key, 0)) > 0 }

// HostKey returns the first HostKey that none of the fields covers. With a field, the user has said
// what the bytes are, as is needed for a misleading name.
func (w *Watched) HostKey(fields []schema.Field) (_ HostKey, found bool) {
	for _, k := range hostKeys("key", w.Key.Layout, 0) {
		covers := func(f schema.Field) bool { return overlaps(w.locate(f), k.Member) }
		if !slices.ContainsFunc(fields, covers) {
			return k, true
		}
	}
	return HostKey{}, false
}

// IsMoot reports whether advice about some bytes would mislead, because they are in a key that has a
// HostKey: no field makes such a key valid on another host. A time or an interface that is certain
// still needs its field, unless it is the HostKey itself.
func (w *Watched) IsMoot(f Advised, fields []schema.Field) bool {
	k, found := w.HostKey(fields)
	m := w.locate(f.Field)
	stillNeedsField := f.Sure && !overlaps(m, k.Member)
	return found && m.Key && !stillNeedsField
}

// hostKeys returns the HostKeys in the part of a key that has this name, type and offset in bytes.
func hostKeys(name string, l layout.Layout, at int) (found []HostKey) {
	for _, f := range l.Fields {
		below := strings.TrimSuffix(name+"."+f.Name, ".") // An anonymous member has no name.
		offset := at + f.Offset/8
		if namesHostObject(f.Name) {
			found = append(found, HostKey{below, code.Member{Key: true, At: offset, Bytes: f.Layout.Bytes}})
		} else {
			found = append(found, hostKeys(below, f.Layout, offset)...)
		}
	}
	// Fewer words count in the name of a type: a struct sock_key usually holds addresses and ports.
	if len(found) == 0 && HasWord(l.Type, "inode", "ino", "pid") {
		found = append(found, HostKey{name, code.Member{Key: true, At: at, Bytes: l.Bytes}})
	}
	return found
}

// namesHostObject reports whether the name of a struct member stands for an object of one host.
func namesHostObject(name string) bool {
	return HasWord(name, "inode", "ino", "inum", "cookie", "pid", "tgid", "tid", "cgroup", "cgid", "netns", "sk", "sock", "cpu", "fd")
}
