//go:build linux

package capture

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// hook is one kernel function that the capture attaches to.
type hook struct {
	number    int    // number is the hook's value of enum hook in bpf/capture_record.h.
	name      string // name is the prefix of the hook's program names.
	function  string // function is the hooked function in kernel/bpf/hashtab.c, arraymap.c or lpm_trie.c.
	types     []string
	unseen    string // unseen names the changes that only a scan finds without this hook. It is empty for a required hook.
	hasFentry bool   // hasFentry is set if ModeFentry uses an fentry program. Other hooks use fexit in both modes.
	noCatcher bool   // noCatcher is set if the hook has only its primary program.
	migrates  bool   // migrates is set if a thread can change its CPU during a call, so inFlight cannot count the calls.
	optional  string // optional names the operation's member of struct bpf_map_ops, if old kernels do not have the operation.
}

// hookCount is the number of hooks (HOOKS in bpf/capture_record.h).
const hookCount = 18

// hooks returns all hooks, indexed by hook.number.
func hooks() []hook {
	deletes, lruDeletes := []string{bpfmap.TypeHash, bpfmap.TypePerCPUHash}, []string{bpfmap.TypeLRUHash, bpfmap.TypeLRUPerCPUHash}
	hashes, lpm, rhash := slices.Concat(deletes, lruDeletes), []string{bpfmap.TypeLPMTrie}, []string{bpfmap.TypeRHash}
	all := []hook{
		{name: "hash_update", function: "htab_map_update_elem", types: []string{bpfmap.TypeHash}, hasFentry: true},
		{name: "hash_delete", function: "htab_map_delete_elem", types: deletes},
		{name: "lru_update", function: "htab_lru_map_update_elem", types: []string{bpfmap.TypeLRUHash}, hasFentry: true},
		{name: "lru_delete", function: "htab_lru_map_delete_elem", types: lruDeletes},
		{name: "lru_evict", function: "htab_lru_map_delete_node", types: lruDeletes, noCatcher: true, unseen: "evictions"},
		{name: "lookup_and_delete", function: "__htab_map_lookup_and_delete_elem", types: hashes, unseen: "deletes by lookup_and_delete", optional: "map_lookup_and_delete_elem"},
		{name: "lookup_and_delete_batch", function: "__htab_map_lookup_and_delete_batch", types: hashes, noCatcher: true, migrates: true, unseen: "deletes by lookup_and_delete_batch"},
		{name: "array_update", function: "array_map_update_elem", types: []string{bpfmap.TypeArray, bpfmap.TypePerCPUArray}, hasFentry: true},
		{name: "lpm_update", function: "trie_update_elem", types: lpm, hasFentry: true},
		{name: "lpm_delete", function: "trie_delete_elem", types: lpm},
		{name: "percpu_hash_write", function: "bpf_percpu_hash_update", types: []string{bpfmap.TypePerCPUHash, bpfmap.TypeLRUPerCPUHash}, hasFentry: true},
		{name: "percpu_hash_update", function: "htab_percpu_map_update_elem", types: []string{bpfmap.TypePerCPUHash}, hasFentry: true},
		{name: "percpu_lru_update", function: "htab_lru_percpu_map_update_elem", types: []string{bpfmap.TypeLRUPerCPUHash}, hasFentry: true},
		{name: "percpu_array_write", function: "bpf_percpu_array_update", types: []string{bpfmap.TypePerCPUArray}, hasFentry: true},
		{name: "rhash_update", function: "rhtab_map_update_elem", types: rhash, hasFentry: true},
		{name: "rhash_delete", function: "rhtab_map_delete_elem", types: rhash},
		{name: "rhash_lookup_and_delete", function: "rhtab_map_lookup_and_delete_elem", types: rhash, unseen: "deletes by lookup_and_delete"},
		{name: "rhash_lookup_and_delete_batch", function: "rhtab_map_lookup_and_delete_batch", types: rhash, noCatcher: true, migrates: true, unseen: "deletes by lookup_and_delete_batch"},
	}
	for i := range all {
		all[i].number = i
	}
	return all
}

// hooksOf returns the hooks for maps of these types.
func hooksOf(types ...string) []hook {
	return slices.DeleteFunc(hooks(), func(h hook) bool { return !h.serves(types) })
}

// serves reports whether the hook sees maps of one of these types.
func (h hook) serves(types []string) bool {
	return slices.ContainsFunc(h.types, func(t string) bool { return slices.Contains(types, t) })
}

