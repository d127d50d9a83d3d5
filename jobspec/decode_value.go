// This file converts HCL values and free-form blocks to JSON.

package jobspec

import (
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/bytesize"
)

var durationType = reflect.TypeFor[time.Duration]()

// convert converts an expression's value to the JSON value for a field of type t. It returns nil
// for null, or after recording an error.
func (p *parser) convert(value cty.Value, t reflect.Type, at hcl.Range) any {
	unsuitable := func(format string, args ...any) any {
		p.addError(at, "Unsuitable value type", fmt.Sprintf(format, args...))
		return nil
	}
	if t == durationType {
		return p.convertDuration(value, at)
	}
	if value.IsNull() {
		return nil
	}
	if t == reflect.TypeFor[cluster.SizeMB]() && value.Type() == cty.String && strings.ContainsAny(value.AsString(), "bB") {
		size, ok := bytesize.Parse(value.AsString())
		if !ok {
			return unsuitable(`Unsuitable value: a number of MB or a size such as "100 GiB" is required`)
		}
		return (size + 1<<20 - 1) >> 20
	}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.Kind() {
	case reflect.String:
		text, err := convert.Convert(value, cty.String)
		if err != nil {
			if value.CanIterateElements() && value.LengthInt() == 1 {
				return unsuitable("Unsuitable value: string required, but got %s; use a single string, without brackets", describeType(value))
			}
			return unsuitable("Unsuitable value: string required, but got %s", describeType(value))
		}
		return text.AsString()
	case reflect.Bool:
		boolean, err := convert.Convert(value, cty.Bool)
		if err != nil {
			return unsuitable("Unsuitable value: a bool is required")
		}
		return boolean.True()
	case reflect.Int, reflect.Int64, reflect.Uint64:
		number, err := convert.Convert(value, cty.Number)
		if err != nil {
			return unsuitable("Unsuitable value: a number is required")
		}
		whole, accuracy := number.AsBigFloat().Int64()
		if accuracy != big.Exact {
			return unsuitable("Unsuitable value: value must be a whole number, between -9223372036854775808 and 9223372036854775807")
		}
		p.warnNumber(value, at)
		return whole
	case reflect.Slice:
		if !value.Type().IsTupleType() && !value.Type().IsListType() && !value.Type().IsSetType() {
			if source := p.sourceText(at); value.Type().IsPrimitiveType() && source != "" && !strings.Contains(source, "\n") {
				return unsuitable("Unsuitable value: list of string required, but got %s; use [%.40s]", describeType(value), source)
			}
			return unsuitable("Unsuitable value: list of string required, but got %s", describeType(value))
		}
		list := []any{}
		for it := value.ElementIterator(); it.Next(); {
			_, element := it.Element()
			list = append(list, p.convert(element, t.Elem(), at))
		}
		return list
	case reflect.Map:
		if !value.Type().IsObjectType() && !value.Type().IsMapType() {
			return unsuitable("Unsuitable value: map of string required, but got %s; use { NAME = \"value\" }", describeType(value))
		}
		object := map[string]any{}
		for it := value.ElementIterator(); it.Next(); {
			key, element := it.Element()
			object[key.AsString()] = p.convert(element, t.Elem(), at)
		}
		return object
	}
	return unsuitable("A block is required here: remove the equals sign")
}

// convertDuration converts a string such as "1m30s", or a number of nanoseconds.
func (p *parser) convertDuration(value cty.Value, at hcl.Range) any {
	switch {
	case value.IsNull():
		p.addError(at, "Unsuitable duration value", `Unsuitable duration value: null; use a duration such as "30s"`)
		return nil
	case value.Type() == cty.Number:
		nanoseconds := p.convert(value, reflect.TypeFor[int64](), at)
		p.warnDuration(nanoseconds, at)
		return nanoseconds
	case value.Type() != cty.String:
		p.addError(at, "Unsuitable value type", `Unsuitable duration value: got `+describeType(value)+`; use a duration such as "30s"`)
		return nil
	}
	parsed, err := time.ParseDuration(value.AsString())
	if err != nil {
		p.addError(at, "Unsuitable value type", "Unsuitable duration value: "+truncate(strings.TrimPrefix(err.Error(), "time: "), 200)+durationHint(value.AsString()))
		return nil
	}
	return int64(parsed)
}

