//go:build linux

package mapwatch

import (
	"bytes"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Describe implements Kernel. It needs the same permissions as Open, and no right to read BTF.
func (h *Host) Describe(text string) (Description, error) {
	target, err := ParseTarget(text)
	if err != nil {
		return Description{}, fmt.Errorf("describe map: %w", err)
	}
	d, err := target.describe()
	if err != nil {
		return Description{}, fmt.Errorf("describe map %s: %w", text, err)
	}
	return d, nil
}

func (t Target) describe() (Description, error) {
	f, err := t.openHandle()
	if err != nil {
		return Description{}, err
	}
	defer unix.Close(f.fd)
	about, err := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", f.fd)) // bpf_map_info does not say it
	if err != nil {
		return Description{}, fmt.Errorf("read whether it is frozen: %w", err)
	}
	d := Description{ID: f.info.id, Globals: f.info.holdsGlobals(), Frozen: bytes.Contains(about, []byte("\nfrozen:\t1\n"))}
	if f.readOnly {
		d.ReadOnly = explainReadOnly(t.Path).Error()
	}
	return d, nil
}

// holdsGlobals reports whether the map is a data section of a program.
//
// With BTF, the kernel vouches for it: only a data section can have a type for its value and
// none for its key (array_map_check_btf in kernel/bpf/arraymap.c). bpf_map_info has the numbers
// of these types also for a process that may not read the BTF itself. Loaders leave BTF out
// where the kernel refuses it. Then the name decides.
//
// BPF_F_MMAPABLE and BPF_F_RDONLY_PROG prove nothing: programs use them for their own state,
// too.
func (i mapInfo) holdsGlobals() bool {
	mapType, _ := describeType(i.mapType)
	s := i.shape("", mapType)
	if i.valueType != 0 {
		return s.IsArray() && i.keyType == 0
	}
	return s.NamedLikeGlobals()
}
