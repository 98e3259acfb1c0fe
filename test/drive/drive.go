//go:build linux

// Package drive captures changes without trampolines, for benchmarks and for hosts that refuse
// them. A BPF program of its own makes the changes.
package drive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-14 -strip llvm-strip-14 -target bpfel -no-global-types drive bpf/drive.bpf.c -- -mcpu=v3 -Wall -Wextra -Wno-unused-parameter -Werror -idirafter /usr/include/x86_64-linux-gnu

const (
	runWrites       = 256  // DRIVE_RUN in bpf/drive.bpf.c: writes in one run of the program
	keyLimit        = 64   // DRIVE_KEY_BYTES
	valueLimit      = 1024 // DRIVE_VALUE_BYTES
	recordHeadBytes = 40   // struct record in bpf/capture_record.h
	commBytes       = 16   // COMM_BYTES in bpf/capture_writer.h

	defaultRingBytes = 8 << 20
	packetBytes      = 64 // of the shortest Ethernet frame

	// fullPause is the pause between two checks whether the ring has room.
	fullPause = 200 * time.Microsecond
)

var errUnwatched = errors.New("drive a map: none is watched; call Watch first")

// Host is a mapwatch.Host whose own BPF program (bpf/drive.bpf.c) writes the watched map when Write is
// called, and then runs the code that a trampoline would run. Ring, records and counters are those
// of mapwatch.ModeFexit. It captures no other writes.
//
// It needs Linux 6.16. It is safe for concurrent use.
type Host struct {
	*mapwatch.Host

	// Above wakeBytes of unread records, each record wakes a polling reader. Zero means never, as in
	// an agent.
	wakeBytes int

	mu         sync.Mutex       // held during a Write
	collection *ebpf.Collection // nil before Watch and Ring
	ring       *ringbuf.Reader  // returned by Ring; else it only tells how full the ring is
	next       uint64           // number of the next write
}

var _ mapwatch.Kernel = (*Host)(nil)

// Open returns a Host. Close it after use.
func Open() (*Host, error) {
	h, err := mapwatch.OpenHost()
	if err != nil {
		return nil, err
	}
	return &Host{Host: h}, nil
}

// Watch implements mapwatch.Kernel. It works once, for one map with keys of 8 to 64 bytes and values
// of 8 to 1024 bytes. It ignores Options.Mode.
func (h *Host) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(maps) != 1 {
		return nil, fmt.Errorf("drive %d maps: want one", len(maps))
	}
	options.RingBytes = cmp.Or(options.RingBytes, defaultRingBytes)
	if err := h.loadLocked(maps[0], options.RingBytes); err != nil {
		return nil, err
	}
	return h.WatchRecords(maps[0], h.collection, options)
}

// Ring replaces Watch for a caller that reads the raw records itself, to compare the cost of Watch
// with. Each record has a head of 40 bytes before the key and the value. Read from the reader while
// Write runs. Close closes it.
func (h *Host) Ring(m mapwatch.Map, ringBytes int) (*ringbuf.Reader, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	err := h.loadLocked(m, ringBytes)
	return h.ring, err
}

// Close closes the Host, and what Ring opened. Close the Watch first.
func (h *Host) Close() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var err error
	if h.collection != nil {
		err = h.ring.Close()
		h.collection.Close()
		h.collection = nil
	}
	return errors.Join(err, h.Host.Close())
}