// durationHint suggests a fix for an invalid duration. The largest unit is the hour.
func durationHint(text string) string {
	number, days := strings.CutSuffix(text, "d")
	if n, err := strconv.ParseUint(number, 10, 16); days && err == nil {
		return fmt.Sprintf("; use hours: %q", strconv.FormatUint(24*n, 10)+"h")
	}
	return `; use a duration such as "1h30m" or "45s"`
}

func describeType(value cty.Value) string {
	if value.IsNull() {
		return "null"
	}
	return value.Type().FriendlyName()
}

// toJSONValue converts any value to its JSON representation.
func toJSONValue(value cty.Value) any {
	switch t := value.Type(); {
	case value.IsNull() || !value.IsKnown():
		return nil
	case t == cty.String:
		return value.AsString()
	case t == cty.Bool:
		return value.True()
	case t == cty.Number:
		if whole, accuracy := value.AsBigFloat().Int64(); accuracy == big.Exact {
			return whole
		}
		float, _ := value.AsBigFloat().Float64()
		return float
	case t.IsObjectType() || t.IsMapType():
		object := map[string]any{}
		for it := value.ElementIterator(); it.Next(); {
			key, element := it.Element()
			object[key.AsString()] = toJSONValue(element)
		}
		return object
	case value.CanIterateElements():
		list := []any{}
		for it := value.ElementIterator(); it.Next(); {
			_, element := it.Element()
			list = append(list, toJSONValue(element))
		}
		return list
	}
	return nil
}

// decodeFreeForm converts a block without a schema to JSON. A nested block becomes a list of
// objects, and each label wraps it in another object and list. An object attribute becomes a list
// of one element.
func (p *parser) decodeFreeForm(b scopedBlock) map[string]any {
	result := map[string]any{}
	native, isNative := b.Body.(*hclsyntax.Body)
	attributes, diags := hcl.Attributes(nil), hcl.Diagnostics(nil)
	if isNative {
		attributes = make(hcl.Attributes, len(native.Attributes))
		for name, attr := range native.Attributes {
			attributes[name] = attr.AsHCLAttribute()
		}
	} else {
		attributes, diags = b.Body.JustAttributes()
		p.diags = append(p.diags, diags...)
	}
	for _, attr := range inSourceOrder(attributes) {
		value, ok := p.eval(attr.Expr, b.scope)
		p.warnNulls(attr.Expr)
		if !ok || value.IsNull() {
			continue
		}
		converted := toJSONValue(value)
		if object, ok := converted.(map[string]any); ok {
			converted = []any{object}
		}
		result[attr.Name] = converted
	}
	if !isNative {
		return result
	}
	var blocks hcl.Blocks
	for _, inner := range native.Blocks {
		blocks = append(blocks, inner.AsHCLBlock())
	}
	for _, inner := range p.expandDynamic(blocks, b.scope, nil) {
		if attr := attributes[inner.Type]; attr != nil {
			p.addError(inner.DefRange, "Duplicate name", fmt.Sprintf("%q is a block here, but was set as an argument at %s.", inner.Type, attr.NameRange))
			continue
		}
		list, _ := result[inner.Type].([]any)
		result[inner.Type] = nestUnderLabels(list, inner.Labels, p.decodeFreeForm(inner))
	}
	return result
}

// recordBodyRanges records the source ranges of a free-form body's top-level attributes and blocks.
func (p *parser) recordBodyRanges(b scopedBlock, at cluster.Path) {
	native, ok := b.Body.(*hclsyntax.Body)
	if !ok {
		return
	}
	for name, attr := range native.Attributes {
		p.ranges[at.Field(name)] = attr.SrcRange
	}
	for _, inner := range slices.Backward(native.Blocks) { // so that the first of several wins
		p.ranges[at.Field(inner.Type)] = inner.DefRange()
	}
}

// nestUnderLabels adds a block's object to the list of its siblings, under its labels.
func nestUnderLabels(list []any, labels []string, object map[string]any) []any {
	if len(labels) == 0 {
		return append(list, object)
	}
	if len(list) == 0 {
		list = []any{map[string]any{}}
	}
	below := list[0].(map[string]any)
	inner, _ := below[labels[0]].([]any)
	below[labels[0]] = nestUnderLabels(inner, labels[1:], object)
	return list
}

func didYouMean(name string, known []string) string {
	if suggestion := cluster.Nearest(name, known); suggestion != "" {
		return fmt.Sprintf(" Did you mean %q?", suggestion)
	}
	return ""
}
