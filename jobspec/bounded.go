package jobspec

import (
	"bytes"
	"encoding/json"
	"io"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	hcljson "github.com/hashicorp/hcl/v2/json"
	"github.com/zclconf/go-cty/cty"
)

// ParseBounded parses an HCL file in either syntax for callers with a schema of their own, under
// the limits of job files: it refuses deep nesting, and the body's expressions fail once they have
// used up a shared budget. Evaluate them with a nil context, and not concurrently.
func ParseBounded(f File) (hcl.Body, hcl.Diagnostics) {
	if bytes.HasPrefix(bytes.TrimSpace(f.Text), []byte("{")) {
		return parseBoundedJSON(f)
	}
	if problem := checkNesting(f, hclsyntax.LexConfig); problem != nil {
		return nil, hcl.Diagnostics{problem}
	}
	file, diags := parseConfig(f.Text, f.Name)
	if diags.HasErrors() {
		return nil, diags
	}
	r := &resolver{parser: &parser{budget: maxWork}}
	return file.Body, hclsyntax.VisitAll(file.Body.(*hclsyntax.Body), func(node hclsyntax.Node) hcl.Diagnostics {
		if m, ok := node.(*meteredExpr); ok {
			node = m.Expression
		}
		switch n := node.(type) {
		case *hclsyntax.Attribute:
			n.Expr = r.meter(n.Expr)
		case *hclsyntax.IndexExpr:
			n.Key = r.meterOperand(n.Key)
		case *hclsyntax.ScopeTraversalExpr:
			return checkIndexes(n.Traversal)
		case *hclsyntax.RelativeTraversalExpr:
			return checkIndexes(n.Traversal)
		}
		return r.instrument(node)
	})
}

func checkIndexes(traversal hcl.Traversal) hcl.Diagnostics {
	for _, step := range traversal {
		if index, ok := step.(hcl.TraverseIndex); ok {
			if err := checkOperand(index.Key); err != nil {
				return hcl.Diagnostics{limitError(index.SrcRange, "Number out of range", err.Error())}
			}
		}
	}
	return nil
}

// parseBoundedJSON needs no budget: without a context, strings are not templates.
func parseBoundedJSON(f File) (hcl.Body, hcl.Diagnostics) {
	if problem := checkJSONNesting(f); problem != nil {
		return nil, hcl.Diagnostics{problem}
	}
	file, diags := hcljson.Parse(f.Text, f.Name)
	if diags.HasErrors() {
		return nil, diags
	}
	if problem := checkJSONNumbers(f); problem != nil {
		return nil, hcl.Diagnostics{problem}
	}
	return file.Body, nil
}

// checkJSONNumbers refuses numbers that would take megabytes to convert to a string.
func checkJSONNumbers(f File) *hcl.Diagnostic {
	decoder := json.NewDecoder(bytes.NewReader(f.Text))
	decoder.UseNumber()
	for {
		token, err := decoder.Token()
		if number, ok := token.(json.Number); ok {
			err = checkOperand(cty.StringVal(string(number)))
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			here := hcl.Pos{Line: 1 + bytes.Count(f.Text[:decoder.InputOffset()], []byte("\n")), Column: 1}
			return limitError(hcl.Range{Filename: f.Name, Start: here, End: here}, "Invalid JSON", err.Error())
		}
	}
}