// loadLocked loads the program that writes m.
func (h *Host) loadLocked(m mapwatch.Map, ringBytes int) error {
	shape := m.Shape()
	if h.collection != nil {
		return fmt.Errorf("drive map %s: this host drives another one", shape.Target)
	}
	if shape.KeyBytes < 8 || shape.KeyBytes > keyLimit || shape.ValueBytes < 8 || shape.ValueBytes > valueLimit {
		return fmt.Errorf("drive map %s: it has keys of %d and values of %d bytes, the program writes 8 to %d and 8 to %d",
			shape.Target, shape.KeyBytes, shape.ValueBytes, keyLimit, valueLimit)
	}
	driven, err := ebpf.NewMapFromID(ebpf.MapID(shape.ID))
	if err != nil {
		return fmt.Errorf("drive map %s: %w", shape.Target, err)
	}
	defer driven.Close()
	spec, err := loadDrive()
	if err != nil {
		return fmt.Errorf("read the program: %w", err)
	}
	spec.Programs = map[string]*ebpf.ProgramSpec{driveProgDrive: spec.Programs[driveProgDrive]}
	target := spec.Maps[driveMapDriven]
	target.KeySize, target.ValueSize, target.MaxEntries, target.Flags = driven.KeySize(), driven.ValueSize(), driven.MaxEntries(), driven.Flags()
	spec.Maps[driveMapRing].MaxEntries = uint32(ringBytes)
	spec.Maps[driveMapScratch].ValueSize = uint32(recordHeadBytes+shape.KeyBytes+shape.ValueBytes+commBytes+7) &^ 7
	err = errors.Join(
		spec.Variables[driveVarDriveValueBytes].Set(uint32(shape.ValueBytes)),
		spec.Variables[driveVarKeyLimit].Set(uint64(shape.KeyBytes)),
		spec.Variables[driveVarValueLimit].Set(uint64(shape.ValueBytes)),
		spec.Variables[driveVarWholeKeyBytes].Set(uint64(shape.KeyBytes)),
		spec.Variables[driveVarWholeValueBytes].Set(uint64(shape.ValueBytes)),
		spec.Variables[driveVarWakeBytes].Set(uint64(cmp.Or(h.wakeBytes, ringBytes))),
		spec.Variables[driveVarFullBytes].Set(uint64(ringBytes-unix.BPF_RINGBUF_HDR_SZ)-uint64(spec.Maps[driveMapScratch].ValueSize)),
		spec.Variables[driveVarReaderIdle].Set(uint32(1)),
	)
	if err != nil {
		return err
	}
	c, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: map[string]*ebpf.Map{driveMapDriven: driven}})
	if err != nil {
		return fmt.Errorf("drive map %s: %w", shape.Target, err)
	}
	if h.ring, err = ringbuf.NewReader(c.Maps[driveMapRing]); err != nil {
		c.Close()
		return fmt.Errorf("drive map %s: %w", shape.Target, err)
	}
	h.collection = c
	return nil
}

// Write makes n writes in the kernel, with a record of each in the ring. Writes are numbered from 0
// over all calls. The key of write i is i modulo keys in its first 8 bytes, in native byte order, and
// then zeros; the value repeats i every 8 bytes.
//
// Write waits while the ring is half full, so that no record is dropped. If it returns an error,
// because ctx ended or for another reason, Written says how many writes were made.
func (h *Host) Write(ctx context.Context, n, keys uint64) error { return h.write(ctx, n, keys, 0) }

// Churn is Write with a new key each time. Each write also deletes a key, so that the latest live
// ones stay.
func (h *Host) Churn(ctx context.Context, n, live uint64) error {
	return h.write(ctx, n, math.MaxUint64, live)
}

func (h *Host) write(ctx context.Context, n, keys, live uint64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.collection == nil {
		return errUnwatched
	}
	if err := h.collection.Variables[driveVarDriveLive].Set(live); err != nil {
		return fmt.Errorf("drive a map: %w", err)
	}
	for stop := h.next + n; h.next < stop; {
		if h.ring.AvailableBytes() > h.ring.BufferSize()/2 {
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(fullPause):
			}
			continue
		}
		if err := h.writeLocked(min(stop-h.next, runWrites), keys); err != nil {
			return err
		}
	}
	return nil
}

// Written returns how many writes were made.
func (h *Host) Written() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.next
}

// Arm prepares one write as Write would make it, and counts it as made. Fire makes it. Another
// process can do that, so that the write wakes this one as a packet would.
func (h *Host) Arm(keys uint64) (ebpf.ProgramID, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.collection == nil {
		return 0, errUnwatched
	}
	if err := h.armLocked(1, keys); err != nil {
		return 0, err
	}
	info, err := h.collection.Programs[driveProgDrive].Info()
	if err != nil {
		return 0, fmt.Errorf("drive a map: %w", err)
	}
	h.next++
	id, _ := info.ID() // each kernel that runs the program tells it
	return id, nil
}

// Fire makes the writes that the program was prepared for.
func Fire(program *ebpf.Program) error {
	// The program ignores the packet, but the kernel needs one.
	if _, err := program.Run(&ebpf.RunOptions{Data: make([]byte, packetBytes)}); err != nil {
		return fmt.Errorf("drive a map: run the program: %w", err)
	}
	return nil
}

func (h *Host) armLocked(n, keys uint64) error {
	variables := h.collection.Variables
	if err := errors.Join(variables[driveVarDriveKeys].Set(keys), variables[driveVarDriveStop].Set(h.next+n)); err != nil {
		return fmt.Errorf("drive a map: %w", err)
	}
	return nil
}

// writeLocked makes at most runWrites writes, even if the ring is full.
func (h *Host) writeLocked(n, keys uint64) error {
	if err := h.armLocked(n, keys); err != nil {
		return err
	}
	if err := Fire(h.collection.Programs[driveProgDrive]); err != nil {
		return err
	}
	return h.collection.Variables[driveVarDriveNext].Get(&h.next)
}
