//go:build linux

package capture

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// A set is the directory that holds the pins of one capture. A complete set is named setPrefix plus a hash
// of its plan (capturePlan.setName), and an incomplete set is named setUnfinished. A BPF file system allows
// no dot in names.
const (
	setPrefix     = "capture_"
	setUnfinished = setPrefix + "unfinished"
)

// setPattern matches the name of a set.
func setPattern() *regexp.Regexp {
	return regexp.MustCompile("^" + setPrefix + "([0-9a-f]{32}|unfinished)$")
}

// Another agent's search for orphans locks a pin directory for an instant. lockPins waits for that
// search by trying again.
const lockRetries, lockPause = 100, 10 * time.Millisecond

// errNotPinned means that the hooks work, but the file system refused to pin them.
var errNotPinned = errors.New("capture cannot be pinned")

// pins is a directory on a BPF file system for captures that survive their
// Watch. It is locked while it is open: two readers of one ring would each get
// half of the records. The kernel releases the lock when the process ends.
type pins struct {
	dir  string
	lock *os.File // lock is the open directory, on which this process holds an flock.
}

// openPins makes the directory if it is missing, for this user only, and locks
// it. Errors: ErrInUse, ErrPermission.
func openPins(dir string) (*pins, error) {
	if err := sys.MakePinDir(dir); err != nil {
		return nil, fmt.Errorf("pin captures in %s: %w", dir, err)
	}
	lock, err := os.OpenFile(dir, unix.O_DIRECTORY|os.O_RDONLY, 0)
	if err != nil {
		return nil, fmt.Errorf("pin captures in %s: %w", dir, sys.ExplainPinError(err))
	}
	if err := lockPins(lock); err != nil {
		lock.Close()
		return nil, fmt.Errorf("pin captures in %s: %w", dir, err)
	}
	return &pins{dir, lock}, nil
}

func lockPins(lock *os.File) error {
	info, err := lock.Stat()
	if err != nil {
		return err
	}
	if info.Mode().Perm()&0o022 != 0 && info.Mode()&fs.ModeSticky == 0 {
		return fmt.Errorf("%w: other users may write there (mode %s) and could put another ring in place; chmod go-w, or choose another directory", bpfmap.ErrPermission, info.Mode())
	}
	err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	for i := 0; i < lockRetries && errors.Is(err, unix.EWOULDBLOCK) && hasNoWatch(lock); i++ {
		time.Sleep(lockPause)
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("%w: a running agent captures there; stop it first, or give each agent a directory of its own", bpfmap.ErrInUse)
	}
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	return nil
}

// Close releases the lock. Pinned captures remain.
func (p *pins) Close() error {
	if err := p.lock.Close(); err != nil {
		return fmt.Errorf("unlock %s: %w", p.dir, err)
	}
	return nil
}

// path returns the path of a set or of a file in it.
func (p *pins) path(names ...string) string {
	return filepath.Join(append([]string{p.dir}, names...)...)
}

// sets returns the directory names of all pinned captures, complete or not. Other files in the pin
// directory are not ours, and must not be touched.
func (p *pins) sets() ([]string, error) {
	entries, err := os.ReadDir(p.dir)
	if err != nil {
		return nil, fmt.Errorf("find pinned captures: %w", sys.ExplainPinError(err))
	}
	name := setPattern()
	var sets []string
	for _, entry := range entries {
		if entry.IsDir() && name.MatchString(entry.Name()) {
			sets = append(sets, entry.Name())
		}
	}
	return sets, nil
}

// has reports whether a pinned capture of that name exists. It ignores directories that another user owns or
// may change.
func (p *pins) has(set string) bool {
	var stat unix.Stat_t
	return unix.Lstat(p.path(set), &stat) == nil &&
		stat.Mode&unix.S_IFMT == unix.S_IFDIR && stat.Mode&0o022 == 0 &&
		(stat.Uid == 0 || int(stat.Uid) == os.Geteuid())
}

// remove deletes all pinned captures except the named set. An empty name deletes them all.
func (p *pins) remove(except string) error {
	sets, err := p.sets()
	if err != nil {
		return err
	}
	for _, set := range sets {
		if set == except {
			continue
		}
		if err := os.RemoveAll(p.path(set)); err != nil {
			return fmt.Errorf("remove the pinned capture %s: %w", set, sys.ExplainPinError(err))
		}
	}
	return nil
}

