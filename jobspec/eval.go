// This file evaluates HCL expressions, and keeps references for runtime interpolation as text.

package jobspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// literalMark prefixes references that are kept as text. In the syntax tree, a reference with an
// undefined root (attr, node, meta, env, NOMAD_…) is renamed to a single marked name, whose value
// is the reference's own text. It then survives any template, function or condition, and `meta.a`
// does not conflict with `meta.a.b`. The HCL library has no hook for unknown roots.
const literalMark = "\x00"

// eval evaluates an expression to a wholly known value. On failure it records diagnostics and
// returns false.
func (p *parser) eval(expr hcl.Expression, scope *hcl.EvalContext) (value cty.Value, ok bool) {
	if p.budget < 0 { // already reported
		return cty.NilVal, false
	}
	native, diags := nativeExpression(expr)
	if !diags.HasErrors() {
		r := &resolver{parser: p, scope: scope, literals: map[string]cty.Value{}}
		diags = hclsyntax.Walk(native, r)
		if !diags.HasErrors() {
			inner := scope.NewChild()
			inner.Variables = r.literals
			value, diags = native.Value(inner)
		}
	}
	if !diags.HasErrors() {
		if !value.IsWhollyKnown() {
			diags = hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Unsuitable value", Detail: "The value must be known.", Subject: expr.Range().Ptr()}}
		} else if err := p.charge(value); err != nil {
			diags = hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Expression too large", Detail: err.Error(), Subject: expr.Range().Ptr()}}
		}
	}
	p.diags = append(p.diags, diags...)
	return value, !diags.HasErrors()
}

// nativeExpression converts an expression to a native syntax tree. In the JSON syntax, every string
// is a template.
func nativeExpression(expr hcl.Expression) (hclsyntax.Expression, hcl.Diagnostics) {
	if native, ok := expr.(hclsyntax.Expression); ok {
		return native, nil
	}
	at := expr.Range()
	if pairs, diags := hcl.ExprMap(expr); !diags.HasErrors() {
		object := &hclsyntax.ObjectConsExpr{SrcRange: at, OpenRange: at}
		for _, pair := range pairs {
			key, diags := nativeExpression(pair.Key)
			if diags.HasErrors() {
				return nil, diags
			}
			value, diags := nativeExpression(pair.Value)
			if diags.HasErrors() {
				return nil, diags
			}
			object.Items = append(object.Items, hclsyntax.ObjectConsItem{KeyExpr: key, ValueExpr: value})
		}
		return object, nil
	}
	if items, diags := hcl.ExprList(expr); !diags.HasErrors() {
		tuple := &hclsyntax.TupleConsExpr{SrcRange: at, OpenRange: at}
		for _, item := range items {
			native, diags := nativeExpression(item)
			if diags.HasErrors() {
				return nil, diags
			}
			tuple.Exprs = append(tuple.Exprs, native)
		}
		return tuple, nil
	}
	value, diags := expr.Value(nil)
	if diags.HasErrors() || value.IsNull() || value.Type() != cty.String {
		return &hclsyntax.LiteralValueExpr{Val: value, SrcRange: at}, diags
	}
	text := []byte(value.AsString())
	if problem := checkTemplate(File{at.Filename, text}); problem != nil {
		problem.Subject = &at
		return nil, hcl.Diagnostics{problem}
	}
	start := at.Start
	start.Column++ // skip the quote
	start.Byte++
	return parseTemplate(text, at.Filename, start)
}

// resolver prepares a syntax tree for evaluation in a scope. It turns undefined references into
// text and meters the nodes that can multiply work. It is idempotent, because the content of a
// dynamic block is evaluated once per generated block.
type resolver struct {
	parser   *parser
	scope    *hcl.EvalContext
	locals   []map[string]struct{} // variables of the enclosing for expressions
	literals map[string]cty.Value

	typeArgs   map[hclsyntax.Node]bool // type arguments, whose names are not references
	tryArgs    map[hclsyntax.Node]bool // arguments of try and can, which may fail
	inType     int                     // number of enclosing type arguments
	inTry      int
	inTemplate int // number of enclosing templates
}

// Enter implements hclsyntax.Walker.
func (r *resolver) Enter(node hclsyntax.Node) hcl.Diagnostics {
	if m, ok := node.(*meteredExpr); ok {
		node = m.Expression
	}
	r.trackContext(node, +1)
	switch n := node.(type) {
	case *hclsyntax.ScopeTraversalExpr:
		return r.resolveReference(n)
	case hclsyntax.ChildScope:
		r.locals = append(r.locals, n.LocalNames)
	case *hclsyntax.FunctionCallExpr:
		return r.checkCall(n)
	}
	return r.instrument(node)
}

// Exit implements hclsyntax.Walker.
func (r *resolver) Exit(node hclsyntax.Node) hcl.Diagnostics {
	if m, ok := node.(*meteredExpr); ok {
		node = m.Expression
	}
	if _, ok := node.(hclsyntax.ChildScope); ok {
		r.locals = r.locals[:len(r.locals)-1]
	}
	r.trackContext(node, -1)
	return nil
}

