package test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestAliasDocs: go doc shows neither the fields nor the methods of an alias, so the comment of each
// alias in the root package and in node lists all of them, or names a public type that shows them.
func TestAliasDocs(t *testing.T) {
	c := newChecker(t, read(t, func(file string) bool { return strings.HasSuffix(file, ".go") }))
	inNode := make(map[string]string) // the names of node's aliases, by definition, such as "host.Facts"
	for _, alias := range c.aliases("node") {
		inNode[alias.target.Obj().Pkg().Name()+"."+alias.target.Obj().Name()] = alias.name
	}
	for _, dir := range []string{".", "node"} {
		aliases := c.aliases(dir)
		if len(aliases) < 20 {
			t.Fatalf("package %s has only %d aliases", dir, len(aliases))
		}
		for _, alias := range aliases {
			definition := alias.target.Obj()
			pointer := definition.Pkg().Path() + "." + definition.Name()
			short := definition.Pkg().Name() + "." + definition.Name()
			var listed, want []string
			switch internal := within(pointer, module+"/internal"); {
			case internal && dir == "node":
				listed, want = listedMembers(alias.comment), members(alias.target, inNode)
			case internal:
				pointer = module + "/node." + inNode[short]
			case dir == "." && (alias.name == "Node" || alias.name == "Client"):
				listed = listedMethods(alias.comment)
				for _, method := range exportedMethods(alias.target) {
					want = append(want, method.Name())
				}
			}
			slices.Sort(listed)
			slices.Sort(want)
			if !slices.Equal(listed, want) {
				t.Errorf("go doc %s %s lists\n\t%s\nwant\n\t%s", dir, alias.name, strings.Join(listed, "\n\t"), strings.Join(want, "\n\t"))
			}
			if !regexp.MustCompile(regexp.QuoteMeta(pointer) + `\b|\[` + regexp.QuoteMeta(short) + `\]`).MatchString(alias.comment) {
				t.Errorf("go doc %s %s does not name %s", dir, alias.name, pointer)
			}
		}
	}
}

// typeAlias is an exported alias, with the comment that go doc shows for it.
type typeAlias struct {
	name, comment string
	target        *types.Named
}

// aliases returns the exported aliases of the package in dir.
func (c *checker) aliases(dir string) (aliases []typeAlias) {
	c.t.Helper()
	fset := token.NewFileSet()
	var files []*ast.File
	for name, text := range c.files {
		if path.Dir(name) != dir || strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(fset, name, text, parser.ParseComments)
		if err != nil {
			c.t.Fatal(err)
		}
		files = append(files, file)
	}
	docs, err := doc.NewFromFiles(fset, files, path.Join(module, dir))
	if err != nil {
		c.t.Fatal(err)
	}
	for _, declared := range docs.Types {
		if alias, is := c.load(dir).Scope().Lookup(declared.Name).Type().(*types.Alias); is {
			aliases = append(aliases, typeAlias{declared.Name, declared.Doc, types.Unalias(alias).(*types.Named)})
		}
	}
	return aliases
}

// members returns the exported fields and methods of a type, as "Name TYPE" and "func Name(…)". An
// embedded field has only its type. A type that is a key of renamed appears under that other name.
func members(t *types.Named, renamed map[string]string) (lines []string) {
	qualified := regexp.MustCompile(`\w+\.\w+`)
	text := func(t types.Type) string {
		return qualified.ReplaceAllStringFunc(types.TypeString(types.Unalias(t), (*types.Package).Name), func(name string) string {
			if other, has := renamed[name]; has {
				return other
			}
			return name
		})
	}
	if fields, is := t.Underlying().(*types.Struct); is {
		for field := range fields.Fields() {
			if field.Embedded() {
				lines = append(lines, text(field.Type()))
			} else if field.Exported() {
				lines = append(lines, field.Name()+" "+text(field.Type()))
			}
		}
	}
	for _, method := range exportedMethods(t) {
		lines = append(lines, "func "+method.Name()+strings.TrimPrefix(text(method.Type()), "func"))
	}
	return lines
}

// exportedMethods leaves out promoted methods, as go doc does.
func exportedMethods(t *types.Named) []*types.Func {
	return slices.DeleteFunc(slices.Collect(t.Methods()), func(method *types.Func) bool { return !method.Exported() })
}

// codeLines returns the lines of a doc comment's code blocks, except for go doc commands.
func codeLines(comment string) (lines []string) {
	for line := range strings.Lines(comment) {
		if strings.HasPrefix(line, "\t") && !strings.HasPrefix(line, "\tgo doc ") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// listedMembers returns the fields and methods that a doc comment lists, in the form of members.
func listedMembers(comment string) (lines []string) {
	for _, line := range codeLines(comment) {
		line, _, _ = strings.Cut(line, "//")
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

// listedMethods returns the names in a doc comment's table of tasks, whose rows are "TASK  Method, Method".
func listedMethods(comment string) (names []string) {
	for _, line := range codeLines(comment) {
		_, methods, _ := strings.Cut(line, "  ")
		names = append(names, strings.Split(strings.TrimSpace(methods), ", ")...)
	}
	return names
}
