package jobspec

import (
	"bytes"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"golang.org/x/text/unicode/norm"
)

// The items of a variable file are data, and often secrets. HCL must not change them silently, and
// errors must not show them.

const ambiguousItem = "Ambiguous value"

// keepItemsVerbatim makes number literals among the items evaluate to their source text, so that
// 01234 and 1.10 keep their zeros, and refuses values that HCL would change in other ways.
func (p *parser) keepItemsVerbatim(body hcl.Body, name string) {
	native, ok := body.(*hclsyntax.Body)
	if !ok {
		return
	}
	source := p.files[name]
	for _, block := range native.Blocks {
		if block.Type != "items" {
			continue
		}
		for _, attr := range block.Body.Attributes {
			attr.Expr = p.verbatim(attr.Expr, source)
		}
	}
	if attr := native.Attributes["items"]; attr != nil {
		if object, ok := attr.Expr.(*hclsyntax.ObjectConsExpr); ok {
			for i := range object.Items {
				object.Items[i].ValueExpr = p.verbatim(object.Items[i].ValueExpr, source)
			}
		}
	}
}

func (p *parser) verbatim(expr hclsyntax.Expression, source []byte) hclsyntax.Expression {
	at := expr.Range()
	text := at.SliceBytes(source)
	switch e := expr.(type) {
	case *hclsyntax.ScopeTraversalExpr:
		p.addError(at, ambiguousItem, "Put it in quotes.")
	case *hclsyntax.BinaryOpExpr:
		if !bytes.ContainsAny(text, " *") { // 2026-01-15, 555-0100, 1/2
			p.addError(at, ambiguousItem, "Put it in quotes, or add spaces if it is a calculation.")
		}
	case *hclsyntax.UnaryOpExpr:
		if e.Op == hclsyntax.OpNegate && isNumberLiteral(e.Val) {
			return &hclsyntax.LiteralValueExpr{Val: cty.StringVal(string(text)), SrcRange: at}
		}
	}
	if isNumberLiteral(expr) {
		return &hclsyntax.LiteralValueExpr{Val: cty.StringVal(string(text)), SrcRange: at}
	}
	if !norm.NFC.IsNormal(text) {
		p.addError(at, ambiguousItem, "HCL would replace some of its characters with lookalikes (Unicode NFC); use a JSON file or KEY=@FILE.")
	}
	return expr
}

func isNumberLiteral(expr hclsyntax.Expression) bool {
	literal, ok := expr.(*hclsyntax.LiteralValueExpr)
	return ok && literal.Val.Type() == cty.Number
}

// safeDetails are the summaries of diagnostics whose details never quote a value.
var safeDetails = []string{"", ambiguousItem, "Unsupported argument", "Unsupported block type", "Unsuitable value type",
	"Unterminated string", "Unescaped shell variable", "Equals sign before a block", "Closing brace without a block",
	"Attribute redefined", "Nested too deeply", "Too many operators", "Too many blocks", "Too many brackets", "Expression too large"}

// redact removes source lines, and details that can quote a value, from the diagnostics.
func (p *parser) redact() {
	clear(p.files)
	for _, diag := range p.diags {
		if !slices.Contains(safeDetails, diag.Summary) {
			diag.Detail = ""
		}
	}
}
