// This file evaluates input variables and local values.

package jobspec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/sops"
)

const maxLocals = 1000 // per file; each can refer to the previous one

// variable is a declared variable and its current value.
type variable struct {
	name        string
	at          hcl.Range
	typ         cty.Type // cty.DynamicPseudoType accepts any value
	literal     bool     // a value given as text is a string, not an expression
	value       cty.Value
	assigned    bool // a value was given, even if it is invalid
	validations []*hcl.Block
}

// evalVariables declares the file's variables, assigns their values and adds them to the root
// scope.
func (p *parser) evalVariables(variableBlocks, groupBlocks hcl.Blocks) {
	declared := map[string]*variable{}
	declare := func(v *variable) {
		switch before, again := declared[v.name]; {
		case again:
			p.addError(v.at, "Duplicate variable", fmt.Sprintf("Variable %q was already declared at %s.", v.name, before.at))
		case !hclsyntax.ValidIdentifier(v.name):
			p.addError(v.at, "Invalid variable name", "A name must start with a letter or underscore and contain only letters, digits, underscores and dashes.")
		default:
			declared[v.name] = v
		}
	}
	for _, b := range variableBlocks {
		if v := p.decodeVariable(b); v != nil {
			declare(v)
		}
	}
	for _, b := range groupBlocks {
		attributes, diags := b.Body.JustAttributes()
		p.diags = append(p.diags, diags...)
		for _, attr := range inSourceOrder(attributes) {
			if value, ok := p.eval(attr.Expr, p.functionScope()); ok {
				v := &variable{name: attr.Name, at: attr.NameRange, value: value}
				v.inferType(cty.DynamicPseudoType)
				declare(v)
			}
		}
	}
	if p.diags.HasErrors() {
		return
	}
	p.assign(declared)
	values := map[string]cty.Value{}
	for _, v := range inFileOrder(declared) {
		if v.value == cty.NilVal && v.assigned {
			continue // the invalid value was already reported
		}
		if v.value == cty.NilVal {
			p.addError(v.at, fmt.Sprintf("Unset variable %q", v.name), fmt.Sprintf("A variable without a default needs a value: -var %s=VALUE, a -var-file, or the environment variable CLUSTER_VAR_%s.", v.name, v.name))
			continue
		}
		p.validate(v)
		values[v.name] = v.value
	}
	p.root.Variables = map[string]cty.Value{"var": cty.ObjectVal(values)}
}

func inFileOrder(declared map[string]*variable) []*variable {
	return lists.Sorted(maps.Values(declared), func(a, b *variable) int { return cmp.Compare(a.at.Start.Byte, b.at.Start.Byte) })
}

// functionScope returns a scope with the functions and no variables.
func (p *parser) functionScope() *hcl.EvalContext {
	return &hcl.EvalContext{Functions: p.root.Functions}
}

var variableSchema = &hcl.BodySchema{
	Attributes: []hcl.AttributeSchema{{Name: "type"}, {Name: "default"}, {Name: "description"}},
	Blocks:     []hcl.BlockHeaderSchema{{Type: "validation"}},
}

// decodeVariable decodes a variable block. It returns nil if the block is invalid.
func (p *parser) decodeVariable(b *hcl.Block) *variable {
	content, diags := b.Body.Content(variableSchema)
	p.diags = append(p.diags, diags...)
	v := &variable{name: b.Labels[0], at: b.DefRange, typ: cty.DynamicPseudoType, validations: content.Blocks}
	if attr := content.Attributes["type"]; attr != nil {
		kind, diags := parseType(attr.Expr)
		p.diags = append(p.diags, diags...)
		if diags.HasErrors() {
			return nil
		}
		v.typ = kind
	}
	if attr := content.Attributes["default"]; attr != nil {
		value, ok := p.eval(attr.Expr, p.functionScope())
		if !ok {
			return nil
		}
		converted, err := convert.Convert(value, v.typ)
		if err != nil {
			p.addError(attr.Expr.Range(), "Invalid default value for variable", fmt.Sprintf("The default of %q is not compatible with its type: %s.", v.name, err))
			return nil
		}
		v.value = converted
	}
	v.inferType(v.typ)
	if diags.HasErrors() {
		return nil
	}
	return v
}

// parseType parses a type expression. In the JSON syntax it is a string, so its nesting has not
// been checked yet.
func parseType(expr hcl.Expression) (cty.Type, hcl.Diagnostics) {
	if _, native := expr.(hclsyntax.Expression); !native {
		if text, _ := expr.Value(nil); text.Type() == cty.String && !text.IsNull() {
			if problem := checkNesting(File{expr.Range().Filename, []byte(text.AsString())}, hclsyntax.LexExpression); problem != nil {
				problem.Subject = expr.Range().Ptr()
				return cty.DynamicPseudoType, hcl.Diagnostics{problem}
			}
		}
	}
	return typeexpr.Type(expr)
}

