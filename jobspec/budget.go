// This file limits the CPU and memory that evaluating a job file can use.

package jobspec

import (
	"errors"
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// A job file of a few lines could exhaust the CPU and memory of any host, with nested for
// expressions, strings that double, or a dynamic block over a product of lists. Three things
// prevent that: limits on the depth and length of the syntax, a budget for all values that a file's
// expressions produce, and a limit on dynamic blocks.
const (
	maxWork     = 8 << 20   // bytes that the expressions of a file may produce
	stepCost    = 16        // overhead of each value and each element, in addition to its text
	maxSteps    = 2_000_000 // syntax nodes that the loops of a file may evaluate
	errorSteps  = 10        // steps charged for an error in a loop
	maxExponent = 1100      // binary exponent of a number: slightly more than a float64 allows
)

var errValueBudget = fmt.Errorf("the expressions in this file produce more than %d MB of values; use smaller lists and strings", maxWork>>20)

var errTooManySteps = fmt.Errorf("the loops in this file take more than %d million steps; make them shorter", maxSteps/1_000_000)

// meteredExpr is an expression whose values are charged to the budget.
type meteredExpr struct {
	hclsyntax.Expression
	parser  *parser
	steps   int  // syntax nodes, if it is the body of a loop
	operand bool // its value is converted to a number
}

// instrument meters the children of a node that can multiply work or memory. It is idempotent.
func (r *resolver) instrument(node hclsyntax.Node) hcl.Diagnostics {
	switch n := node.(type) {
	case *hclsyntax.LiteralValueExpr:
		if err := checkNumber(n.Val); err != nil {
			return hcl.Diagnostics{limitError(n.SrcRange, "Number out of range", err.Error())}
		}
	case *hclsyntax.TemplateExpr:
		for i := range n.Parts {
			n.Parts[i] = r.meter(n.Parts[i])
		}
	case *hclsyntax.ConditionalExpr:
		n.TrueResult, n.FalseResult = r.meter(n.TrueResult), r.meter(n.FalseResult)
	case *hclsyntax.SplatExpr:
		n.Source, n.Each = r.meter(n.Source), r.meterBody(n.Each)
	case *hclsyntax.UnaryOpExpr:
		n.Val = r.meterOperand(n.Val)
	case *hclsyntax.BinaryOpExpr:
		meter := r.meterOperand
		if n.Op == hclsyntax.OpEqual || n.Op == hclsyntax.OpNotEqual {
			meter = r.meter
		}
		n.LHS, n.RHS = meter(n.LHS), meter(n.RHS)
	case *hclsyntax.ForExpr:
		n.CollExpr, n.ValExpr = r.meter(n.CollExpr), r.meterBody(n.ValExpr)
		if n.KeyExpr != nil {
			n.KeyExpr = r.meterBody(n.KeyExpr)
		}
		if n.CondExpr != nil {
			n.CondExpr = r.meterBody(n.CondExpr)
		}
	}
	return nil
}

func (r *resolver) meter(e hclsyntax.Expression) hclsyntax.Expression {
	switch e.(type) {
	case *meteredExpr, *hclsyntax.LiteralValueExpr:
		return e
	}
	return &meteredExpr{Expression: e, parser: r.parser}
}

func (r *resolver) meterOperand(e hclsyntax.Expression) hclsyntax.Expression {
	e = r.meter(e)
	if m, ok := e.(*meteredExpr); ok {
		m.operand = true
	}
	return e
}

// meterBody also charges for the size of an expression, which can be large although its value is small.
func (r *resolver) meterBody(e hclsyntax.Expression) hclsyntax.Expression {
	e = r.meter(e)
	if m, ok := e.(*meteredExpr); ok && m.steps == 0 {
		hclsyntax.VisitAll(m.Expression, func(hclsyntax.Node) hcl.Diagnostics {
			m.steps++
			return nil
		})
	}
	return e
}

// Value implements hcl.Expression.
func (m *meteredExpr) Value(ctx *hcl.EvalContext) (cty.Value, hcl.Diagnostics) {
	p := m.parser
	if p.steps += m.steps; p.steps > maxSteps {
		return m.fail(errTooManySteps)
	}
	if p.budget < 0 {
		return m.fail(errValueBudget)
	}
	value, diags := m.Expression.Value(ctx)
	if diags.HasErrors() {
		if m.steps > 0 { // a loop keeps the errors of every iteration
			p.steps += len(diags) * errorSteps
			diags = diags[:1]
		}
		return value, diags
	}
	err := p.charge(value)
	if err == nil && m.operand {
		err = checkOperand(value)
	}
	if err != nil {
		return m.fail(err)
	}
	return value, diags
}

func (m *meteredExpr) fail(err error) (cty.Value, hcl.Diagnostics) {
	return cty.DynamicVal, hcl.Diagnostics{limitError(m.Range(), "Expression too large", err.Error())}
}

// charge subtracts the cost of a value from the budget. It stops as soon as the budget is
// exhausted, because values share structure and a small one can expand to a huge one.
func (p *parser) charge(value cty.Value) error { return p.chargeAt(value, 0) }

func (p *parser) chargeAt(value cty.Value, depth int) error {
	if err := p.spend(stepCost); err != nil {
		return err
	}
	if value.IsMarked() || value.IsNull() || !value.IsKnown() {
		return nil
	}
	switch {
	case value.Type() == cty.String:
		return p.spend(len(value.AsString()))
	case value.Type() == cty.Number:
		return checkNumber(value)
	case value.CanIterateElements():
		if depth == maxNesting {
			return errTooDeep
		}
		if value.Type().IsTupleType() { // converting it to a list compares the types of all pairs of elements
			if err := p.spend(saturatingMul(value.LengthInt(), value.LengthInt()) / 16); err != nil {
				return err
			}
		}
		for it := value.ElementIterator(); it.Next(); {
			_, element := it.Element()
			if err := p.chargeAt(element, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *parser) spend(cost int) error {
	if p.steps > maxSteps { // try() must not hide it
		p.budget = -1
		return errTooManySteps
	}
	if cost > p.budget {
		p.budget = -1
		return errValueBudget
	}
	p.budget -= cost
	return nil
}

// checkOperand is checkNumber for a value that can also be a string with a number in it.
func checkOperand(value cty.Value) error {
	if value.Type() == cty.String && value.IsKnown() && !value.IsNull() {
		value, _ = cty.ParseNumberVal(value.AsString()) // NilVal if it is not a number
	}
	return checkNumber(value)
}

// checkNumber rejects numbers that would take megabytes to print.
func checkNumber(value cty.Value) error {
	if value == cty.NilVal || value.IsNull() || !value.IsKnown() || value.Type() != cty.Number {
		return nil
	}
	number := value.AsBigFloat()
	if exponent := number.MantExp(nil); number.IsInf() || exponent > maxExponent || exponent < -maxExponent {
		return errors.New("the number must be between -1e308 and 1e308")
	}
	return nil
}
