// This file defines the table of HCL functions and their costs.

package jobspec

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"regexp/syntax"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/ext/tryfunc"
	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	yaml "github.com/zclconf/go-cty-yaml"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
	"github.com/zclconf/go-cty/cty/function/stdlib"
)

// plainFunctions return results that are not much larger than their arguments.
var plainFunctions = map[string]function.Function{
	"abs": stdlib.AbsoluteFunc, "ceil": stdlib.CeilFunc, "floor": stdlib.FloorFunc, "log": stdlib.LogFunc, "max": stdlib.MaxFunc,
	"min": stdlib.MinFunc, "parseint": stdlib.ParseIntFunc, "pow": stdlib.PowFunc, "signum": stdlib.SignumFunc,

	"chomp": stdlib.ChompFunc, "lower": stdlib.LowerFunc, "split": stdlib.SplitFunc, "strlen": stdlib.StrlenFunc,
	"strrev": stdlib.ReverseFunc, "substr": stdlib.SubstrFunc, "title": stdlib.TitleFunc, "trim": stdlib.TrimFunc,
	"trimprefix": stdlib.TrimPrefixFunc, "trimspace": stdlib.TrimSpaceFunc, "trimsuffix": stdlib.TrimSuffixFunc, "upper": stdlib.UpperFunc,

	"chunklist": stdlib.ChunklistFunc, "coalesce": stdlib.CoalesceFunc, "coalescelist": stdlib.CoalesceListFunc, "compact": stdlib.CompactFunc,
	"concat": stdlib.ConcatFunc, "contains": stdlib.ContainsFunc, "element": stdlib.ElementFunc,
	"flatten": stdlib.FlattenFunc, "index": stdlib.IndexFunc, "keys": stdlib.KeysFunc, "length": stdlib.LengthFunc, "lookup": stdlib.LookupFunc,
	"merge": stdlib.MergeFunc, "range": stdlib.RangeFunc, "reverse": stdlib.ReverseFunc, "setintersection": stdlib.SetIntersectionFunc,
	"setunion": stdlib.SetUnionFunc, "slice": stdlib.SliceFunc, "sort": stdlib.SortFunc, "values": stdlib.ValuesFunc, "zipmap": stdlib.ZipmapFunc,

	"csvdecode": stdlib.CSVDecodeFunc, "jsondecode": withInputCheck(stdlib.JSONDecodeFunc, checkJSONDepth), "jsonencode": stdlib.JSONEncodeFunc,
	"base64decode": base64Decode, "base64encode": base64Encode, "urlencode": urlEncode,
	"formatdate": stdlib.FormatDateFunc, "timeadd": stdlib.TimeAddFunc,
	"yamlencode": yaml.YAMLEncodeFunc,
	"md5":        md5Hash, "sha1": sha1Hash, "sha256": sha256Hash, "sha512": sha512Hash, "uuidv5": uuidV5,
	"cidrhost": cidrHost, "cidrnetmask": cidrNetmask, "cidrsubnet": cidrSubnet, "cidrsubnets": cidrSubnets,
}

// costlyFunctions can produce much larger results than their arguments, or take much longer. cost
// estimates that before the call.
var costlyFunctions = map[string]struct {
	function.Function
	cost func(args []cty.Value) int
}{
	"distinct":      {stdlib.DistinctFunc, distinctCost},
	"format":        {stdlib.FormatFunc, formatCost},
	"formatlist":    {stdlib.FormatListFunc, formatCost},
	"indent":        {stdlib.IndentFunc, indentCost},
	"join":          {stdlib.JoinFunc, productCost},
	"replace":       {stdlib.ReplaceFunc, productCost},
	"regex_replace": {stdlib.RegexReplaceFunc, regexCost},
	"setproduct":    {stdlib.SetProductFunc, setProductCost},
	"yamldecode":    {withInputCheck(yaml.YAMLDecodeFunc, checkYAMLDepth), yamlCost},
}

// newScope returns an empty root scope for a file.
func newScope() *hcl.EvalContext {
	return &hcl.EvalContext{Functions: map[string]function.Function{}}
}

// loadFunction adds a function to the root scope and reports whether it exists. Functions are
// created on first use, because there are many and few files call any.
func (p *parser) loadFunction(name string) (known bool) {
	if _, generated := p.root.Functions[name]; generated {
		return true
	}
	f, known := p.newFunction(name)
	if known {
		p.root.Functions[name] = f
	}
	return known
}

func (p *parser) newFunction(name string) (f function.Function, known bool) {
	if f, known := plainFunctions[name]; known {
		return p.meterFunction(f, nil), true
	}
	if f, known := costlyFunctions[name]; known {
		return p.meterFunction(f.Function, f.cost), true
	}
	switch {
	case name == "bcrypt":
		return p.meterFunction(p.bcrypt(), nil), true
	case name == "rsadecrypt":
		return p.meterFunction(p.rsaDecrypt(), nil), true
	case name == "uuidv4":
		return p.uuidV4(), true
	case slices.Contains(fileFunctions, name):
		return p.meterFunction(p.fileFunctions()[name], nil), true
	}
	f, known = expressionFunctions[name]
	return f, known
}