// inferType sets the type from the declaration and the default. An undeclared list or object type
// stays dynamic, because the default's type would fix the number of elements.
func (v *variable) inferType(declared cty.Type) {
	v.typ = declared
	known := declared
	if declared == cty.DynamicPseudoType && v.value != cty.NilVal && !v.value.IsNull() {
		known = v.value.Type()
		if known.IsPrimitiveType() {
			v.typ = known
		}
	}
	v.literal = known == cty.String || known == cty.Number || known == cty.DynamicPseudoType
}

// envSourcePrefix starts the name of a value's source if that is the environment. Such values are
// often secrets and are never shown.
const envSourcePrefix = "the environment variable "

// assign sets the variables from the environment, then the files, then the command line. Later
// sources take precedence.
func (p *parser) assign(declared map[string]*variable) {
	for _, prefix := range []string{"NOMAD_VAR_", "CLUSTER_VAR_"} {
		for _, entry := range p.config.Environ {
			name, text, _ := strings.Cut(entry, "=")
			if name, ok := strings.CutPrefix(name, prefix); ok && declared[name] != nil {
				source := envSourcePrefix + prefix + name
				p.addSecret(text, source)
				p.assignText(declared[name], text, source)
			}
		}
	}
	for _, f := range p.config.VariableFiles {
		p.assignFile(declared, f)
	}
	for _, name := range slices.Sorted(maps.Keys(p.config.Variables)) {
		if v := declared[name]; v != nil {
			p.assignText(v, p.config.Variables[name], "-var "+name)
		} else {
			all := &p.diags
			if p.config.Lenient {
				all = &p.warnings
			}
			*all = append(*all, &hcl.Diagnostic{Severity: hcl.DiagError, Summary: "Undefined -var variable",
				Detail: fmt.Sprintf("A %q variable was set on the command line, but no variable of that name is declared.%s", truncate(name, 40), didYouMean(name, slices.Collect(maps.Keys(declared))))})
		}
	}
}

func (p *parser) assignFile(declared map[string]*variable, f File) {
	markUnreadable := func() { // the file might set any variable, so report none as unset
		for _, v := range declared {
			v.assigned = true
		}
	}
	if sops.IsFile(f.Text) {
		p.addError(hcl.Range{Filename: f.Name, Start: hcl.InitialPos, End: hcl.InitialPos}, "Encrypted variable file",
			"The file is still encrypted with SOPS: "+sops.Remedy+".")
		markUnreadable()
		return
	}
	body := p.parse(f)
	if body == nil {
		markUnreadable()
		return
	}
	if native, ok := body.(*hclsyntax.Body); ok {
		for _, b := range native.Blocks {
			if b.Type == "variable" {
				p.addError(b.DefRange(), "Variable declaration in a variable file", `Variables are declared in the job file; a variable file only assigns values: name = value.`)
				markUnreadable()
				return
			}
		}
	}
	attributes, diags := body.JustAttributes()
	p.diags = append(p.diags, diags...)
	if diags.HasErrors() {
		markUnreadable()
	}
	for _, attr := range inSourceOrder(attributes) {
		v := declared[attr.Name]
		if v == nil {
			text := fmt.Sprintf("A %q variable was set but is not declared in the job file.%s", attr.Name, didYouMean(attr.Name, slices.Collect(maps.Keys(declared))))
			if p.config.Lenient {
				p.warn(attr.NameRange, "%s", text)
			} else {
				p.addError(attr.NameRange, "Undefined variable", text)
			}
			continue
		}
		p.assignConstant(v, attr.Expr)
	}
}

// assignText assigns a value that was given as text. For strings and numbers the text is the value;
// otherwise it is an expression.
func (p *parser) assignText(v *variable, text, source string) {
	at := hcl.Range{Filename: "value of " + source, Start: hcl.InitialPos, End: hcl.InitialPos}
	v.assigned = true
	if !strings.HasPrefix(source, envSourcePrefix) {
		p.files[at.Filename] = []byte(text)
	}
	if problem := checkText(File{at.Filename, []byte(text)}); problem != nil {
		problem.Summary, problem.Detail = "Invalid text encoding", strings.Replace(problem.Detail, "A job file", "A value", 1)
		p.diags = append(p.diags, problem)
		return
	}
	if v.literal {
		p.setValue(v, cty.StringVal(text), at)
		return
	}
	if problem := checkNesting(File{at.Filename, []byte(text)}, hclsyntax.LexExpression); problem != nil {
		p.diags = append(p.diags, problem)
		return
	}
	expr, diags := parseExpression([]byte(text), at.Filename)
	p.diags = append(p.diags, diags...)
	if !diags.HasErrors() {
		p.assignConstant(v, expr)
	}
}

// assignConstant assigns the value of an expression that has no references.
func (p *parser) assignConstant(v *variable, expr hcl.Expression) {
	v.assigned = true
	native, ok := expr.(hclsyntax.Expression)
	if !ok { // a JSON file, whose strings are not templates
		value, diags := expr.Value(nil)
		if p.diags = append(p.diags, diags...); !diags.HasErrors() {
			p.setValue(v, value, expr.Range())
		}
		return
	}
	if references := native.Variables(); len(references) > 0 {
		p.addError(references[0].SourceRange(), "Variables not allowed", "A value must not refer to variables. Put strings in quotes.")
		return
	}
	if value, ok := p.eval(native, p.functionScope()); ok {
		p.setValue(v, value, expr.Range())
	}
}

