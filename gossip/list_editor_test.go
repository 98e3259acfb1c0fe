package gossip

import (
	"bytes"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
)

// pipe is a fake connection. Reads come from in, and writes go to out.
type pipe struct {
	net.Conn
	in, out bytes.Buffer
}

func (p *pipe) Read(b []byte) (int, error)  { return p.in.Read(b) }
func (p *pipe) Write(b []byte) (int, error) { return p.out.Write(b) }

// With encryption on, a plaintext member list is not interpreted. Otherwise a stranger could steer
// this member's identity, or fill its status.
func TestListOfStranger(t *testing.T) {
	keys, err := swim.NewKeyring([][]byte{firstKey})
	if err != nil {
		t.Fatal(err)
	}
	for _, keys := range []*swim.Keyring{nil, keys} {
		c := newCluster(DefaultConfig(), nil)
		c.net.keys = keys
		p := new(pipe)
		p.in.Write(listOf(outdatedMeta).Encode())
		_, err := io.ReadAll(c.newListEditor().intercept(p))
		interpreted := len(c.RefusedSenders()) > 0
		if interpreted != (keys == nil) || interpreted != (err != nil) {
			t.Errorf("encrypted: %v, refused %q, %v", keys != nil, c.RefusedSenders(), err)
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
	if got, err := io.ReadAll(c.newListEditor().intercept(p)); err == nil {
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
