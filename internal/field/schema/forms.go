package schema

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// IsForm reports whether a field only declares how people type and read a member, with a word of the
// option key. A form translates nothing, so members need not agree on it.
func IsForm(f Field) bool {
	return slices.Contains([]Kind{"ipv4", "ipv4-host-order", "ipv6", "mac", "port", "port-host-order"}, f.Kind)
}

// formWords lists the kinds of IsForm, for errors.
const formWords = "ipv4, ipv4-host-order, ipv6, mac, port or port-host-order"

// checkForm validates a form as far as possible without a map's types.
func checkForm(f Field) error {
	switch {
	case f.Name == "key":
		return fmt.Errorf("the map's option key declares a whole key: write key: %s beside fields", f.Kind)
	case strings.Contains(f.Name, ":"):
		return fmt.Errorf("%s is for a member with a name: name the member instead of its bytes", f.Kind)
	case len(f.When) > 0:
		return fmt.Errorf("%s holds for all elements: leave out when", f.Kind)
	}
	return nil
}

var errFormNeedsTypes = errors.New("the map has no types (BTF), or this process may not read them: grant it CAP_BPF and CAP_PERFMON (before Linux 5.13 CAP_SYS_ADMIN), or give the object file that the map was loaded from (types)")

// Declare returns the types of a map with these forms, see IsForm.
func Declare(forms []Field, key, value layout.Layout) (_, _ layout.Layout, err error) {
	for _, f := range forms {
		of := &value
		path, inValue := strings.CutPrefix(f.Name, "value")
		if !inValue {
			of = &key
			path = strings.TrimPrefix(f.Name, "key")
		}
		if !of.Known() {
			return key, value, fmt.Errorf("field %s: %w", f.Name, errFormNeedsTypes)
		}
		*of, err = layout.Declare(*of, strings.TrimPrefix(path, "."), string(f.Kind))
		if err != nil {
			return key, value, fmt.Errorf("field %s: %w", f.Name, err)
		}
	}
	return key, value, nil
}