// invalidate makes each takeover of a set fail, by removing the pin of its ring. The hooks stay attached.
func (p *pins) invalidate(set string) error {
	if err := os.RemoveAll(p.path(set, mapFile(captureMapRing))); err != nil {
		return fmt.Errorf("invalidate the pinned capture %s: %w", set, sys.ExplainPinError(err))
	}
	return nil
}

// setFormat is the version of a pinned capture's files and ledger. The programs are versioned by their hash
// instead.
const setFormat = 2

// rodataMap holds the settings of the programs. It is needed only to load them.
const rodataMap = ".rodata"

// setName returns the directory name for pinning this plan's capture. The name hashes everything that must
// match for a takeover: the programs, the mode, the maps and their order, the ring size, and the boot ID.
func (p *capturePlan) setName(boot string) string {
	hash := sha256.New()
	fmt.Fprintf(hash, "%d %q %s %d\n", setFormat, boot, p.mode, p.ringBytes)
	for _, s := range p.shapes {
		fmt.Fprintf(hash, "%d %s %d %d\n", s.ID, s.Type, s.KeyBytes, s.ValueBytes)
	}
	hash.Write(_CaptureBytes)
	return setPrefix + hex.EncodeToString(hash.Sum(nil)[:16])
}

// mapFile, programFile and linkFile return the names of files in a set.
func mapFile(name string) string {
	if name == ".bss" {
		name = "bss" // A BPF file system allows no dot in a name.
	}
	return "map_" + name
}
func programFile(name string) string { return "program_" + name }
func linkFile(name string) string    { return "link_" + name }

// pin makes c survive the process under the name set, and removes all older
// sets. c must already run and watch its maps. Errors wrap errNotPinned.
func (p *pins) pin(c *capture, set string) error {
	err := os.RemoveAll(p.path(setUnfinished))
	if err == nil {
		err = p.pinAll(c, setUnfinished)
	}
	if err == nil {
		// An older set with the same name is damaged: it could not be taken
		// over.
		err = p.remove(setUnfinished)
	}
	if err == nil {
		err = os.Rename(p.path(setUnfinished), p.path(set))
	}
	if err != nil {
		err = fmt.Errorf("%w in %s: %w", errNotPinned, p.dir, sys.ExplainPinError(err))
		return errors.Join(err, os.RemoveAll(p.path(setUnfinished)))
	}
	return nil
}

// rename renames a pinned capture after Replace has changed its maps, so that the next agent finds the
// capture.
func (p *pins) rename(set, as string) error {
	if err := os.Rename(p.path(set), p.path(as)); err != nil {
		return fmt.Errorf("%w in %s: %w", errNotPinned, p.dir, sys.ExplainPinError(err))
	}
	return nil
}

func (p *pins) pinAll(c *capture, set string) error {
	if err := os.Mkdir(p.path(set), 0o700); err != nil {
		return err
	}
	for name, m := range c.collection.Maps {
		if name == rodataMap {
			continue
		}
		if err := m.Pin(p.path(set, mapFile(name))); err != nil {
			return err
		}
	}
	for name, program := range c.collection.Programs {
		if err := program.Pin(p.path(set, programFile(name))); err != nil {
			return err
		}
		if err := c.links[name].Pin(p.path(set, linkFile(name))); err != nil {
			return err
		}
	}
	return nil
}

// takeOver opens the capture that an earlier watch pinned for this plan. The programs stay attached
// throughout.
func (p *capturePlan) takeOver(pins *pins, set string) (_ *capture, err error) {
	spec := sys.CopySettings(p.spec)
	if err := sizeCapture(spec, p.shapes, p.ringBytes); err != nil {
		return nil, err
	}
	c := &capture{mode: p.mode, collection: &ebpf.Collection{}, links: make(map[string]link.Link), probes: make(map[string]probe), coverage: p.coverage.clone()}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("take over the pinned capture %s: %w", set, err), c.Close())
		}
	}()
	if err := p.findRefused(&c.coverage, pins, set); err != nil {
		return nil, err
	}
	programs, err := p.openPinnedPrograms(&c.coverage, pins, set, spec)
	if err != nil {
		return nil, err
	}
	// With all maps given and no programs, the loader creates nothing. It only
	// compares the maps with the object and finds the variables.
	spec.Programs = nil
	delete(spec.Maps, rodataMap)
	for name, variable := range spec.Variables {
		if variable.SectionName == rodataMap {
			delete(spec.Variables, name)
		}
	}
	if c.collection, err = openPinnedMaps(pins, set, spec); err != nil {
		c.collection = &ebpf.Collection{Programs: programs}
		return nil, err
	}
	c.collection.Programs = programs
	for name := range programs {
		if c.links[name], err = link.LoadPinnedLink(pins.path(set, linkFile(name)), nil); err != nil {
			delete(c.links, name)
			return nil, err
		}
	}
	if err := c.openMaps(); err != nil {
		return nil, err
	}
	return c, c.checkWatched(p.watched())
}

