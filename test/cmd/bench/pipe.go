//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/drive"
)

const (
	pipeRingBytes   = 8 << 20
	pipeBufferBytes = 256 << 10
	recordHeadBytes = 40           // of a ring record, before key and value
	deleteMark      = keyBytes - 1 // this byte of a key is 1 in the pipe if no value follows
)

// PipeWriter is the writing end of the bare pipe.
type PipeWriter struct {
	driven  *drive.Host
	m       mapwatch.Map
	conn    net.Conn
	reading sync.WaitGroup
	err     error // of reading
}

// PipeWriterArgs say what to write and where to send it.
type PipeWriterArgs struct {
	Target, Address string
	Redis           bool // Address is of a Redis
}

// Start connects to a PipeReader and begins to drive the map.
func (w *PipeWriter) Start(args PipeWriterArgs, _ *None) (err error) {
	if w.driven, err = drive.Open(); err != nil {
		return err
	}
	if w.m, err = w.driven.Open(args.Target); err != nil {
		return err
	}
	ring, err := w.driven.Ring(w.m, pipeRingBytes)
	if err != nil {
		return err
	}
	if w.conn, err = net.Dial("tcp", args.Address); err != nil {
		return err
	}
	send := func(out *bufio.Writer, entry []byte) { _, _ = out.Write(entry) } // Flush returns its error
	if args.Redis {
		send = publish
		w.reading.Go(func() { _, _ = io.Copy(io.Discard, w.conn) }) // what Redis answers
	}
	w.reading.Go(func() { w.err = copyRecords(w.conn, ring, send) })
	return nil
}

// copyRecords sends the keys and values of all records until the ring is closed.
func copyRecords(conn net.Conn, ring *ringbuf.Reader, send func(out *bufio.Writer, entry []byte)) error {
	out := bufio.NewWriterSize(conn, pipeBufferBytes)
	var record ringbuf.Record
	for {
		err := ring.ReadInto(&record)
		if errors.Is(err, ringbuf.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		entry := record.RawSample[recordHeadBytes:]
		if len(entry) < entryBytes {
			entry, entry[deleteMark] = entry[:keyBytes], 1
		}
		send(out, entry)
		if record.Remaining == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
}

// Writes describes N writes to Keys keys in turn.
type Writes struct{ N, Keys uint64 }

// Write makes the writes. It sets began to the time of the first one.
func (w *PipeWriter) Write(args Writes, began *time.Duration) error {
	*began = now()
	return w.driven.Write(context.Background(), args.N, args.Keys)
}

// Churn is as Agent.Churn.
func (w *PipeWriter) Churn(args Writes, _ *None) error {
	return w.driven.Churn(context.Background(), args.N, args.Keys)
}

// Arm prepares one write, see drive.Host.Arm.
func (w *PipeWriter) Arm(keys uint64, program *ebpf.ProgramID) (err error) {
	*program, err = w.driven.Arm(keys)
	return err
}

func (w *PipeWriter) close() error {
	if w.driven == nil {
		return nil
	}
	err := w.driven.Close()
	if w.conn != nil {
		err = errors.Join(err, w.conn.Close())
	}
	w.reading.Wait()
	return errors.Join(err, w.m.Close(), w.err)
}

// PipeReader is the end of the bare pipe that updates the second map.
type PipeReader struct {
	from    io.Closer // a listener, or the connection to Redis
	m       *ebpf.Map
	reading sync.WaitGroup
	err     error // of reading
}

// Start listens for a PipeWriter and returns the address.
func (r *PipeReader) Start(id uint32, address *string) (err error) {
	if r.m, err = ebpf.NewMapFromID(ebpf.MapID(id)); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	r.from = listener
	*address = listener.Addr().String()
	r.reading.Go(func() {
		conn, err := listener.Accept()
		if err != nil {
			r.err = err
			return
		}
		defer conn.Close()
		r.err = updateFrom(conn, r.m)
	})
	return nil
}

// updateFrom writes received entries to the map, in batches of what has
// arrived.
func updateFrom(conn io.Reader, m *ebpf.Map) error {
	buffer := make([]byte, pipeBufferBytes)
	keys, values := make([]key, 0, batchEntries), make([]value, 0, batchEntries)
	var deletes []key
	for kept := 0; ; {
		n, err := conn.Read(buffer[kept:])
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		rest := buffer[:kept+n]
		keys, values, deletes = keys[:0], values[:0], deletes[:0]
		for len(rest) >= entryBytes || len(rest) >= keyBytes && rest[deleteMark] == 1 {
			if rest[deleteMark] == 1 {
				rest[deleteMark] = 0
				deletes, rest = append(deletes, key(rest)), rest[keyBytes:]
			} else {
				keys, values, rest = append(keys, key(rest)), append(values, value(rest[keyBytes:])), rest[entryBytes:]
			}
		}
		kept = copy(buffer, rest)
		if len(keys) > 0 {
			if _, err := m.BatchUpdate(keys, values, nil); err != nil {
				return fmt.Errorf("update map: %w", err)
			}
		}
		if len(deletes) > 0 {
			if _, err := m.BatchDelete(deletes, nil); err != nil {
				return fmt.Errorf("delete from map: %w", err)
			}
		}
	}
}

func (r *PipeReader) close() error {
	if r.from == nil {
		return nil
	}
	err := r.from.Close()
	r.reading.Wait()
	return errors.Join(err, r.m.Close(), r.err)
}
