package transport

import (
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// TestInboundBytesAreBounded: streams that send without end are cut once they
// hold too much together, and give it back.
func TestInboundBytesAreBounded(t *testing.T) {
	var held atomic.Int64
	endless := func() *countedConn {
		ours, theirs := net.Pipe()
		go func() {
			chunk := make([]byte, 64<<10)
			for {
				if _, err := theirs.Write(chunk); err != nil {
					return
				}
			}
		}()
		t.Cleanup(func() { ours.Close() })
		return &countedConn{Conn: ours, held: &held, release: func() {}, took: func(int) {}}
	}
	buffer := make([]byte, 64<<10)
	first, second := endless(), endless()
	for first.read < 100<<20 {
		if _, err := first.Read(buffer); err != nil {
			t.Fatalf("after %d bytes: %v", first.read, err)
		}
	}
	var err error
	for err == nil {
		_, err = second.Read(buffer)
	}
	if !errors.Is(err, errInboundBudget) || second.read > 30<<20 {
		t.Errorf("the second stream ended after %d bytes: %v", second.read, err)
	}
	first.Close()
	second.Close()
	if n := held.Load(); n != 0 {
		t.Errorf("%d bytes are still held", n)
	}
}

// TestUnreadBytesAreBounded: streams that nobody reads do not fill the memory,
// however many connections there are.
func TestUnreadBytesAreBounded(t *testing.T) {
	var all atomic.Int64
	var flows []*inflow
	for range 128 {
		ours, theirs := net.Pipe()
		go func() {
			for b := make([]byte, 64<<10); ; {
				if _, err := theirs.Write(b); err != nil {
					return
				}
			}
		}()
		defer ours.Close()
		flows = append(flows, &inflow{guardedConn: guardedConn{Conn: ours}, all: &all})
	}
	cut := 0
	for _, f := range flows {
		for b := make([]byte, 64<<10); f.unread.Load() < 16<<20; {
			if _, err := f.Read(b); err != nil {
				cut++
				break
			}
		}
	}
	if n := all.Load(); cut == 0 || n > maxUnreadBytes+int64(len(flows))*(freeUnreadBytes+64<<10) {
		t.Errorf("%d connections hold %d MiB, %d were cut", len(flows), n>>20, cut)
	}
	for _, f := range flows {
		f.took(10)
		f.empty()
	}
	if n := all.Load(); n != 0 {
		t.Errorf("%d bytes are still counted", n)
	}
}

// TestBusyHost: a message that waits too long for others to be decoded is not blamed on its length.
func TestBusyHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		message := append(binary.BigEndian.AppendUint32([]byte{SealedByte}, 50), make([]byte, 50)...)
		go func() { _, _ = theirs.Write(message) }()
		c := &countedConn{Conn: ours, held: new(atomic.Int64), took: func(int) {}, whole: make(chan struct{}), release: func() {}}
		if _, err := c.Read(make([]byte, len(message))); !errors.Is(err, errBusy) {
			t.Errorf("%v, want %v", err, errBusy)
		}
	})
}
