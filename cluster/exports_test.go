package cluster

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestExportsAreListed makes each new export a visible decision: nearly every package depends on this
// one, and a released name can never be removed. The list has no -rewrite for that reason.
func TestExportsAreListed(t *testing.T) {
	list, err := os.ReadFile("testdata/exports.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed, exported := strings.Fields(string(list)), exportedNames(t)
	for _, name := range exported {
		if !slices.Contains(listed, name) {
			t.Errorf("%s is new: put it into an internal package, or add it to testdata/exports.txt", name)
		}
	}
	for _, name := range listed {
		if !slices.Contains(exported, name) {
			t.Errorf("%s is listed in testdata/exports.txt, but does not exist", name)
		}
	}
}

// exportedNames returns the package's exported functions and types, and their methods as TYPE.NAME.
func exportedNames(t *testing.T) (names []string) {
	paths, _ := filepath.Glob("*.go")
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.FileExports(file)
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.TypeSpec:
				names = append(names, n.Name.Name)
			case *ast.FuncDecl:
				name := n.Name.Name
				if n.Recv != nil {
					name = strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*") + "." + name
				}
				if ast.IsExported(name) {
					names = append(names, name)
				}
				return false
			}
			return true
		})
	}
	return names
}
