package swim

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/memberlist"
)

// frameSizes need each of msgpack's widths for their length.
func frameSizes() []int { return []int{1, 200, 40_000, 200_000, 2 * maxPooledBytes} }

func frameOfSize(n int) []byte { return bytes.Repeat([]byte("a frame"), n/7+1)[:n] }

// unsealOnly only removes the seal from streams: memberlist gets every frame, because no stream is
// of the cluster that OpenStream expects.
func unsealOnly(keys *Keyring) func(net.Conn) net.Conn {
	return func(conn net.Conn) net.Conn { return keys.OpenStream(conn, "no cluster", nil) }
}

// arrivedConn is a stream whose bytes have all arrived.
type arrivedConn struct {
	net.Conn
	in io.Reader
}

func (c arrivedConn) Read(b []byte) (int, error) { return c.in.Read(b) }

// delivered returns the frame that OpenStream finds in a stream, or nil.
func delivered(keys *Keyring, stream []byte) (frame []byte) {
	_, _ = io.Copy(io.Discard, keys.OpenStream(arrivedConn{in: bytes.NewReader(stream)}, cluster, func(b []byte) { frame = b }))
	return frame
}

func written(t *testing.T, keys *Keyring, frame []byte, cluster string) []byte {
	t.Helper()
	var stream bytes.Buffer
	if err := keys.WriteFrame(&stream, frame, cluster); err != nil {
		t.Fatal(err)
	}
	return stream.Bytes()
}

func TestMemberlistReadsWrittenFrames(t *testing.T) {
	keys := keyringOf(1)
	for _, size := range frameSizes() {
		virtual(t, func(t *testing.T, n *network) {
			config, frame := Config(cluster, keys), frameOfSize(size)
			config.Transport = n.accepting(addrB, unsealOnly(keys))
			b := n.start("b", addrB, config)
			conn, err := n.listen(addrA).DialTimeout(addrB, StreamTimeout)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			err = keys.WriteFrame(conn, frame, cluster)
			if synctest.Wait(); err != nil || len(b.frames) != 1 || !bytes.Equal(<-b.frames, frame) {
				t.Errorf("a frame of %d bytes did not arrive: %v; %q", size, err, b.logged())
			}
		})
	}
}

// The receiving memberlist neither gets the frame a second time, nor complains of the stream.
func TestOpenStreamDeliversFramesOfMemberlist(t *testing.T) {
	keys := keyringOf(1)
	for _, size := range frameSizes() {
		virtual(t, func(t *testing.T, n *network) {
			var got []byte
			configA, configB, frame := Config(cluster, keys), Config(cluster, keys), frameOfSize(size)
			configA.Transport = &wrapped{NodeAwareTransport: n.listen(addrA), dialed: func(_ memberlist.Address, conn net.Conn) net.Conn { return keys.SealStream(conn) }}
			configB.Transport = n.accepting(addrB, func(conn net.Conn) net.Conn {
				return &Stream{Conn: keys.OpenStream(conn, cluster, func(b []byte) { got = b }), Cluster: cluster, Keys: keys}
			})
			a, b := n.start("a", addrA, configA), n.start("b", addrB, configB)
			b.logged()
			err := a.SendReliable(nodeAt(addrB), frame)
			// memberlist logs one line for each stream that it accepts.
			if lines := b.logged(); err != nil || !bytes.Equal(got, frame) || len(b.frames) != 0 || len(lines) != 1 {
				t.Errorf("%d of %d bytes arrived, and memberlist got %d frames: %v; %q", len(got), size, len(b.frames), err, lines)
			}
		})
	}
}

func TestOpenStreamDeliversOnlyFramesOfMembers(t *testing.T) {
	ours, frame := keyringOf(1), []byte("a frame")
	if err := ours.Add(keyringOf(2).Keys()[0]); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct{ stream, want []byte }{
		"the key that encrypts": {written(t, ours, frame, cluster), frame},
		"another key":           {written(t, keyringOf(2), frame, cluster), frame},
		"a key of others":       {written(t, keyringOf(3), frame, cluster), nil},
		"another cluster":       {written(t, ours, frame, "c"), nil},
		"a replaced label":      {append(label(), written(t, ours, frame, "c")[3:]...), nil},
	} {
		if got := delivered(ours, test.stream); !bytes.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
		for i := range test.stream {
			damaged := bytes.Clone(test.stream)
			damaged[i] ^= 1
			if delivered(ours, damaged) != nil || delivered(ours, test.stream[:i]) != nil {
				t.Errorf("%s: a stream that is damaged or cut at byte %d has a frame", name, i)
			}
		}
	}
}

func TestFramesShareNeitherNonceNorMemory(t *testing.T) {
	keys := keyringOf(1)
	one, two := written(t, keys, []byte("one"), cluster), written(t, keys, []byte("two"), cluster)
	if end := len(label()) + streamHeader + sealedNonce; bytes.Equal(one[:end], two[:end]) {
		t.Error("two streams have the same nonce")
	}
	if one, two = delivered(keys, one), delivered(keys, two); string(one) != "one" || string(two) != "two" {
		t.Errorf("the frames are %q and %q", one, two)
	}
}

func FuzzStreamFrame(f *testing.F) {
	f.Add([]byte("\x08\x81\xaaUserMsgLen\x01a"))
	f.Add([]byte("\x08\x81\xaaUserMsgLen\xffa"))
	f.Fuzz(func(t *testing.T, message []byte) {
		if frame, found := streamFrame(message); found && (len(frame) == 0 || !bytes.HasSuffix(message, frame)) {
			t.Errorf("found %x", frame)
		}
	})
}