// expressionFunctions take expressions instead of values. Their evaluation is already metered.
var expressionFunctions = map[string]function.Function{"can": tryfunc.CanFunc, "try": tryfunc.TryFunc, "convert": typeexpr.ConvertFunc}

// functionNames returns the names of all functions.
func functionNames() []string {
	names := slices.Concat([]string{"bcrypt", "rsadecrypt", "uuidv4"}, fileFunctions)
	return slices.Concat(names, slices.Collect(maps.Keys(plainFunctions)), slices.Collect(maps.Keys(costlyFunctions)), slices.Collect(maps.Keys(expressionFunctions)))
}

// failingFunc returns a function that accepts any arguments and fails with text.
func failingFunc(text string) function.Function {
	return function.New(&function.Spec{
		VarParam: &function.Parameter{Type: cty.DynamicPseudoType, AllowNull: true, AllowDynamicType: true},
		Type:     function.StaticReturnType(cty.String),
		Impl: func([]cty.Value, cty.Type) (cty.Value, error) {
			return cty.NilVal, fmt.Errorf("%s", text)
		},
	})
}

// meterFunction wraps f so that its cost and its result are charged to the budget. The arguments
// are charged as metered expressions.
func (p *parser) meterFunction(f function.Function, cost func([]cty.Value) int) function.Function {
	return function.New(&function.Spec{
		Description: f.Description(),
		Params:      f.Params(),
		VarParam:    f.VarParam(),
		Type: func(args []cty.Value) (cty.Type, error) {
			if cost != nil {
				if err := p.spend(cost(args)); err != nil {
					return cty.NilType, err
				}
			}
			kind, err := f.ReturnTypeForValues(args)
			return kind, withoutStack(err)
		},
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			result, err := f.Call(args)
			if err != nil {
				return result, withoutStack(err)
			}
			return result, p.charge(result)
		},
	})
}

// withoutStack replaces the error for a panic in a function, which contains a stack trace, with a
// plain message.
func withoutStack(err error) error {
	if _, panicked := errors.AsType[function.PanicError](err); panicked {
		return errors.New("the result is undefined for these arguments")
	}
	return err
}

// textSize returns the approximate total length of the strings in a value.
func textSize(value cty.Value) int {
	if value.IsNull() || !value.IsKnown() {
		return 1
	}
	if value.Type() == cty.String {
		return len(value.AsString()) + 1
	}
	if !value.CanIterateElements() {
		return 1
	}
	total := 1
	for it := value.ElementIterator(); it.Next(); {
		_, element := it.Element()
		total += textSize(element)
	}
	return total
}

// saturatingMul multiplies non-negative numbers, up to math.MaxInt32.
func saturatingMul(a, b int) int {
	if a > 0 && b > math.MaxInt32/a {
		return math.MaxInt32
	}
	return a * b
}

// productCost returns the size of the first argument times the size of the others. This work is
// cheap, so it counts one eighth.
func productCost(args []cty.Value) int {
	rest := 0
	for _, arg := range args[1:] {
		rest += textSize(arg)
	}
	return saturatingMul(textSize(args[0]), rest) / 8
}

// distinctCost returns the cost of comparing all pairs of elements.
func distinctCost(args []cty.Value) int {
	if !args[0].CanIterateElements() {
		return 0
	}
	return saturatingMul(args[0].LengthInt(), textSize(args[0])) / 8
}

// regexCost counts the regular expression's instructions for each position in the text. For
// example, a{1000} has a thousand.
func regexCost(args []cty.Value) int {
	cost := productCost(args)
	expression, err := syntax.Parse(args[1].AsString(), syntax.Perl)
	if err != nil { // the function reports the error
		return cost
	}
	program, err := syntax.Compile(expression.Simplify())
	if err != nil {
		return cost
	}
	return max(cost, saturatingMul(textSize(args[0]), len(program.Inst))/8)
}

var wideVerb = regexp.MustCompile(`%[^a-zA-Z%]*[0-9]{4}`)

// formatCost returns the cost of formatting. It makes verbs such as %1000000d exceed the budget.
func formatCost(args []cty.Value) int {
	if text := args[0]; text.Type() == cty.String && wideVerb.MatchString(text.AsString()) {
		return math.MaxInt32
	}
	longest := 1
	for _, arg := range args[1:] {
		if arg.Type().IsTupleType() || arg.Type().IsListType() || arg.Type().IsSetType() {
			longest = max(longest, arg.LengthInt())
		}
	}
	return saturatingMul(productCost(args), longest)
}

func indentCost(args []cty.Value) int {
	spaces, _ := args[0].AsBigFloat().Float64()
	if spaces > 1000 {
		return math.MaxInt32
	}
	return saturatingMul(max(int(spaces), 1), textSize(args[1]))
}

func setProductCost(args []cty.Value) int {
	product := len(args)
	for _, arg := range args {
		if arg.CanIterateElements() {
			product = saturatingMul(product, arg.LengthInt())
		}
	}
	return saturatingMul(product, stepCost)
}