// pinned reports whether the set contains that program.
func (p *pins) pinned(set, program string) bool {
	_, err := os.Lstat(p.path(set, programFile(program)))
	return err == nil
}

// findRefused records in r the map types that the pinned capture does not hook, with the reasons. It returns
// an error if the kernel now accepts hooks for such a type, so that the caller starts a new capture.
func (p *capturePlan) findRefused(r *coverage, pins *pins, set string) error {
	for _, mapType := range p.types {
		whole := true
		for _, h := range hooksOf(mapType) {
			whole = whole && (h.unseen != "" || pins.pinned(set, h.program(p.mode)))
		}
		if whole {
			continue
		}
		c, err := p.only(mapType).open()
		if err == nil {
			return errors.Join(fmt.Errorf("it has no hooks for maps of type %s, which can be had", mapType), c.Close())
		}
		r.refuse(mapType, err)
	}
	return r.err()
}

// openPinnedPrograms opens those of the plan's programs that the set contains.
func (p *capturePlan) openPinnedPrograms(r *coverage, pins *pins, set string, spec *ebpf.CollectionSpec) (map[string]*ebpf.Program, error) {
	if err := r.selectPrograms(spec, p.kernel, p.mode, p.guarded); err != nil {
		return nil, err
	}
	programs := make(map[string]*ebpf.Program, len(spec.Programs))
	for _, h := range hooksOf(r.types...) {
		for _, name := range []string{h.program(p.mode), h.catcher(p.mode)} {
			if spec.Programs[name] == nil {
				continue
			}
			if h.unseen != "" && !pins.pinned(set, h.program(p.mode)) {
				r.noteMissing(h, "function "+h.function+" could not be hooked when the pinned capture began")
				break
			}
			program, err := ebpf.LoadPinnedProgram(pins.path(set, programFile(name)), nil)
			if err != nil {
				closePrograms(programs)
				return nil, err
			}
			programs[name] = program
		}
	}
	return programs, nil
}

func openPinnedMaps(pins *pins, set string, spec *ebpf.CollectionSpec) (*ebpf.Collection, error) {
	pinned := make(map[string]*ebpf.Map, len(spec.Maps))
	defer func() {
		for _, m := range pinned {
			m.Close()
		}
	}()
	for name := range spec.Maps {
		m, err := ebpf.LoadPinnedMap(pins.path(set, mapFile(name)), nil)
		if err != nil {
			return nil, err
		}
		pinned[name] = m
	}
	return ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: pinned})
}

func closePrograms(programs map[string]*ebpf.Program) {
	for _, program := range programs {
		program.Close()
	}
}

// checkWatched returns an error unless the capture watches each given map whose type has hooks. It also
// stops watching all other maps, such as the private map of an interrupted self-test.
func (c *capture) checkWatched(shapes []bpfmap.Shape) error {
	var id, slot uint32
	var others []uint32
	c.watching = make(map[uint32]uint32)
	entries := c.collection.Maps[captureMapWatched].Iterate()
	for entries.Next(&id, &slot) {
		if int64(slot) < int64(len(shapes)) && shapes[slot].ID == id && c.refused[shapes[slot].Type] == nil {
			c.watching[id] = slot
		} else {
			others = append(others, id)
		}
	}
	if err := entries.Err(); err != nil {
		return fmt.Errorf("read what it watches: %w", err)
	}
	for _, shape := range shapes {
		if _, watches := c.watching[shape.ID]; !watches && c.refused[shape.Type] == nil {
			return fmt.Errorf("it does not watch map %d", shape.ID)
		}
	}
	for _, id := range others {
		if err := c.unwatch(id); err != nil {
			return err
		}
	}
	return c.setPlaces()
}
