//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// The pause between two sweeps doubles from the first to the longest.
const firstSweepPause, longestSweepPause = time.Second, 10 * time.Minute

// notesSweeper removes the pinned notes about maps that no longer exist. That a map was replaced is not
// enough: a loader can pin it again, and without the notes its sums would count as this host's own.
//
// The kernel announces no end of a map, and programs hold one for some time after its pin is gone.
// So the sweeper polls, but only while there are notes that no Tally of this Host has open. It is
// safe for concurrent use.
type notesSweeper struct {
	host *Host

	mu       sync.Mutex
	dirs     []string
	open     []uint32 // the map of each open Tally
	timer    *time.Timer
	iterator *link.Iter // of bpf/mapids.bpf.c; nil until it is needed
	closed   bool
}

// hold notes that a Tally of a map has its notes in dir, and sweeps. Call release once, when the
// Tally is closed.
func (s *notesSweeper) hold(dir string, id uint32) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = append(s.open, id)
	if !slices.Contains(s.dirs, dir) {
		s.dirs = append(s.dirs, dir)
	}
	s.sweepLocked(firstSweepPause)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.open, id)
		s.open = slices.Delete(s.open, i, i+1)
		s.scheduleLocked(firstSweepPause)
	}
}

func (s *notesSweeper) scheduleLocked(pause time.Duration) {
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.closed {
		return
	}
	s.timer = time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sweepLocked(min(2*pause, longestSweepPause))
	})
}

// sweepLocked sweeps again after pause if notes of others remain.
func (s *notesSweeper) sweepLocked(pause time.Duration) {
	if s.closed {
		return
	}
	// The files are listed before the maps, so the map of each file is older than the list of maps.
	others := make(map[string]uint32)
	for _, dir := range s.dirs {
		files, _ := os.ReadDir(dir) // openNotes reports a directory that cannot be read
		for _, file := range files {
			if id, _, _, is := parseNotes(file.Name()); is && !slices.Contains(s.open, id) {
				others[filepath.Join(dir, file.Name())] = id
			}
		}
	}
	if len(others) == 0 {
		return
	}
	existing, err := s.mapIDsLocked()
	if err != nil {
		s.host.warnOnce("cannot list the maps of this host, so the files tally_ID_… of maps that are gone keep kernel memory; "+
			"that takes CAP_SYS_ADMIN, or BTF and CAP_PERFMON", "directories", s.dirs, "error", err)
	}
	for path, id := range others {
		if err == nil && !slices.Contains(existing, id) {
			_ = os.Remove(path) // another agent may have done it
			delete(others, path)
		}
	}
	if len(others) > 0 {
		s.scheduleLocked(pause)
	}
}

// mapIDsLocked returns the IDs of all maps of the kernel.
func (s *notesSweeper) mapIDsLocked() (ids []uint32, err error) {
	for id := ebpf.MapID(0); ; ids = append(ids, uint32(id)) {
		id, err = ebpf.MapGetNextID(id)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return ids, nil
		case errors.Is(err, unix.EPERM):
			return s.iterateLocked()
		case err != nil:
			return nil, err
		}
	}
}

// iterateLocked is mapIDsLocked without CAP_SYS_ADMIN.
func (s *notesSweeper) iterateLocked() ([]uint32, error) {
	if s.iterator == nil {
		var objects mapidsObjects
		err := loadMapidsObjects(&objects, sys.LoadOptions(sys.BTFCache(), nil))
		if err != nil {
			return nil, fmt.Errorf("load the iterator: %w", err)
		}
		defer objects.Close()
		s.iterator, err = link.AttachIter(link.IterOptions{Program: objects.ListMapIds})
		if err != nil {
			return nil, fmt.Errorf("attach the iterator: %w", err)
		}
	}
	r, err := s.iterator.Open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	ids := make([]uint32, len(text)/4)
	_, err = binary.Decode(text, binary.NativeEndian, ids)
	return ids, err
}

func (s *notesSweeper) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.iterator != nil {
		s.iterator.Close()
		s.iterator = nil
	}
}
