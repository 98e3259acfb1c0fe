package sample

import (
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// keyOf returns a struct with a number of 8 bytes for each name.
func keyOf(typeName string, names ...string) layout.Layout {
	key := layout.Layout{Kind: layout.Struct, Type: typeName, Bytes: 8 * len(names)}
	for i, name := range names {
		key.Fields = append(key.Fields, layout.Field{Name: name, Offset: 64 * i, Layout: layout.Layout{Kind: layout.Int, Bytes: 8}})
	}
	return key
}

func watchedWithKey(key layout.Layout) *Watched {
	return &Watched{Key: schema.Type{Bytes: key.Bytes, Layout: key}, Value: schema.Type{Bytes: 8}}
}

func TestHostKey(t *testing.T) {
	nested := layout.Layout{Kind: layout.Struct, Bytes: 16, Fields: []layout.Field{{Name: "file", Layout: keyOf("", "dev", "i_ino")}}}
	for name, test := range map[string]struct {
		key          layout.Layout
		fields, want string
	}{
		"a member":                   {key: keyOf("", "dev", "inode"), want: "key.inode"},
		"a nested member":            {key: nested, want: "key.file.i_ino"},
		"a typedef":                  {key: layout.Layout{Kind: layout.Int, Type: "__kernel_ino_t", Bytes: 8}, want: "key"},
		"a struct's name":            {key: keyOf("struct inode_key", "a", "b"), want: "key"},
		"addresses of a socket":      {key: keyOf("struct sock_key", "saddr", "daddr")},
		"a part of a word":           {key: keyOf("", "rapid", "minor")},
		"a field for it":             {key: keyOf("", "dev", "cookie"), fields: "key.cookie: same"},
		"a field for other bytes":    {key: keyOf("", "dev", "inode"), fields: "key.dev: same\nvalue: same", want: "key.inode"},
		"a field for one of the two": {key: keyOf("", "cookie", "pid"), fields: "key.cookie: same", want: "key.pid"},
	} {
		fields, err := schema.ParseFields(test.fields)
		if got, _ := watchedWithKey(test.key).HostKey(fields); err != nil || got.Name != test.want {
			t.Errorf("%s: got %q, %v, want %q", name, got.Name, err, test.want)
		}
	}
}

func TestNoFieldIsOfferedForAHostKey(t *testing.T) {
	for member, want := range map[string]int{"number": 2, "inode": 0} {
		w := watchedWithKey(keyOf("", "dev", member))
		for at := range 2 {
			w.Uses = append(w.Uses, code.Use{Member: code.Member{Key: true, At: 8 * at, Bytes: 8}, Does: code.StoresUnknown})
		}
		if got := Suspects(w, nil); len(got) != want {
			t.Errorf("with key.%s: %+v", member, got)
		}
	}
}
