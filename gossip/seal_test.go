package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
)

// wear counts what leaves a member, and of that what only memberlist has encrypted.
type wear struct {
	memberlist.NodeAwareTransport
	packets, barePackets, streams, bareStreams atomic.Int64
}

func (t *wear) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	t.packets.Add(1)
	if b[len(label())] <= 1 {
		t.barePackets.Add(1)
	}
	return t.NodeAwareTransport.WriteToAddress(b, to)
}

func (t *wear) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.NodeAwareTransport.DialAddressTimeout(to, timeout)
	return &countingConn{conn, t}, err
}

type countingConn struct {
	net.Conn
	t *wear
}

func (c *countingConn) Write(b []byte) (int, error) {
	c.t.streams.Add(1)
	if b[0] == mlEncrypt {
		c.t.bareStreams.Add(1)
	}
	return c.Conn.Write(b)
}

// TestKeysLast: one key is good for 2^32 messages of memberlist's. Only the few with which members
// find each other count, however many changes there are.
func TestKeysLast(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		out := new(wear)
		keyring := func(c *Config) { c.Keyring = [][]byte{bytes.Repeat([]byte{1}, 16)} }
		a := w.start("a", addrA, func(c *Config) {
			keyring(c)
			out.NodeAwareTransport = c.Transport.(memberlist.NodeAwareTransport)
			c.Transport = out
		})
		b := w.start("b", addrB, func(c *Config) { keyring(c); seeds(addrA)(c) })
		within(t, time.Minute, "ready", ready(a, b))
		packets, bare := out.packets.Load(), out.barePackets.Load()
		for i := range 500 {
			a.put("flows", key(i), value(i))
			if i%5 == 0 {
				time.Sleep(20 * time.Millisecond)
			}
		}
		a.fill("flows", 1000, 1) // Only a session brings these entries, and it uses streams.
		within(t, time.Minute, "equal", same("flows", a, b))
		if sent, bare := out.packets.Load()-packets, out.barePackets.Load()-bare; sent < 20 || bare > 0 {
			t.Errorf("%d of %d packets wear the key out", bare, sent)
		}
		if sent, bare := out.streams.Load(), out.bareStreams.Load(); sent < 10 || bare > 5 {
			t.Errorf("%d of %d streams wear the key out", bare, sent)
		}
	})
}

// TestStreamsAreAnswered: with the key, a probe by TCP keeps a member alive whose packets are lost.
func TestStreamsAreAnswered(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, withFirstKey())
		b := w.start("b", addrB, func(c *Config) {
			withFirstKey(addrA)(c)
			c.Transport = noPackets{c.Transport.(memberlist.NodeAwareTransport)}
		})
		within(t, time.Minute, "two members", w.sees(2))
		time.Sleep(time.Minute)
		if !w.sees(2)() || a.logged.count("UDP probes failed") == 0 {
			t.Errorf("%s\n%s", a.logged, b.logged)
		}
	})
}

type noPackets struct{ memberlist.NodeAwareTransport }

func (noPackets) WriteToAddress([]byte, memberlist.Address) (time.Time, error) {
	return time.Now(), nil
}

// TestNoCiphertextForStrangers: a host without the key cannot make a member encrypt for it.
func TestNoCiphertextForStrangers(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		w.start("a", addrA, withFirstKey())
		block, _ := aes.NewCipher(firstKey)
		gcm, _ := cipher.NewGCM(block)
		for name, message := range map[string][]byte{
			"in the clear":  {0, 0x80},
			"another key":   append([]byte{mlEncrypt, 0, 0, 0, 41, 1}, make([]byte, 40)...),
			"another seal":  append([]byte{swim.SealedByte, 0, 0, 0, 80}, make([]byte, 80)...),
			"cut short":     {mlEncrypt, 0, 0, 0, 41, 1, 2, 3},
			"far too long":  {mlEncrypt, 0xff, 0xff, 0xff, 0xff, 1},
			"a label alone": nil,
		} {
			answer := w.play(addrA, append(label(), message...))[0]
			if len(answer) < 5+1+12 {
				continue
			}
			header := append(answer[:5:5], DefaultConfig().Cluster...)
			if plain, err := gcm.Open(nil, answer[6:18], answer[18:], header); err == nil {
				t.Errorf("%s: the answer is %q under the cluster's key", name, plain)
			}
		}
	})
}