// trackContext updates the counts of enclosing templates and special arguments.
func (r *resolver) trackContext(node hclsyntax.Node, step int) {
	if _, isScope := node.(hclsyntax.ChildScope); isScope {
		return // not hashable, and never an argument
	}
	switch node.(type) {
	case *hclsyntax.TemplateExpr, *hclsyntax.TemplateWrapExpr:
		r.inTemplate += step
	}
	if r.typeArgs[node] {
		r.inType += step
	}
	if r.tryArgs[node] {
		r.inTry += step
	}
}

// checkCall rejects unknown functions, meters the arguments and records the special ones.
func (r *resolver) checkCall(n *hclsyntax.FunctionCallExpr) hcl.Diagnostics {
	if r.inType > 0 { // a type constructor, such as list(string)
		return nil
	}
	if known := r.parser.loadFunction(n.Name); !known && r.inTry == 0 {
		return hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Call to unknown function", Subject: n.NameRange.Ptr(),
			Detail: fmt.Sprintf("There is no function named %q.%s", n.Name, didYouMean(n.Name, functionNames()))}}
	}
	switch {
	case n.Name == "convert" && len(n.Args) == 2:
		n.Args[0] = r.meter(n.Args[0])
		r.typeArgs = addNodes(r.typeArgs, n.Args[1:])
	case n.Name == "try" || n.Name == "can": // they take expressions, whose evaluation is metered
		r.tryArgs = addNodes(r.tryArgs, n.Args)
	default:
		for i := range n.Args {
			n.Args[i] = r.meter(n.Args[i])
		}
	}
	return nil
}

func addNodes(nodes map[hclsyntax.Node]bool, more []hclsyntax.Expression) map[hclsyntax.Node]bool {
	if nodes == nil {
		nodes = map[hclsyntax.Node]bool{}
	}
	for _, node := range more {
		nodes[node] = true
	}
	return nodes
}

func (r *resolver) resolveReference(n *hclsyntax.ScopeTraversalExpr) hcl.Diagnostics {
	if r.inType > 0 {
		return nil
	}
	root := n.Traversal.RootName()
	if text, isLiteral := strings.CutPrefix(root, literalMark); isLiteral {
		r.literals[root] = cty.StringVal(text)
		return nil
	}
	for _, names := range r.locals {
		if _, isLocal := names[root]; isLocal {
			return nil
		}
	}
	if root == "var" || root == "local" {
		if r.inTry > 0 {
			return nil
		}
		return r.checkDeclared(n, root)
	}
	for scope := r.scope; scope != nil; scope = scope.Parent() {
		if _, known := scope.Variables[root]; known {
			return nil
		}
	}
	text := formatReference(n.Traversal)
	if r.inTemplate == 0 && r.inTry == 0 {
		r.parser.warnReference(root, text, n.SrcRange)
	}
	n.Traversal = hcl.Traversal{hcl.TraverseRoot{Name: literalMark + text, SrcRange: n.SrcRange}}
	r.literals[literalMark+text] = cty.StringVal(text)
	return nil
}

// checkDeclared rejects an undeclared variable or local. Unlike HCL's own error, it suggests
// similar names.
func (r *resolver) checkDeclared(n *hclsyntax.ScopeTraversalExpr, root string) hcl.Diagnostics {
	what := map[string]string{"var": "variable", "local": "local value"}[root]
	for scope := r.scope; scope != nil; scope = scope.Parent() {
		values, known := scope.Variables[root]
		if !known {
			continue
		}
		if len(n.Traversal) == 1 {
			return nil
		}
		attr, ok := n.Traversal[1].(hcl.TraverseAttr)
		if !ok || values.Type().HasAttribute(attr.Name) {
			return nil
		}
		return hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Unsupported attribute", Subject: attr.SrcRange.Ptr(),
			Detail: fmt.Sprintf("There is no %s named %q.%s", what, attr.Name, didYouMean(attr.Name, slices.Collect(maps.Keys(values.Type().AttributeTypes()))))}}
	}
	return hcl.Diagnostics{{Severity: hcl.DiagError, Summary: "Variables not allowed", Subject: n.SrcRange.Ptr(),
		Detail: fmt.Sprintf("A %s may not be used here.", what)}}
}

// formatReference formats a reference as an interpolation, ${…}.
func formatReference(t hcl.Traversal) string {
	var b strings.Builder
	b.WriteString("${")
	for _, step := range t {
		switch s := step.(type) {
		case hcl.TraverseRoot:
			b.WriteString(s.Name)
		case hcl.TraverseAttr:
			b.WriteString("." + s.Name)
		case hcl.TraverseIndex:
			if s.Key.Type() == cty.String {
				fmt.Fprintf(&b, "[%q]", s.Key.AsString())
				continue
			}
			number := s.Key.AsBigFloat().Text('f', -1)
			if s.SrcRange.End.Byte-s.SrcRange.Start.Byte == len("."+number) { // attr.gpu.0
				b.WriteString("." + number)
			} else {
				b.WriteString("[" + number + "]")
			}
		}
	}
	return b.String() + "}"
}
