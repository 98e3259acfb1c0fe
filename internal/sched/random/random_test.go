package random

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"math/rand/v2"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// Goroutines that share a generator together receive each number of its source exactly once.
func TestShared(t *testing.T) {
	const goroutines, each = 4, 10000
	r, twin := New(rand.NewPCG(1, 2)), rand.NewPCG(1, 2)
	got, want := make([]uint64, goroutines*each), make([]uint64, goroutines*each)
	var wg sync.WaitGroup
	for part := range slices.Chunk(got, each) {
		wg.Go(func() {
			for i := range part {
				part[i] = r.Uint64()
			}
		})
	}
	for i := range want {
		want[i] = twin.Uint64()
	}
	wg.Wait()
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Error("the goroutines did not get the numbers of the source")
	}
}

func TestWithoutSource(t *testing.T) {
	if a, b := Bytes(New(nil), 20), Bytes(New(nil), 20); len(a) != 20 || bytes.Equal(a, b) {
		t.Errorf("two generators gave %x and %x, want different IDs of 20 bytes", a, b)
	}
}

// Packages node, gossip, wire and reconcile must draw all randomness from Config.Random, except for encryption.
func TestNoOtherSource(t *testing.T) {
	const root, encryption = "../../..", "../../../gossip/internal/swim/seal.go"
	harmless := []string{"Rand", "Source", "New", "NewPCG", "NewChaCha8"}
	check := func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return err
		}
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, spec := range syntax.Imports {
			imported, _ := strconv.Unquote(spec.Path.Value)
			if !strings.HasPrefix(imported, "math/rand") && (imported != "crypto/rand" || file == encryption) {
				continue
			}
			name := "rand"
			if spec.Name != nil {
				name = spec.Name.Name
			}
			for n := range ast.Preorder(syntax) {
				use, ok := n.(*ast.SelectorExpr)
				if !ok || slices.Contains(harmless, use.Sel.Name) {
					continue
				}
				if x, ok := use.X.(*ast.Ident); ok && x.Name == name {
					t.Errorf("%s uses %s.%s: draw from the generator of Config.Random", file, imported, use.Sel.Name)
				}
			}
		}
		return nil
	}
	for _, dir := range []string{"node", "gossip", "internal/wire", "internal/reconcile"} {
		if err := filepath.WalkDir(path.Join(root, dir), check); err != nil {
			t.Fatal(err)
		}
	}
}
