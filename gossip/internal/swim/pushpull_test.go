package swim

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"io"
	"net"
	"testing"
)

// pipe is a fake connection. Reads come from in, and writes go to out.
type pipe struct {
	net.Conn
	in, out bytes.Buffer
}

func (p *pipe) Read(b []byte) (int, error)  { return p.in.Read(b) }
func (p *pipe) Write(b []byte) (int, error) { return p.out.Write(b) }

// cardEditor adds a Card to each outbound push/pull, so that memberlist has to decode the output
// of Encode.
type cardEditor struct{ in PushPull }

func (e *cardEditor) Inbound(m *PushPull) error { e.in = *m; return nil }
func (e *cardEditor) Card() []byte              { return []byte("card") }

// With several keys, any message can look like a push/pull under a wrong key. Stream must still
// edit only the real push/pulls.
func TestManyKeys(t *testing.T) {
	one, two := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	keys, err := NewKeyring([][]byte{one, two})
	if err != nil {
		t.Fatal(err)
	}
	// ambiguous encrypts a message with the key by, and retries until the result looks like a
	// push/pull under the key other.
	ambiguous := func(message, by, other []byte) []byte {
		alone, _ := NewKeyring([][]byte{other})
		block, _ := aes.NewCipher(by)
		aead, _ := cipher.NewGCM(block)
		for {
			sealed := (&streamCipher{aeads: []cipher.AEAD{aead}}).encrypt(message)
			if alone.pushPullCipher(sealed, "") != nil {
				return sealed
			}
		}
	}
	for _, by := range [][]byte{one, two} {
		other := map[byte][]byte{1: two, 2: one}[by[0]]
		p := new(pipe)
		message := ambiguous([]byte("\x08a change"), by, other)
		if _, err := (&Stream{Conn: p, Keys: keys, MaxMembers: 1, Editor: new(cardEditor)}).Write(message); err != nil || !bytes.Equal(p.out.Bytes(), message) {
			t.Errorf("key %d: %x became %x, %v", by[0], message, p.out.Bytes(), err)
		}
		list := ambiguous((&PushPull{Members: []Member{{Name: "a"}}}).Encode(), by, other)
		p.in.Write(list)
		var editor cardEditor
		got, err := io.ReadAll(&Stream{Conn: p, Keys: keys, MaxMembers: 1, Editor: &editor})
		if err != nil || !bytes.Equal(got, list) || len(editor.in.Members) != 1 {
			t.Errorf("key %d: the editor saw %+v: %v", by[0], editor.in, err)
		}
	}
}
