package test

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestMethodSets limits the methods of each type of the product. Promoted methods count, because embedding hides nothing.
func TestMethodSets(t *testing.T) {
	const maxMethods = 90
	const format = "{{.ImportPath}}\t{{.Export}}\t{{.Dir}}{{range .GoFiles}}\t{{.}}{{end}}"
	out, err := exec.Command("go", "list", "-deps", "-export", "-f", format, module+"/...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	fset, exports, checked := token.NewFileSet(), make(map[string]string), 0
	config := types.Config{IgnoreFuncBodies: true,
		Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })}
	for line := range strings.Lines(string(out)) { // a package follows its imports
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		path, dir := fields[0], fields[2]
		exports[path] = fields[1]
		if !within(path, module) || within(path, module+"/test") {
			continue
		}
		var files []*ast.File // export data leaves out most unexported types
		for _, name := range fields[3:] {
			file, err := parser.ParseFile(fset, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		pkg, err := config.Check(path, fset, files, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			if named, is := pkg.Scope().Lookup(name).(*types.TypeName); is && !named.IsAlias() {
				checked++
				of := named.Type()
				if !types.IsInterface(of) {
					of = types.NewPointer(of)
				}
				if n := types.NewMethodSet(of).Len(); n > maxMethods {
					t.Errorf("%s.%s has %d methods, want at most %d: replace embedding by named fields, or split the type", path, name, n, maxMethods)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("go list found no types")
	}
}