// program returns the name of the hook's primary program in a mode.
func (h hook) program(mode bpfmap.Mode) string {
	if mode == bpfmap.ModeFentry && h.hasFentry {
		return h.name + "_fentry"
	}
	return h.name + "_fexit"
}

// catcher returns the name of the hook's backup program, or "" if it has none. The backup records the calls
// for which the kernel's recursion guard skips the primary program.
func (h hook) catcher(mode bpfmap.Mode) string {
	if h.noCatcher {
		return ""
	}
	return h.program(mode) + "_catcher"
}

// isNeeded is false if the kernel does not have the hook's operation.
func (h hook) isNeeded(kernel *btf.Spec) bool {
	var operations *btf.Struct
	return h.optional == "" || kernel.TypeByName("bpf_map_ops", &operations) != nil || hasMember(operations, h.optional)
}

// describeMissing tells the user, for Watch.Reason, which changes need a scan because this hook is missing.
func (h hook) describeMissing(why string) string {
	return why + ", so " + h.unseen + " are found by the scan only"
}

// hookNamed returns the hook with that name.
func hookNamed(name string) hook {
	all := hooks()
	return all[slices.IndexFunc(all, func(h hook) bool { return h.name == name })]
}

// coverage says which map types the hooks of a capture see, and what only a
// scan finds.
type coverage struct {
	types   []string            // types lists the map types whose hooks work.
	refused map[string]error    // refused says, for each other map type, why its maps must be scanned.
	silent  []string            // silent lists the refused types whose hooks are attached but never called.
	unseen  map[string][]string // unseen describes, by map type, the changes that missing hooks leave to the scan.
}

func newCoverage(types []string) coverage {
	return coverage{types: slices.Clone(types), refused: make(map[string]error), unseen: make(map[string][]string)}
}

// refuse records why maps of a type cannot be hooked and must be scanned.
func (r *coverage) refuse(mapType string, why error) {
	r.types = slices.DeleteFunc(r.types, func(t string) bool { return t == mapType })
	r.refused[mapType] = why
}

// noteMissing records that an optional hook is unavailable, for each map type that the hook serves.
func (r *coverage) noteMissing(h hook, why string) {
	for _, mapType := range h.types {
		r.unseen[mapType] = append(r.unseen[mapType], h.describeMissing(why))
	}
}

// attached returns the map types whose hooks are attached, including hooks that the kernel never calls.
func (r *coverage) attached() []string { return slices.Concat(r.types, r.silent) }

// err returns an error if no type has hooks.
func (r *coverage) err() error {
	if len(r.attached()) > 0 {
		return nil
	}
	return typesRefused(maps.Clone(r.refused))
}

// typesRefused says, by type, why maps cannot be hooked.
type typesRefused map[string]error

func (r typesRefused) Error() string {
	var texts []string
	for _, err := range r {
		texts = append(texts, err.Error())
	}
	slices.Sort(texts)
	return strings.Join(slices.Compact(texts), "; ")
}

// Unwrap sorts the errors by type, so that errors.As always finds the same one.
func (r typesRefused) Unwrap() (errs []error) {
	for _, mapType := range slices.Sorted(maps.Keys(r)) {
		errs = append(errs, r[mapType])
	}
	return errs
}

// of returns an error for the first map that is not hooked, or nil.
func (r typesRefused) of(shapes []bpfmap.Shape) error {
	for _, shape := range shapes {
		if err := r[shape.Type]; err != nil {
			return fmt.Errorf("map %s, of type %s: %w", shape.Target, shape.Type, err)
		}
	}
	return nil
}

func (r *coverage) clone() coverage {
	c := newCoverage(r.types)
	c.silent = slices.Clone(r.silent)
	maps.Copy(c.refused, r.refused)
	for mapType, sentences := range r.unseen {
		c.unseen[mapType] = slices.Clone(sentences)
	}
	return c
}

// findFunctions looks up the hooked functions in the kernel's BTF. It refuses each map type that requires a
// missing function, and notes missing optional functions.
func (r *coverage) findFunctions(kernel *btf.Spec) {
	for _, h := range hooksOf(r.types...) {
		var function *btf.Func
		err := kernel.TypeByName(h.function, &function)
		switch {
		case err == nil:
		case h.unseen == "":
			for _, mapType := range h.types {
				r.refuse(mapType, fmt.Errorf("hook kernel function %s: this kernel's BTF does not have it (%w): %w", h.function, err,
					sys.Refusal{Cause: "this kernel was built or patched in another way than the kernels known here"}))
			}
		case h.isNeeded(kernel):
			r.noteMissing(h, "this kernel's BTF has no function "+h.function)
		}
	}
}

