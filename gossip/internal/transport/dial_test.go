package transport

import (
	"bytes"
	"net"
	"testing"
	"time"
)

// written is a fake connection that records the bytes written to it.
type written struct {
	net.Conn
	bytes []byte
}

func (w *written) Write(b []byte) (int, error) {
	w.bytes = append(w.bytes, b...)
	return len(b), nil
}

func (*written) SetWriteDeadline(time.Time) error { return nil }

// guardedConn holds back only the header of a yamux data frame, and only until the next write.
func TestHeadWaitsForItsData(t *testing.T) {
	head := func(kind, length byte) []byte { return []byte{0, kind, 0, 0, 0, 0, 0, 1, 0, 0, 0, length} }
	under := &written{}
	conn := &guardedConn{Conn: under}
	var all []byte
	for _, step := range []struct {
		what  string
		bytes []byte
		waits int
	}{
		{"preamble", []byte(preamble), 0},
		{"window update", head(1, 9), 0},
		{"ping", head(2, 9), 0},
		{"frame without data", head(0, 0), 0},
		{"head", head(0, frameHead), frameHead},
		{"data that look like a head", head(0, 9), 0},
	} {
		if n, err := conn.Write(step.bytes); n != len(step.bytes) || err != nil {
			t.Fatalf("%s: wrote %d bytes, %v", step.what, n, err)
		}
		if all = append(all, step.bytes...); !bytes.Equal(under.bytes, all[:len(all)-step.waits]) {
			t.Fatalf("after the %s, %x has left of %x", step.what, under.bytes, all)
		}
	}
}
