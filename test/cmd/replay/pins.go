package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

const (
	// bpffs has a folder for each program, with the pins that the program's own loader creates.
	bpffs = "/sys/fs/bpf"

	// handles is a second BPF file system, which no command of mapgossip searches. Its pins of all
	// maps and programs stand in for the file descriptors of the program's daemon.
	handles = "/run/replay"
)

// pins says which maps a program's own loader pins. The zero value stands for the maps that the
// object declares as pinned by name.
type pins struct {
	none   bool     // the loader pins no map
	all    bool     // the loader pins every map, as bpf_object__pin_maps does
	list   []string // the loader also pins these maps
	tables bool     // the connection tables are among the pinned maps
}

// of returns the sorted names of the maps that the loader pins.
func (p pins) of(specs map[string]*ebpf.MapSpec) []string {
	if p.none {
		return nil
	}
	names := slices.Clone(p.list)
	for name, m := range specs {
		if p.all || m.Pinning == ebpf.PinByName {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// mapHandle returns the path by which replay opens a map.
func mapHandle(program, m string) string { return filepath.Join(handles, program, "maps", pinName(m)) }

// programHandle returns the path by which replay opens a function of a program.
func programHandle(program, function string) string {
	return filepath.Join(handles, program, "programs", function)
}

// pinName returns the name of the pin of a map. bpffs refuses dots.
func pinName(m string) string { return strings.ReplaceAll(m, ".", "_") }

// pinAll creates the handles of a loaded program, and the pins of the maps in public.
func pinAll(name string, c *ebpf.Collection, public []string) error {
	if err := mountHandles(); err != nil {
		return fmt.Errorf("mount %s: %w", handles, err)
	}
	var faults error
	pin := func(path string, create func(string) error) {
		faults = errors.Join(faults, os.MkdirAll(filepath.Dir(path), 0o700), create(path))
	}
	for function, loaded := range c.Programs {
		pin(programHandle(name, function), loaded.Pin)
	}
	for m, loaded := range c.Maps {
		pin(mapHandle(name, m), loaded.Pin)
	}
	for _, m := range public {
		if c.Maps[m] == nil {
			return fmt.Errorf("%s has no map %s", name, m)
		}
		clone, err := c.Maps[m].Clone() // A second call of Pin would move the first pin.
		if err != nil {
			return err
		}
		defer clone.Close()
		pin(filepath.Join(bpffs, name, pinName(m)), clone.Pin)
	}
	return faults
}

// mountHandles mounts the file system of the handles, unless an earlier load has mounted it.
func mountHandles() error {
	if err := os.MkdirAll(handles, 0o700); err != nil {
		return err
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(handles, &fs); err != nil || uint32(fs.Type) == unix.BPF_FS_MAGIC {
		return err
	}
	return unix.Mount("bpf", handles, "bpf", 0, "mode=0700")
}

// unload removes the pins and the handles of a program, if there are any.
func unload(name string) error {
	return errors.Join(os.RemoveAll(filepath.Join(bpffs, name)), os.RemoveAll(filepath.Join(handles, name)))
}

// inventory describes a loaded program.
type inventory struct {
	Suggest []string    `json:"suggest"` // the arguments that a user gives to "mapgossip suggest"
	Maps    []loadedMap `json:"maps"`
}

type loadedMap struct {
	Handle string     `json:"handle"` // unique in the program, and the same on all hosts
	Name   string     `json:"name"`   // in the kernel, which keeps 15 bytes
	ID     ebpf.MapID `json:"id"`
}

func (h *host) inventory() (inventory, error) {
	var inv inventory
	files, err := os.ReadDir(mapHandle(h.name, ""))
	if err != nil {
		return inv, err
	}
	for _, file := range files {
		if err := h.with(file.Name(), func(m *ebpf.Map) error {
			info, err := m.Info()
			if err == nil {
				id, _ := info.ID()
				inv.Maps = append(inv.Maps, loadedMap{file.Name(), info.Name, id})
			}
			return err
		}); err != nil {
			return inv, err
		}
	}
	inv.Suggest, err = h.suggestArguments()
	return inv, err
}

// suggestArguments returns the folder of the pins if it has the connection tables. Otherwise it
// returns the function for packets of clients. suggest takes one function, so the maps that only
// other functions use are further targets.
func (h *host) suggestArguments() ([]string, error) {
	if h.pins.tables {
		return []string{filepath.Join(bpffs, h.name)}, nil
	}
	files, err := os.ReadDir(programHandle(h.name, ""))
	if err != nil {
		return nil, err
	}
	var arguments []string
	var covered []ebpf.MapID
	used := make(map[ebpf.MapID]bool)
	for _, file := range files {
		p, err := ebpf.LoadPinnedProgram(programHandle(h.name, file.Name()), nil)
		if err != nil {
			return nil, err
		}
		defer p.Close()
		info, err := p.Info()
		if err != nil {
			return nil, err
		}
		ids, _ := info.MapIDs()
		for _, id := range ids {
			used[id] = true
		}
		if file.Name() == h.program.out {
			id, _ := info.ID()
			arguments, covered = []string{"--program", fmt.Sprint(id)}, ids
		}
	}
	for _, id := range slices.Sorted(maps.Keys(used)) {
		if !slices.Contains(covered, id) {
			arguments = append(arguments, h.target(id))
		}
	}
	return arguments, nil
}

// target returns the loader's pin of a map if there is one, and otherwise the map's ID.
func (h *host) target(id ebpf.MapID) string {
	paths, _ := filepath.Glob(filepath.Join(bpffs, h.name, "*")) // The pattern is valid.
	for _, path := range paths {
		m, err := ebpf.LoadPinnedMap(path, nil)
		if err != nil {
			continue
		}
		defer m.Close()
		if info, err := m.Info(); err == nil {
			if pinned, _ := info.ID(); pinned == id {
				return path
			}
		}
	}
	return fmt.Sprint("id:", id)
}
