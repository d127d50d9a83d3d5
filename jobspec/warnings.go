package jobspec

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/cluster/cluster/cluster"
)

// This file warns about valid but surprising syntax. Package cluster warns about the content of a
// job.

// warn records a warning at a source range.
func (p *parser) warn(at hcl.Range, format string, args ...any) {
	p.warnings = append(p.warnings, &hcl.Diagnostic{Severity: hcl.DiagError, Detail: fmt.Sprintf(format, args...), Subject: &at})
}

// sourceText returns the text of a range, or "" if it is unknown.
func (p *parser) sourceText(at hcl.Range) string {
	text := p.files[at.Filename]
	if at.Start.Byte < 0 || at.End.Byte > len(text) || at.Start.Byte >= at.End.Byte {
		return ""
	}
	return string(text[at.Start.Byte:at.End.Byte])
}

// warnDuration warns that a number without a unit means nanoseconds. The warning is also shown if
// the job is invalid, because it often explains an error about nanoseconds that the user never
// wrote.
func (p *parser) warnDuration(nanoseconds any, at hcl.Range) {
	n, ok := nanoseconds.(int64)
	if !ok || n == 0 {
		return
	}
	text := fmt.Sprintf(`%d without a unit means nanoseconds (%s); use a duration such as "30s"`, n, time.Duration(n))
	if time.Duration(n).Abs() < time.Millisecond { // too short to be intended
		text = fmt.Sprintf(`%d without a unit means nanoseconds; use "%ds" for seconds`, n, n)
	}
	p.warn(at, "%s", text)
	p.unitlessWarnings = append(p.unitlessWarnings, p.warnings[len(p.warnings)-1])
}

// warnNumber warns about a number written as a string.
func (p *parser) warnNumber(value cty.Value, at hcl.Range) {
	if source := p.sourceText(at); value.Type() == cty.String && strings.HasPrefix(source, `"`) && !strings.Contains(source, "${") {
		p.warn(at, "the string %.40s is converted to a number; remove the quotes", source)
	}
}

// warnText warns about a string written as a number, if the conversion changes its spelling or it
// is an octal mode.
func (p *parser) warnText(value cty.Value, text string, attr *hcl.Attribute) {
	source := p.sourceText(attr.Expr.Range())
	if _, err := strconv.ParseFloat(source, 64); err != nil || value.Type() != cty.Number {
		return
	}
	if source != text || attr.Name == "perms" {
		p.warn(attr.Expr.Range(), "the number %.40s is converted to the string %.40q; put it in quotes", source, text)
	}
}

// warnNulls warns about null values in a free-form body.
func (p *parser) warnNulls(expr hcl.Expression) {
	switch e := expr.(type) {
	case *hclsyntax.LiteralValueExpr:
		if e.Val.IsNull() {
			p.warn(e.SrcRange, "null is treated as unset; remove the argument")
		}
	case *hclsyntax.TupleConsExpr:
		for _, element := range e.Exprs {
			if literal, ok := element.(*hclsyntax.LiteralValueExpr); ok && literal.Val.IsNull() {
				p.warn(literal.SrcRange, "a null in a list is kept as an empty element")
			}
		}
	}
}

// runtimeRoots are the roots of references that a node resolves, in addition to a task's
// environment variables.
var runtimeRoots = map[string]bool{"attr": true, "node": true, "meta": true, "env": true, "device": true, "secret": true}

// warnReference warns about an undefined name outside a string.
func (p *parser) warnReference(root, text string, at hcl.Range) {
	if runtimeRoots[root] || strings.HasPrefix(root, "NOMAD_") || strings.HasPrefix(root, "CLUSTER_") {
		return
	}
	advice := fmt.Sprintf("put it in quotes if it is a string, or use var.%.40s or local.%.40s if it is defined in this file", root, root)
	p.warn(at, "%.40s is not defined here, and is passed as the string %.60q for the node to interpolate; %s", root, text, advice)
}

// warnID warns if the job's ID differs from its block label.
func (p *parser) warnID(tree map[string]any, block *hcl.Block) {
	if id, ok := tree["ID"].(string); ok && id != block.Labels[0] {
		p.warn(p.ranges[cluster.Path("id")], "the job's ID is %.40q, not its block label %.40q", id, block.Labels[0])
	}
}

// warnTemplate warns about the default change_signal of a template.
func (p *parser) warnTemplate(tree map[string]any, structType reflect.Type, path cluster.Path) {
	if structType == reflect.TypeFor[cluster.Template]() && tree["ChangeMode"] == "signal" && tree["ChangeSignal"] == nil {
		p.warn(p.ranges[path.Field("change_mode")], `change_mode = "signal" without change_signal sends SIGHUP`)
	}
}

// addIdentityAlias maps an identity's path by name, which validation uses, to its block.
func (p *parser) addIdentityAlias(f cluster.Field, element map[string]any, block, at cluster.Path) {
	for _, inner := range cluster.Fields(f.BlockType()) {
		if !inner.Key {
			continue
		}
		name, _ := element[inner.Name].(string)
		if name == "" || name == cluster.DefaultIdentity {
			p.aliases[block.Field(f.DisplayName())] = at
			continue
		}
		p.aliases[block.Label(f.DisplayName(), name)] = at
	}
}

var (
	taskType  = reflect.TypeFor[cluster.Task]()
	groupType = reflect.TypeFor[cluster.TaskGroup]()
	jobType   = reflect.TypeFor[cluster.Job]()
)

// findRange returns the source range of a path in the job. A task's block can be inherited from its
// group or job, and a group's policy from the job.
func (p *parser) findRange(at cluster.Path) (hcl.Range, bool) {
	if where, ok := p.ranges[at]; ok {
		return where, true
	}
	for outer := at; outer != ""; outer = outer.Parent() {
		if alias, ok := p.aliases[outer]; ok {
			where, ok := p.ranges[alias+at[len(outer):]]
			return where, ok
		}
		if strings.HasPrefix(outer.Parent().Last(), "group ") && isPolicy(outer.Last()) {
			if where, ok := p.ranges[cluster.Path(outer.Last())+at[len(outer):]]; ok {
				return where, true
			}
		}
		task := outer.Parent()
		if !strings.HasPrefix(task.Last(), "task ") || !isInherited(outer.Last()) {
			continue
		}
		for _, around := range []cluster.Path{task.Parent(), ""} {
			if where, ok := p.ranges[around.Field(outer.Last())+at[len(outer):]]; ok {
				return where, true
			}
		}
	}
	return hcl.Range{}, false
}

// isPolicy reports whether a path element is a block that groups inherit from the job: one that
// both can have, at most once.
func isPolicy(step string) bool {
	single := func(structType reflect.Type) bool {
		return slices.ContainsFunc(cluster.Fields(structType), func(f cluster.Field) bool {
			return f.HCL == step && f.BlockType() != nil && f.Type.Kind() != reflect.Slice && f.Type.Kind() != reflect.Map
		})
	}
	return single(groupType) && single(jobType)
}

// isInherited reports whether a path element is a block that tasks can inherit.
func isInherited(step string) bool {
	word, _, _ := strings.Cut(step, " ")
	return slices.ContainsFunc(cluster.Fields(taskType), func(f cluster.Field) bool { return f.Inherit && f.HCL == word })
}
