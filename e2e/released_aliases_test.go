// This file resolves type aliases in the reports of apidiff. It compares each package alone, so it
// reports every use of another package's type that was renamed, even if an alias remains.

package e2e

import (
	"encoding"
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/storage/arbiter"
)

const modulePath = "github.com/cluster/cluster"

// typeAliases maps aliases to their targets. Both have the form IMPORTPATH.NAME.
type typeAliases map[string]string

// readTypeAliases returns this tree's aliases of named types.
func readTypeAliases(t *testing.T) typeAliases {
	const format = `{{range .GoFiles}}{{$.ImportPath}} {{$.Dir}}/{{println .}}{{end}}`
	files, err := runInRepository("go", "list", "-find", "-f", format, "./...")
	check(t, err)
	aliases := typeAliases{}
	for line := range strings.Lines(files) {
		pkg, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		check(t, err)
		aliases.addFile(pkg, file)
	}
	return aliases
}

func (a typeAliases) addFile(pkg string, file *ast.File) {
	imports := map[string]string{}
	ast.Inspect(file, func(node ast.Node) bool {
		switch spec := node.(type) {
		case *ast.FuncDecl:
			return false
		case *ast.ImportSpec:
			imported := strings.Trim(spec.Path.Value, `"`)
			name := path.Base(imported)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			imports[name] = imported
		case *ast.TypeSpec:
			if !spec.Assign.IsValid() {
				return false
			}
			switch target := spec.Type.(type) {
			case *ast.Ident:
				a[pkg+"."+spec.Name.Name] = pkg + "." + target.Name
			case *ast.SelectorExpr:
				a[pkg+"."+spec.Name.Name] = imports[target.X.(*ast.Ident).Name] + "." + target.Sel.Name
			}
		}
		return true
	})
}

var (
	// typeChange has the groups directory, name, old type and new type.
	typeChange = regexp.MustCompile(`^(?:\.(/[\w/]+)\.)?(.+?): changed from (.+) to (.+)$`)
	typeName   = regexp.MustCompile(`\w[\w./-]*`)
)

// movedPackages updates the paths of internal packages whose types are in released signatures. Other
// programs cannot name those types, so only their members must stay the same.
var movedPackages = strings.NewReplacer(
	modulePath+"/internal/arbiter.", modulePath+"/internal/storage/arbiter.",
	modulePath+"/internal/attach.", modulePath+"/internal/container/attach.",
	modulePath+"/internal/filetree.", modulePath+"/internal/files/filetree.",
)

// apidiff does not compare the members of those types, so the compiler does. Package attach has
// its own check.
var (
	_ = arbiter.Change{Kind: arbiter.Kind(""), Replica: cluster.ID{}, Epoch: uint64(0), Generation: uint64(0),
		Saved: new(cluster.Replication)}
	_ = filetree.File{Name: "", Type: byte(0), Size: int64(0), ModTime: int64(0), Digest: string(""),
		Attributes: filetree.Attributes{Mode: int64(0), UID: int(0), GID: int(0)}}
	_ = filetree.Patch{Remove: []filetree.Name{}, Copy: []filetree.Name{},
		Attributes: map[filetree.Name]filetree.Attributes{}}

	_ interface{ IsDir() bool }   = filetree.File{}
	_ interface{ IsEmpty() bool } = filetree.Patch{}
	_ interface {
		encoding.TextMarshaler
		encoding.TextUnmarshaler
		Dir() filetree.Name
	} = new(filetree.Name)
)

// explains reports whether a change only replaces aliases with their targets, or follows a moved
// internal package. That excludes the declaration of a type that moved to another package: apidiff has
// not compared its members.
func (a typeAliases) explains(change string) bool {
	parts := typeChange.FindStringSubmatch(change)
	if parts == nil {
		return false
	}
	pkg, name, from, to := modulePath+parts[1], parts[2], parts[3], parts[4]
	return name != from && a.resolve(pkg, movedPackages.Replace(from)) == a.resolve(pkg, to)
}

// resolve qualifies the names in a type expression of a package, and replaces aliases.
func (a typeAliases) resolve(pkg, expression string) string {
	return typeName.ReplaceAllStringFunc(expression, func(name string) string {
		if !strings.Contains(name, ".") {
			name = pkg + "." + name
		}
		for a[name] != "" {
			name = a[name]
		}
		return name
	})
}

func TestAliasesExplainOnlyRenamedTypes(t *testing.T) {
	aliases := typeAliases{modulePath + "/a.Old": "b.Moved", "b.Moved": "b.New"}
	const old, moved = modulePath + "/internal/arbiter.Change", modulePath + "/internal/storage/arbiter."
	for change, want := range map[string]bool{
		"./a.F: changed from func(...Old) int to func(...b.New) int": true,
		"./c.T.Field: changed from []b.Moved to []b.New":             true,
		"./a.F: changed from func(Old) int to func(b.New) uint":      false,
		"./a.F: changed from func(Old) to func(*b.New)":              false,
		"./c.F: changed from func(Old) to func(b.New)":               false,
		"./a.Old: changed from Old to b.New":                         false,
		"./a.T.F: changed from " + old + " to " + moved + "Change":   true,
		"./a.T.F: changed from " + old + " to " + moved + "Other":    false,
		"./a.Old: removed": false,
	} {
		if got := aliases.explains(change); got != want {
			t.Errorf("%s: got %t, want %t", change, got, want)
		}
	}
}
