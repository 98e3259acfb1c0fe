package test

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"
)

// checker type-checks the module from its source. Packages of other modules
// come as the build has them.
type checker struct {
	t       testing.TB
	fset    *token.FileSet
	files   map[string]string // sources, by path in the module
	checked map[string]*types.Package
	others  types.Importer
}

func newChecker(t testing.TB, files map[string]string) *checker {
	t.Helper()
	out, err := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}", module).Output()
	if err != nil {
		t.Fatalf("go list -export: %v", err)
	}
	exports := make(map[string]string)
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "\t")
		exports[path] = file
	}
	c := &checker{t: t, fset: token.NewFileSet(), files: files, checked: make(map[string]*types.Package)}
	c.others = importer.ForCompiler(c.fset, "gc", func(path string) (io.ReadCloser, error) {
		if exports[path] == "" {
			return nil, fmt.Errorf("the build has no package %s", path)
		}
		return os.Open(exports[path])
	})
	return c
}

// Import implements types.Importer.
func (c *checker) Import(importPath string) (*types.Package, error) {
	if !within(importPath, module) {
		return c.others.Import(importPath)
	}
	if p := c.checked[importPath]; p != nil {
		return p, nil
	}
	dir := strings.TrimPrefix(strings.TrimPrefix(importPath, module), "/")
	target := build.Default
	target.GOOS, target.GOARCH = "linux", "amd64"
	target.OpenFile = func(name string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(c.files[name])), nil }
	var parsed []*ast.File
	for name, text := range c.files {
		if path.Dir(name) != path.Clean(dir) || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			continue
		}
		if fits, err := target.MatchFile(path.Dir(name), path.Base(name)); err != nil || !fits {
			continue
		}
		file, err := parser.ParseFile(c.fset, name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, file)
	}
	if len(parsed) == 0 {
		return nil, fmt.Errorf("no package %s", importPath)
	}
	config := types.Config{Importer: c, IgnoreFuncBodies: true, Sizes: types.SizesFor("gc", "amd64"), Error: func(error) {}}
	p, err := config.Check(importPath, c.fset, parsed, nil)
	if err != nil {
		return nil, err
	}
	c.checked[importPath] = p
	return p, nil
}