func (p *parser) setValue(v *variable, value cty.Value, at hcl.Range) {
	converted, err := convert.Convert(value, v.typ)
	if err != nil {
		p.addError(at, "Invalid value for variable", fmt.Sprintf("The value of %q is not compatible with its type: %s.", v.name, err))
		return
	}
	v.value = converted
}

var validationSchema = &hcl.BodySchema{Attributes: []hcl.AttributeSchema{{Name: "condition", Required: true}, {Name: "error_message", Required: true}}}

// validate runs a variable's validation rules, which can refer only to that variable.
func (p *parser) validate(v *variable) {
	scope := p.functionScope()
	scope.Variables = map[string]cty.Value{"var": cty.ObjectVal(map[string]cty.Value{v.name: v.value})}
	for _, b := range v.validations {
		content, diags := b.Body.Content(validationSchema)
		p.diags = append(p.diags, diags...)
		if diags.HasErrors() {
			continue
		}
		message, ok := p.eval(content.Attributes["error_message"].Expr, scope)
		if !ok {
			continue
		}
		if message.IsNull() || message.Type() != cty.String || message.AsString() == "" {
			p.addError(content.Attributes["error_message"].Range, "Invalid validation error message", "The error message must be a non-empty string.")
			continue
		}
		condition := content.Attributes["condition"]
		value, ok := p.eval(condition.Expr, scope)
		if !ok {
			continue
		}
		valid, err := convert.Convert(value, cty.Bool)
		if err != nil || valid.IsNull() {
			p.addError(condition.Range, "Invalid variable validation result", "The condition must be true or false.")
			continue
		}
		if valid.False() {
			p.addError(v.at, "Invalid value for variable", fmt.Sprintf("%s This was checked by the validation rule at %s.", message.AsString(), b.DefRange))
		}
	}
}

// evalLocals evaluates the local values in dependency order.
func (p *parser) evalLocals(blocks hcl.Blocks) {
	all := map[string]*hcl.Attribute{}
	for _, b := range blocks {
		attributes, diags := b.Body.JustAttributes()
		p.diags = append(p.diags, diags...)
		for _, attr := range inSourceOrder(attributes) {
			if before := all[attr.Name]; before != nil {
				p.addError(attr.NameRange, "Duplicate local value", fmt.Sprintf("Local value %q was already defined at %s.", attr.Name, before.NameRange))
				continue
			}
			all[attr.Name] = attr
		}
	}
	if len(all) > maxLocals {
		p.addError(blocks[0].DefRange, "Too many local values", fmt.Sprintf("A file can have at most %d local values.", maxLocals))
		return
	}
	l := localsEvaluator{parser: p, all: all, values: map[string]cty.Value{}, visiting: map[string]bool{}}
	for _, attr := range inSourceOrder(all) {
		l.visit(attr)
	}
	p.root.Variables["local"] = cty.ObjectVal(l.values)
}

type localsEvaluator struct {
	parser   *parser
	all      map[string]*hcl.Attribute
	values   map[string]cty.Value
	visiting map[string]bool
	cyclic   bool // a cycle was reported; further errors would repeat it
}

// visit evaluates a local value after its dependencies.
func (l *localsEvaluator) visit(attr *hcl.Attribute) {
	if _, done := l.values[attr.Name]; done || l.cyclic {
		return
	}
	if l.visiting[attr.Name] {
		l.cyclic = true
		l.parser.addError(attr.NameRange, "Cycle in local values", fmt.Sprintf("The value of %q depends on itself.", attr.Name))
		return
	}
	l.visiting[attr.Name] = true
	native, diags := nativeExpression(attr.Expr)
	if diags.HasErrors() {
		l.parser.diags = append(l.parser.diags, diags...)
		return
	}
	needs := map[string]cty.Value{}
	for _, reference := range native.Variables() {
		if reference.RootName() != "local" {
			continue
		}
		name, ok := secondName(reference)
		if !ok {
			l.parser.addError(reference.SourceRange(), "Invalid reference", "A local value must refer to another by name, as in local.name: the whole local object would include the value itself.")
			return
		}
		if l.all[name] == nil {
			continue
		}
		l.visit(l.all[name])
		if value, ok := l.values[name]; ok {
			needs[name] = value
		} else {
			return // the dependency's error was already reported
		}
	}
	scope := l.parser.root.NewChild()
	scope.Variables = map[string]cty.Value{"local": cty.ObjectVal(needs)}
	if value, ok := l.parser.eval(native, scope); ok {
		l.values[attr.Name] = value
	}
}

// secondName returns the name after the root of a reference: x for both local.x and local["x"].
func secondName(reference hcl.Traversal) (string, bool) {
	if len(reference) < 2 {
		return "", false
	}
	switch step := reference[1].(type) {
	case hcl.TraverseAttr:
		return step.Name, true
	case hcl.TraverseIndex:
		if step.Key.Type() == cty.String && !step.Key.IsNull() {
			return step.Key.AsString(), true
		}
	}
	return "", false
}