// selectPrograms replaces the programs of spec by copies of those of one mode for the
// hooked types. It leaves out programs whose function the kernel lacks.
func (r *coverage) selectPrograms(spec *ebpf.CollectionSpec, kernel *btf.Spec, mode bpfmap.Mode, catchers bool) error {
	selected := make(map[string]*ebpf.ProgramSpec)
	for _, h := range hooksOf(r.types...) {
		var function *btf.Func
		if kernel.TypeByName(h.function, &function) != nil {
			continue
		}
		names := []string{h.program(mode)}
		if catcher := h.catcher(mode); catchers && catcher != "" {
			names = append(names, catcher)
		}
		for _, name := range names {
			program := spec.Programs[name]
			if program == nil {
				return fmt.Errorf("select capture programs: the object has no program %s", name)
			}
			selected[name] = program.Copy()
		}
	}
	spec.Programs = selected
	return nil
}

// attach attaches the loaded programs, one map type after the other. If one
// type fails, the others are still hooked.
func (c *capture) attach() error {
	removeFileLinks()
	c.links = make(map[string]link.Link)
	for _, mapType := range slices.Clone(c.types) {
		if err := c.attachType(mapType); err != nil {
			if err := c.refuse(mapType, err); err != nil {
				return err
			}
		}
	}
	return c.err()
}

func (c *capture) attachType(mapType string) error {
	for _, h := range hooksOf(mapType) {
		if !c.hooked(h) || c.links[h.program(c.mode)] != nil {
			continue
		}
		err := c.attachProgram(h, h.program(c.mode))
		if err != nil && h.unseen != "" {
			c.noteMissing(h, err.Error())
			err = c.unhook(h)
		}
		if err != nil {
			return err
		}
	}
	// Catchers must run before the primary programs. They are attached last, because the kernel runs the
	// newest program first.
	for _, h := range hooksOf(mapType) {
		catcher := h.catcher(c.mode)
		if !c.hooked(h) || c.collection.Programs[catcher] == nil || c.links[catcher] != nil {
			continue
		}
		if err := c.attachProgram(h, catcher); err != nil {
			return err
		}
	}
	return nil
}

func (c *capture) attachProgram(h hook, program string) error {
	l, err := link.AttachTracing(link.TracingOptions{Program: c.collection.Programs[program]})
	if errors.Is(err, unix.EBUSY) && slices.Contains(h.types, bpfmap.TypeLPMTrie) {
		return fmt.Errorf("attach to kernel function %s: %w: Linux 6.18 and later are built without a place for hooks in LPM tries; or other tools have attached all the programs that it takes (38): %w", h.function, err, bpfmap.ErrUnsupported)
	}
	if err != nil {
		return explainRefusal("attach to kernel function "+h.function, err)
	}
	if c.ledger == nil { // A capture with a ledger gets permanent pins instead.
		l = holdByFile(l)
	}
	c.links[program] = l
	return nil
}

// refuse leaves maps of a type to the scan and removes the hooks that no other
// type needs.
func (c *capture) refuse(mapType string, why error) error {
	c.coverage.refuse(mapType, why)
	var errs []error
	for _, h := range hooksOf(mapType) {
		if !h.serves(c.attached()) {
			errs = append(errs, c.unhook(h))
		}
	}
	return errors.Join(errs...)
}

// unhook detaches and unloads the programs of a hook.
func (c *capture) unhook(h hook) error {
	var errs []error
	for _, name := range []string{h.catcher(c.mode), h.program(c.mode)} {
		if l := c.links[name]; l != nil {
			if err := l.Close(); err != nil {
				errs = append(errs, fmt.Errorf("detach capture program: %w", err))
			}
			delete(c.links, name)
		}
		if program := c.collection.Programs[name]; program != nil {
			program.Close()
			delete(c.collection.Programs, name)
		}
	}
	return errors.Join(errs...)
}

// hooked reports whether the hook's program is loaded.
func (c *capture) hooked(h hook) bool {
	return c.collection.Programs[h.program(c.mode)] != nil
}
