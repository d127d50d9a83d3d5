// This file expands dynamic blocks.

package jobspec

import (
	"fmt"
	"reflect"

	"github.com/hashicorp/hcl/v2"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
)

// maxExpanded limits the blocks that the dynamic blocks of one file generate.
const maxExpanded = 10_000

var dynamicSchema = &hcl.BodySchema{
	Attributes: []hcl.AttributeSchema{{Name: "for_each", Required: true}, {Name: "iterator"}, {Name: "labels"}},
	Blocks:     []hcl.BlockHeaderSchema{{Type: "content"}},
}

// expandDynamic replaces dynamic blocks with the blocks that they generate. structType is the type
// of the enclosing block, or nil for a free-form body.
func (p *parser) expandDynamic(blocks hcl.Blocks, scope *hcl.EvalContext, structType reflect.Type) []scopedBlock {
	var all []scopedBlock
	for _, b := range blocks {
		if p.expanded > maxExpanded { // already reported
			break
		}
		if b.Type != "dynamic" || len(b.Labels) != 1 {
			all = append(all, scopedBlock{b, scope})
			continue
		}
		generated := p.expandBlock(b, scope)
		if structType != nil && !p.checkDynamicType(b, generated, structType) {
			continue
		}
		all = append(all, generated...)
	}
	return all
}

// checkDynamicType reports whether a dynamic block's type and labels are allowed here, and adds an
// error if not. It checks the type even if no block was generated.
func (p *parser) checkDynamicType(dynamic *hcl.Block, generated []scopedBlock, structType reflect.Type) bool {
	blockType := dynamic.Labels[0]
	var names []string
	for _, header := range bodySchema(structType, isNative(dynamic.Body)).Blocks {
		if header.Type != blockType {
			names = append(names, header.Type)
			continue
		}
		for _, b := range generated {
			if len(header.LabelNames) != len(b.Labels) {
				p.addError(dynamic.DefRange, "Invalid dynamic block", fmt.Sprintf("Wrong number of labels for a block of type %q: expected %d, got %d: %s.", blockType, len(header.LabelNames), len(b.Labels), labelsHint(header)))
				return false
			}
		}
		return true
	}
	p.addError(dynamic.DefRange, "Unsupported block type", fmt.Sprintf("Blocks of type %q are not expected here.%s", blockType, didYouMean(blockType, names)))
	return false
}

// labelsHint explains how to give generated blocks the right number of labels.
func labelsHint(header hcl.BlockHeaderSchema) string {
	if len(header.LabelNames) == 0 {
		return "remove labels"
	}
	return "set labels = […]"
}

// expandBlock generates the blocks of one dynamic block.
func (p *parser) expandBlock(b *hcl.Block, scope *hcl.EvalContext) []scopedBlock {
	content, diags := b.Body.Content(dynamicSchema)
	p.diags = append(p.diags, diags...)
	if diags.HasErrors() {
		return nil
	}
	if len(content.Blocks) != 1 {
		p.addError(b.DefRange, "Invalid dynamic block", `A dynamic block must have exactly one "content" block.`)
		return nil
	}
	iterator := b.Labels[0]
	if attr := content.Attributes["iterator"]; attr != nil {
		iterator = hcl.ExprAsKeyword(attr.Expr)
		if iterator == "" {
			p.addError(attr.Expr.Range(), "Invalid iterator", "An iterator must be a single name, without quotes.")
			return nil
		}
	}
	each := content.Attributes["for_each"]
	over, ok := p.eval(each.Expr, scope)
	if !ok {
		return nil
	}
	if over.IsNull() || !over.CanIterateElements() {
		p.addError(each.Expr.Range(), "Invalid for_each value", "for_each must be a list, set, map or object; got "+describeType(over)+".")
		return nil
	}
	var generated []scopedBlock
	for it := over.ElementIterator(); it.Next(); {
		if p.expanded++; p.expanded > maxExpanded {
			p.addError(b.DefRange, "Too many blocks", fmt.Sprintf("The dynamic blocks in a file can generate at most %d blocks.", maxExpanded))
			return nil
		}
		key, value := it.Element()
		inner := scope.NewChild()
		inner.Variables = map[string]cty.Value{iterator: cty.ObjectVal(map[string]cty.Value{"key": key, "value": value})}
		block := &hcl.Block{Type: b.Labels[0], Body: content.Blocks[0].Body, DefRange: b.DefRange, TypeRange: b.LabelRanges[0]}
		if attr := content.Attributes["labels"]; attr != nil {
			if block.Labels, ok = p.evalLabels(attr.Expr, inner); !ok {
				return nil
			}
		}
		generated = append(generated, scopedBlock{block, inner})
	}
	return generated
}

func (p *parser) evalLabels(expr hcl.Expression, scope *hcl.EvalContext) ([]string, bool) {
	value, ok := p.eval(expr, scope)
	if !ok {
		return nil, false
	}
	list, err := convert.Convert(value, cty.List(cty.String))
	if err != nil || list.IsNull() {
		p.addError(expr.Range(), "Invalid labels", "Labels must be a list of strings.")
		return nil, false
	}
	var labels []string
	for _, label := range list.AsValueSlice() {
		if label.IsNull() {
			p.addError(expr.Range(), "Invalid labels", "A label must not be null.")
			return nil, false
		}
		labels = append(labels, label.AsString())
	}
	return labels, true
}
