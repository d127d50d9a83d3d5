package cmd

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/cluster/cluster/agent/config"
)

const (
	limitsPage   = "docs/reference/limits.md"
	limitsSource = "limits.md" // a template that names constants as DIRECTORY.NAME
)

// TestLimitsPage checks that the numbers on the page of limits are those in the code. With -rewrite,
// which `go generate` passes, it writes the page first.
func TestLimitsPage(t *testing.T) {
	constants := sourceConstants{t, map[string]map[string]sourceConstant{}}
	source, err := template.New(limitsSource).Funcs(template.FuncMap{
		"value":     constants.value,
		"count":     func(name string) string { return limitCount(constants.value(name)) },
		"size":      func(name string) string { return limitSize(constants.value(name)) },
		"duration":  func(name string) string { return limitDuration(time.Duration(constants.value(name))) },
		"number":    func(n int) string { return limitCount(int64(n)) },
		"spaced":    func(size string) string { return regexp.MustCompile(`^\d+`).ReplaceAllString(size, "$0 ") },
		"artifact":  func() config.Artifacts { return config.Default(false, os.Getenv).Client.Artifact },
		"jsonDepth": maxJSONDepth,
	}).ParseFiles(limitsSource)
	if err != nil {
		t.Fatal(err)
	}
	var want strings.Builder
	if err := source.Execute(&want, nil); err != nil {
		t.Fatal(err)
	}
	if *rewrite {
		if err := os.WriteFile(filepath.Join(root, limitsPage), []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if readRepoFile(t, limitsPage) != want.String() {
		t.Errorf("%s is stale: run `go generate` in the repository root (edit cmd/%s, not the page)", limitsPage, limitsSource)
	}
}

// maxJSONDepth measures the nesting limit of encoding/json, which does not export it.
func maxJSONDepth() int {
	return sort.Search(1<<20, func(n int) bool {
		return !json.Valid([]byte(strings.Repeat("[", n+1) + strings.Repeat("]", n+1)))
	})
}

func limitCount(n int64) string {
	if n >= 1e6 && n%1e6 == 0 {
		return limitCount(n/1e6) + " million"
	}
	digits := strconv.FormatInt(n, 10)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// limitSize uses the largest unit that is exact.
func limitSize(n int64) string {
	units := []string{"bytes", "KB", "MB", "GB"}
	for ; len(units) > 1 && n > 0 && n%1024 == 0; n /= 1024 {
		units = units[1:]
	}
	return limitCount(n) + " " + units[0]
}

func limitDuration(d time.Duration) string {
	for i, unit := range []time.Duration{time.Hour, time.Minute, time.Second} {
		if d > unit && d%unit == 0 {
			return fmt.Sprint(int64(d/unit), " ", []string{"hours", "minutes", "seconds"}[i])
		}
	}
	return d.String()
}

// sourceConstants evaluates package-level integer constants, exported or not, from the source code.
// Type-checking their packages instead would take much longer.
type sourceConstants struct {
	t     *testing.T
	byDir map[string]map[string]sourceConstant
}

type sourceConstant struct {
	expr ast.Expr
	file *ast.File
}

// value returns the constant DIRECTORY.NAME.
func (s sourceConstants) value(name string) int64 {
	dir, ident, _ := strings.Cut(name, ".")
	n, exact := constant.Int64Val(constant.ToInt(s.lookup(dir, ident)))
	if !exact {
		s.t.Fatalf("%s is not an integer", name)
	}
	return n
}

func (s sourceConstants) lookup(dir, name string) constant.Value {
	if s.byDir[dir] == nil {
		s.byDir[dir] = s.parse(dir)
	}
	c, ok := s.byDir[dir][name]
	if !ok {
		s.t.Fatalf("constant %s.%s not found: if it was renamed or moved, update cmd/%s", dir, name, limitsSource)
	}
	return s.eval(dir, c.file, c.expr)
}

func (s sourceConstants) parse(dir string) map[string]sourceConstant {
	all := map[string]sourceConstant{}
	names, _ := filepath.Glob(filepath.Join(root, dir, "*.go"))
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			s.t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok && decl.Tok == token.CONST {
				for _, spec := range decl.Specs {
					spec := spec.(*ast.ValueSpec)
					for i, expr := range spec.Values {
						all[spec.Names[i].Name] = sourceConstant{expr, file}
					}
				}
			}
		}
	}
	return all
}

func (s sourceConstants) eval(dir string, file *ast.File, expr ast.Expr) constant.Value {
	switch e := ast.Unparen(expr).(type) {
	case *ast.BasicLit:
		return constant.MakeFromLiteral(e.Value, e.Kind, 0)
	case *ast.Ident:
		return s.lookup(dir, e.Name)
	case *ast.BinaryExpr:
		x, y := s.eval(dir, file, e.X), s.eval(dir, file, e.Y)
		if e.Op == token.SHL || e.Op == token.SHR {
			bits, _ := constant.Uint64Val(y)
			return constant.Shift(x, e.Op, uint(bits))
		}
		return constant.BinaryOp(x, e.Op, y)
	case *ast.SelectorExpr:
		pkg := fmt.Sprint(e.X)
		units := map[string]time.Duration{"Millisecond": time.Millisecond, "Second": time.Second, "Minute": time.Minute, "Hour": time.Hour}
		if unit, ok := units[e.Sel.Name]; ok && pkg == "time" {
			return constant.MakeInt64(int64(unit))
		}
		for _, spec := range file.Imports {
			other, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "github.com/cluster/cluster/")
			if ok && filepath.Base(other) == pkg {
				return s.lookup(other, e.Sel.Name)
			}
		}
	}
	s.t.Fatalf("evaluate a constant in %s: %T is not supported", dir, expr)
	return nil
}
