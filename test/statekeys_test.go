package test

import (
	"cmp"
	"go/types"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestStateKeysStay: stored state opens whole, so each key of its JSON part stays, with its type.
// With -update, the test adds new keys to its list. It never removes one.
func TestStateKeysStay(t *testing.T) {
	const file = "testdata/state-keys.txt"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	today := walkState(t).lines
	for _, line := range listed {
		if !slices.Contains(today, line) {
			t.Errorf("stored state says that %s, but the agent does not read that: keep the field and its type", line)
		}
	}
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed, today))))
	if *update {
		if err := os.WriteFile(file, []byte(strings.Join(all, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if len(all) > len(listed) {
		t.Errorf("the state has new keys: add them to %s with 'go test ./test -run TestStateKeysStay -update'", file)
	}
}

// TestStateKeysExplicit: to rename a Go field cannot change the format of the state.
func TestStateKeysExplicit(t *testing.T) {
	for _, field := range walkState(t).implicit {
		t.Errorf("the state has %s under its Go name: give the field a key, as in `json:\"key\"`", field)
	}
}

// stateWalk visits all that the JSON part of the state reaches.
type stateWalk struct {
	*checker
	lines    []string // one for each value: its keys, and its type
	implicit []string // fields that do not name their key
}

func walkState(t *testing.T) *stateWalk {
	w := &stateWalk{checker: newChecker(t, read(t, func(path string) bool { return strings.HasSuffix(path, ".go") }))}
	w.value("", w.lookup("node", "stateMeta"))
	return w
}

func (w *stateWalk) lookup(dir, name string) types.Type {
	p, err := w.Import(path.Join(module, dir))
	if err != nil || p.Scope().Lookup(name) == nil {
		w.t.Fatalf("found no type %s in package %q (%v)", name, dir, err)
	}
	return p.Scope().Lookup(name).Type()
}

func (w *stateWalk) value(at string, t types.Type) {
	if at == ".cluster" { // gossip encodes it
		t = w.lookup("gossip", "savedIdentity")
	}
	if t.String() == "time.Time" {
		w.lines = append(w.lines, at+" is a time")
		return
	}
	for _, method := range []string{"MarshalJSON", "MarshalText"} {
		if o, _, _ := types.LookupFieldOrMethod(t, true, nil, method); o != nil {
			w.t.Errorf("the format of %s in the state is hidden in %s of %s: use plain fields", at, method, t)
		}
	}
	switch t := t.Underlying().(type) {
	case *types.Basic:
		w.lines = append(w.lines, at+" is a "+types.Typ[t.Kind()].Name())
	case *types.Pointer:
		w.value(at, t.Elem())
	case *types.Slice:
		w.value(at+"[]", t.Elem())
	case *types.Array:
		w.value(at+"[array]", t.Elem())
	case *types.Map:
		w.value(at+"{key}", t.Key())
		w.value(at+"{}", t.Elem())
	case *types.Struct:
		w.fields(at, t)
	default:
		w.t.Errorf("%s in the state is a %s, which has no fixed format", at, t)
	}
}

func (w *stateWalk) fields(at string, of *types.Struct) {
	for i := range of.NumFields() {
		field, tag := of.Field(i), reflect.StructTag(of.Tag(i)).Get("json")
		key, _, _ := strings.Cut(tag, ",")
		switch {
		case tag == "-", !field.Exported() && !field.Embedded(): // not stored
		case key == "" && field.Embedded() && isStruct(field.Type()):
			w.value(at, field.Type())
		default:
			if key == "" {
				w.implicit = append(w.implicit, at+"."+field.Name())
			}
			w.value(at+"."+cmp.Or(key, field.Name()), field.Type())
		}
	}
}

func isStruct(t types.Type) bool {
	_, is := t.Underlying().(*types.Struct)
	return is
}
