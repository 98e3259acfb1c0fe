package swim

import (
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
	"github.com/vmihailenco/msgpack/v5"
)

// aliveMessage says that a member is alive. The names of its fields are on the wire.
type aliveMessage struct {
	Addr        []byte
	Incarnation uint32
	Meta        []byte
	Node        string
	Port        uint16
	Vsn         []byte // Vsn is as in Member.
}

// AlivePacket returns a packet with the alive message that list has queued last about itself: its
// latest refutation or metadata. keys is nil without encryption. AlivePacket must not run beside
// Memberlist.UpdateNode, which raises the incarnation before it stores the metadata.
//
// memberlist exports neither the message nor its incarnation, so AlivePacket reads a private field.
// It returns false if the program was built with a version of memberlist that lacks the field.
func AlivePacket(list *memberlist.Memberlist, cluster string, keys *Keyring) ([]byte, bool) {
	field := reflect.ValueOf(list).Elem().FieldByName("incarnation")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Uint32]() {
		return nil, false
	}
	incarnation := (*atomic.Uint32)(field.Addr().UnsafePointer())
	n := list.LocalNode()
	body, _ := msgpack.Marshal(&aliveMessage{ // Strings, numbers and bytes always encode.
		Addr: n.Addr, Incarnation: incarnation.Load(), Meta: n.Meta, Node: n.Name, Port: n.Port,
		Vsn: []byte{n.PMin, n.PMax, n.PCur, n.DMin, n.DMax, n.DCur},
	})
	return encodePacket(aliveByte, body, cluster, keys), true
}
