package jobspec

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"pgregory.net/rapid"

	"github.com/cluster/cluster/internal/testhost"
)

// allocatedBy returns the bytes that f allocates. Its callers must not be parallel tests.
func allocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestLongTemplatesParseInLinearSpace(t *testing.T) {
	testhost.Slow(t)
	const job = "job \"j\" {\nmeta {\ndata = %s\n}\n}\n"
	for name, c := range map[string]struct{ file, open, line, end string }{
		"heredoc":     {job, "<<E\n", "0.0.0.0 ads.example.org\n", "E"},
		"indented":    {job, "<<-E\n", "  echo $HOME at 100% $${x}\n", "  E"},
		"blank lines": {job, "<<-E\n", "                      \n", "E"},
		"directive":   {job, "<<E\n%{ if true }\n", "0.0.0.0 ads.example.org\n", "%{ endif }\nE"},
		"quoted":      {job, `"`, `echo $HOME at 100% \n`, `"`},
		"JSON syntax": {`{"job": {"j": {"meta": {"data": %s}}}}`, `"`, `0.0.0.0 ads.example.org\n`, `"`},
	} {
		cost := func(lines int) uint64 {
			f := File{"j.hcl", fmt.Appendf(nil, c.file, c.open+strings.Repeat(c.line, lines)+c.end)}
			return allocatedBy(func() {
				if _, err := ParseRaw(Config{File: f}); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				if _, err := Format(f); err != nil && c.file == job {
					t.Fatalf("%s: %v", name, err)
				}
			})
		}
		if small, large := cost(500), cost(4000); large > 14*small {
			t.Errorf("%s: 8 times the lines allocate %d times the bytes, want at most 14 times", name, large/small)
		}
	}
}

// describeTree lists the nodes of a body with their positions, literal values and labels.
func describeTree(body hcl.Body) []string {
	var nodes []string
	hclsyntax.VisitAll(body.(*hclsyntax.Body), func(node hclsyntax.Node) hcl.Diagnostics {
		switch n := node.(type) {
		case hclsyntax.Attributes, hclsyntax.Blocks:
		case *hclsyntax.LiteralValueExpr: // the parser moves its start past removed indentation
			nodes = append(nodes, fmt.Sprintf("%#v %v", n.Val, n.SrcRange.End))
		case *hclsyntax.TemplateExpr:
			nodes = append(nodes, fmt.Sprint(len(n.Parts), n.SrcRange.End))
		case *hclsyntax.ScopeTraversalExpr:
			nodes = append(nodes, fmt.Sprintf("%#v", n.Traversal))
		case *hclsyntax.Block:
			nodes = append(nodes, fmt.Sprintf("%q %v", n.Labels, n.LabelRanges))
		default:
			nodes = append(nodes, fmt.Sprintf("%T %v %v", n, n.Range().Start, n.Range().End))
		}
		return nil
	})
	slices.Sort(nodes)
	return nodes
}

// compareMasked requires the same result with every template masked as with none.
func compareMasked(text string) error {
	want, wantDiags := hclsyntax.ParseConfig([]byte(text), "f", hcl.InitialPos)
	got, diags := parseLinear([]byte(text), "f", hcl.InitialPos, 0, hclsyntax.LexConfig, hclsyntax.ParseConfig)
	if diags.HasErrors() != wantDiags.HasErrors() {
		return fmt.Errorf("%q: got %v, want %v", text, diags, wantDiags)
	}
	if !diags.HasErrors() && !reflect.DeepEqual(describeTree(got.Body), describeTree(want.Body)) {
		return fmt.Errorf("%q:\n got %q\nwant %q", text, describeTree(got.Body), describeTree(want.Body))
	}
	return nil
}

func TestMaskingPreservesSyntaxTree(t *testing.T) {
	pieces := rapid.SampledFrom([]string{"\n", "\n", "\n  ", " ", "\t", "a", "é", "$", "%", "$${", "%%{", `\n`, `\`, "${x}", "${~ x ~}",
		`${x["a$b"]}`, "${<<I\n i\n\nI\n}", "%{ if x }", "%{~ else ~}", "%{ endif ~}", "%{ for v in x ~}\n  ${v}\n  %{~ endfor }"})
	forms := rapid.SampledFrom([]string{"a = <<E\n%s\nE\n", "a = <<-E\n  %s\n  E\n", "a = \"%s\"\n", "a \"%s\" {}\n", "a = x[<<E\n%s\nE\n]\n"})
	rapid.Check(t, func(t *rapid.T) {
		for range 20 {
			text := fmt.Sprintf(forms.Draw(t, "form"), strings.Join(rapid.SliceOfN(pieces, 0, 8).Draw(t, "text"), ""))
			if err := compareMasked(text + "b = [1, x.y]\n"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzMasking(f *testing.F) {
	f.Add("a = <<-E\n  one $x\n\n    ${b[" + `"k$"` + "]} %{ if c ~}\n  two\n  %{ endif }\n  E\nb \"l$\" { c = \"\\t$${\" }\n")
	f.Fuzz(func(t *testing.T, text string) {
		// Unindenting, the parser also drops a combining mark that follows the indentation.
		combines := strings.ContainsFunc(text, func(r rune) bool { return r >= 0x300 && !unicode.IsSpace(r) })
		if combines || !utf8.ValidString(text) || checkNesting(File{"f", []byte(text)}, hclsyntax.LexConfig) != nil {
			return
		}
		if err := compareMasked(text); err != nil {
			t.Error(err)
		}
	})
}

func TestErrorLinesAfterLongHeredoc(t *testing.T) {
	_, diags := parseConfig([]byte("a = <<E\n"+strings.Repeat("x\n", 1000)+"E\nb = 1\nb = 2\n"), "f")
	if got := diags.Error(); !strings.HasPrefix(got, "f:1004,1-2") || !strings.Contains(got, "already set at f:1003,1-2") {
		t.Error(got)
	}
}
