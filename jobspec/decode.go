// This file decodes HCL blocks and attributes into the job's JSON, following the `hcl` struct tags.

package jobspec

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// isNative reports whether a body uses the native syntax. In the JSON syntax the schema decides
// whether an object is an attribute or a block, so a name cannot be both.
func isNative(body hcl.Body) bool {
	_, ok := body.(*hclsyntax.Body)
	return ok
}

// shortForms are the operators that can be written as attributes in a constraint or affinity block.
// Those that map to false are rejected: Nomad's parser accepts them in constraints but ignores
// them.
var shortForms = map[reflect.Type]map[string]bool{
	reflect.TypeFor[cluster.Constraint](): {
		"version": true, "semver": true, "regexp": true, "set_contains": true, "distinct_hosts": true, "distinct_property": true,
		"set_contains_any": false, "set_contains_all": false, "is_set": false, "is_not_set": false,
	},
	reflect.TypeFor[cluster.Affinity](): {
		"version": true, "semver": true, "regexp": true, "set_contains": true, "set_contains_any": true, "set_contains_all": true,
	},
}

// inheritedFields returns, by name, the task blocks that can be written in a job or group block and
// apply to its tasks.
func inheritedFields(structType reflect.Type) map[string]cluster.Field {
	found := map[string]cluster.Field{}
	if structType == reflect.TypeFor[cluster.Job]() || structType == reflect.TypeFor[cluster.TaskGroup]() {
		for _, f := range cluster.Fields(reflect.TypeFor[cluster.Task]()) {
			if f.Inherit {
				found[f.HCL] = f
			}
		}
	}
	return found
}

// bodySchema returns the HCL schema of the block for a struct type.
func bodySchema(structType reflect.Type, native bool) *hcl.BodySchema {
	key := schemaKey{structType, native}
	if known, ok := schemas.Load(key); ok {
		return known.(*hcl.BodySchema)
	}
	s := &hcl.BodySchema{Blocks: []hcl.BlockHeaderSchema{{Type: "dynamic", LabelNames: []string{"type"}}}}
	attribute := func(name string, required bool) {
		s.Attributes = append(s.Attributes, hcl.AttributeSchema{Name: name, Required: required})
	}
	block := func(name string, labels []string) {
		s.Blocks = append(s.Blocks, hcl.BlockHeaderSchema{Type: name, LabelNames: labels})
	}
	for _, f := range cluster.Fields(structType) {
		switch {
		case f.HCL == "" || f.Kind == cluster.FieldLabel:
		case f.Kind == cluster.FieldBlock:
			block(f.HCL, labelNames(f.BlockType()))
		case f.Kind == cluster.FieldBody:
			block(f.HCL, nil)
		default:
			attribute(f.HCL, f.Required)
			if f.Type.Kind() == reflect.Map && native {
				block(f.HCL, nil)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(shortForms[structType])) {
		attribute(name, false)
	}
	for _, f := range inheritedFields(structType) {
		block(f.HCL, labelNames(f.BlockType()))
	}
	if structType == reflect.TypeFor[cluster.Job]() {
		attribute("id", false)
		block("task", []string{"name"})
	}
	schemas.Store(key, s)
	return s
}

type schemaKey struct {
	typ    reflect.Type
	native bool
}

var schemas sync.Map // schemaKey → *hcl.BodySchema; the schemas are read-only

func labelNames(structType reflect.Type) []string {
	if cluster.Label(structType) != nil {
		return []string{"name"}
	}
	return nil
}

// blockContent returns the block's attributes and nested blocks according to its schema.
func (p *parser) blockContent(at scopedBlock, structType reflect.Type) *hcl.BodyContent {
	content, diags := at.Body.Content(bodySchema(structType, isNative(at.Body)))
	p.diags = append(p.diags, p.addPlacementHints(diags, structType)...)
	return content
}

// addPlacementHints extends HCL's diagnostics with the block in which a misplaced name belongs.
func (p *parser) addPlacementHints(diags hcl.Diagnostics, structType reflect.Type) hcl.Diagnostics {
	for _, diag := range diags {
		var name string
		isBlock, _ := fmt.Sscanf(diag.Detail, "Blocks of type %q are not expected here.", &name)
		isAttribute, _ := fmt.Sscanf(diag.Detail, "An argument named %q is not expected here.", &name)
		if _, err := fmt.Sscanf(diag.Summary, "Missing name for %s", &name); err == nil {
			name = strings.TrimSuffix(name, ";")
			diag.Detail = fmt.Sprintf("A block of this type requires a name: %s \"NAME\" { … }.", name)
		}
		if isBlock+isAttribute == 0 || strings.Contains(diag.Detail, "Did you mean to define") || !isJobType(structType) {
			continue
		}
		here := cluster.ComposeHint(name)
		if here == "" && slices.Contains(driverOptions, name) {
			here = "it is a driver option: move it into the task's config { … }"
		}
		if here != "" && (structType == jobType || structType == groupType || structType == taskType) {
			detail, _, _ := strings.Cut(diag.Detail, " Did you mean")
			diag.Detail = detail + " " + strings.ToUpper(here[:1]) + here[1:] + "."
			continue
		}
		found := blocksAllowing(name, isBlock > 0)
		if len(found) == 0 {
			found = blocksAllowing(name, isBlock == 0)
		}
		if len(found) > 0 { // misplaced, not misspelled
			detail, _, _ := strings.Cut(diag.Detail, " Did you mean")
			diag.Detail = detail + fmt.Sprintf(" It belongs in %s.", strings.Join(found, " or "))
		}
	}
	return diags
}

// driverOptions are settings that Compose has in a service, but that belong in a task's config
// block.
var driverOptions = strings.Fields("args cap_add cap_drop command devices dns_servers entrypoint extra_hosts hostname image init ipc_mode labels network_mode pid_mode ports privileged security_opt shm_size sysctl tty ulimit volumes work_dir")

// blocksAllowing returns up to three block types that accept name as a block or as an attribute.
func blocksAllowing(name string, isBlock bool) []string {
	var found []string
	for _, n := range jobBlockTypes() {
		if slices.ContainsFunc(cluster.Fields(n.typ), func(f cluster.Field) bool {
			either := f.Kind == cluster.FieldAttribute && f.Type.Kind() == reflect.Map
			return f.HCL == name && f.HCL != "" && f.Kind != cluster.FieldLabel && (either || isBlock == (f.Kind != cluster.FieldAttribute))
		}) {
			found = append(found, strconv.Quote(n.block))
		}
	}
	slices.Sort(found)
	return found[:min(len(found), 3)]
}

// blockType is a struct type of the job specification and the name of its block.
type blockType struct {
	typ   reflect.Type
	block string
}

// jobBlockTypes returns every type that a job can contain, once each.
var jobBlockTypes = sync.OnceValue(func() []blockType {
	all := []blockType{{jobType, "job"}}
	seen := map[reflect.Type]bool{jobType: true}
	for i := 0; i < len(all); i++ {
		for _, f := range cluster.Fields(all[i].typ) {
			if inner := f.BlockType(); inner != nil && !seen[inner] && f.HCL != "" {
				seen[inner] = true
				all = append(all, blockType{inner, f.HCL})
			}
		}
	}
	return all
})

// isJobType reports whether the type can occur in a job. nil means the top level of a job file.
func isJobType(structType reflect.Type) bool {
	return structType == nil || slices.ContainsFunc(jobBlockTypes(), func(n blockType) bool { return n.typ == structType })
}

// decodeStruct converts the block for a struct type to JSON values. It records problems, and the
// result is then incomplete.
func (p *parser) decodeStruct(at scopedBlock, structType reflect.Type, path cluster.Path) map[string]any {
	content := p.blockContent(at, structType)
	tree := map[string]any{}
	for _, attr := range inSourceOrder(content.Attributes) {
		where := path.Field(attr.Name)
		p.ranges[where] = attr.NameRange
		if attr.Name == "tags" { // each tag is a separate ingress setting
			elements, _ := hcl.ExprList(attr.Expr) // empty if it is not a list literal
			for i, e := range elements {
				p.ranges[path.Index(attr.Name, i)] = e.Range()
			}
		}
		if _, short := shortForms[structType][attr.Name]; !short {
			p.decodeAttribute(tree, structType, attr, at.scope)
		}
	}
	for _, attr := range inSourceOrder(content.Attributes) { // short forms take precedence regardless of order
		if _, short := shortForms[structType][attr.Name]; short {
			p.ranges[path.Field("value")], p.ranges[path.Field("operator")] = attr.NameRange, attr.NameRange
			p.decodeAttribute(tree, structType, attr, at.scope)
		}
	}
	earlier := map[string][]*hcl.Block{} // by type
	for _, b := range p.expandDynamic(content.Blocks, at.scope, structType) {
		p.decodeBlock(tree, structType, b, path, earlier[b.Type])
		earlier[b.Type] = append(earlier[b.Type], b.Block)
		if attr := content.Attributes[b.Type]; attr != nil {
			p.addError(b.DefRange, "Duplicate "+b.Type+" block", b.Type+" may be set only once. Another was defined at "+attr.NameRange.String()+".")
		}
	}
	p.warnTemplate(tree, structType, path)
	if structType == reflect.TypeFor[cluster.TaskGroup]() {
		tasks, _ := tree["Tasks"].([]any)
		applyInherited(tree, tasks)
	}
	return tree
}

func inSourceOrder(attributes hcl.Attributes) []*hcl.Attribute {
	return lists.Sorted(maps.Values(attributes), func(a, b *hcl.Attribute) int {
		return cmp.Or(cmp.Compare(a.Range.Start.Byte, b.Range.Start.Byte), cmp.Compare(a.Name, b.Name))
	})
}

// units are the units of numeric attributes that users often write with a suffix.
var units = map[string]string{"cpu": "MHz, and cores = 1 reserves a whole core", "memory": "MB", "memory_max": "MB", "disk": "MB", "size": "MB", "max_file_size": "MB", "secrets": "MB"}

// decodeAttribute adds one attribute to the tree.
func (p *parser) decodeAttribute(tree map[string]any, structType reflect.Type, attr *hcl.Attribute, scope *hcl.EvalContext) {
	value, ok := p.eval(attr.Expr, scope)
	if !ok {
		return
	}
	at := attr.Expr.Range()
	for _, f := range cluster.Fields(structType) {
		if f.HCL == attr.Name && (f.Kind == cluster.FieldAttribute || f.Kind == cluster.FieldLabel) {
			before := len(p.diags)
			converted := p.convert(value, f.Type, at)
			if unit := units[attr.Name]; unit != "" && len(p.diags) > before && (f.Type.Kind() == reflect.Int) {
				p.diags[len(p.diags)-1].Detail += fmt.Sprintf("; %s is in %s", attr.Name, unit)
			}
			if text, ok := converted.(string); ok {
				p.warnText(value, text, attr)
			}
			if converted != nil {
				tree[f.Name] = converted
			}
			return
		}
	}
	p.decodeShortForm(tree, structType, attr, value)
}

// decodeShortForm adds the short form of a constraint or affinity (regexp = "x") to the tree in its
// long form.
func (p *parser) decodeShortForm(tree map[string]any, structType reflect.Type, attr *hcl.Attribute, value cty.Value) {
	if works, short := shortForms[structType][attr.Name]; short && !works {
		p.addError(attr.NameRange, "Unsupported argument", fmt.Sprintf("This operator has no short form: use operator = %q.", attr.Name))
		return
	}
	text, ok := p.convert(value, reflect.TypeFor[string](), attr.Expr.Range()).(string)
	if !ok {
		return
	}
	target, means := "RTarget", "value"
	if attr.Name == "distinct_property" {
		target, means = "LTarget", "attribute"
	}
	if tree[target] != nil || tree["Operand"] != nil && tree["Operand"] != attr.Name {
		p.warn(attr.NameRange, "%s sets both operator and %s, and overrides the block's other settings for them; remove those", attr.Name, means)
	}
	tree[target], tree["Operand"] = text, attr.Name
}

// decodeBlock adds one block to the tree. earlier are the preceding blocks of the same type.
func (p *parser) decodeBlock(tree map[string]any, structType reflect.Type, b scopedBlock, path cluster.Path, earlier []*hcl.Block) {
	for _, f := range cluster.Fields(structType) {
		if f.HCL != b.Type || f.Kind == cluster.FieldLabel {
			continue
		}
		switch {
		case f.Kind == cluster.FieldBlock && f.Type.Kind() == reflect.Slice:
			p.decodeListElement(tree, f, b, path, len(earlier))
			return
		case f.Kind == cluster.FieldBlock && f.Type.Kind() == reflect.Map:
			p.decodeMapEntry(tree, f, b, path)
			return
		}
		if len(earlier) > 0 {
			p.addError(b.DefRange, "Duplicate "+b.Type+" block", "Only one "+b.Type+" block is allowed. Another was defined at "+earlier[0].DefRange.String()+".")
			return
		}
		where := path.Field(b.Type)
		p.ranges[where] = b.DefRange
		switch {
		case f.Kind == cluster.FieldBody:
			tree[f.Name] = p.decodeFreeForm(b)
			p.recordBodyRanges(b, where)
		case f.Kind == cluster.FieldBlock:
			tree[f.Name] = p.decodeStruct(b, f.BlockType(), where)
		default:
			tree[f.Name] = p.decodeMapBlock(b, f.Type, where)
		}
		return
	}
	if f, ok := inheritedFields(structType)[b.Type]; ok {
		p.decodeInherited(tree, f, b, path)
		return
	}
	p.decodeUngroupedTask(b)
}

// decodeInherited stores a block that applies to the enclosed tasks. See applyInherited.
func (p *parser) decodeInherited(tree map[string]any, f cluster.Field, b scopedBlock, path cluster.Path) {
	label, where := cluster.Label(f.BlockType()), path.Field(b.Type)
	if label != nil {
		where = path.Label(b.Type, b.Labels[0])
	}
	p.ranges[where] = b.DefRange
	inner := p.decodeStruct(b, f.BlockType(), where)
	if label != nil {
		inner[label.Name] = b.Labels[0]
	}
	key := "\x00" + f.Name
	list, _ := tree[key].([]any)
	tree[key] = append(list, inner)
}

// applyInherited copies the inherited blocks of a job or group to its tasks. Repeatable blocks are
// appended to a task's own; for other blocks, the task's own takes precedence.
func applyInherited(tree map[string]any, tasks []any) {
	for _, f := range inheritedFields(reflect.TypeFor[cluster.Job]()) {
		given, _ := tree["\x00"+f.Name].([]any)
		delete(tree, "\x00"+f.Name)
		for _, task := range tasks {
			t := task.(map[string]any)
			switch own, several := t[f.Name].([]any); {
			case len(given) == 0:
			case several || f.Type.Kind() == reflect.Slice:
				t[f.Name] = append(own, given...)
			case t[f.Name] == nil:
				t[f.Name] = given[len(given)-1]
			}
		}
	}
}

// decodeMapEntry adds a labeled block to its map. The last block with a label wins.
func (p *parser) decodeMapEntry(tree map[string]any, f cluster.Field, b scopedBlock, path cluster.Path) {
	where := path.Label(b.Type, b.Labels[0])
	all, _ := tree[f.Name].(map[string]any)
	if all == nil {
		all = map[string]any{}
		tree[f.Name] = all
	}
	if all[b.Labels[0]] != nil { // only a warning, because old files have duplicates
		p.warn(b.DefRange, "%s %.40q is already defined at %s: only this later one is used; remove one of them", b.Type, b.Labels[0], p.ranges[where])
	}
	p.ranges[where] = b.DefRange
	all[b.Labels[0]] = p.decodeStruct(b, f.BlockType(), where)
}

// decodeListElement appends a repeated block to its list.
func (p *parser) decodeListElement(tree map[string]any, f cluster.Field, b scopedBlock, path cluster.Path, index int) {
	inner := f.BlockType()
	label := cluster.Label(inner)
	where := path.Index(b.Type, index)
	if label != nil {
		where = path.Label(b.Type, b.Labels[0])
	}
	p.ranges[where] = b.DefRange
	if label != nil { // applying defaults can change the label
		p.ranges[where.Field(label.HCL)], p.ranges[path.Index(b.Type, index)] = b.DefRange, b.DefRange
		p.aliases[path.Index(b.Type, index)] = where
	}
	element := p.decodeStruct(b, inner, where)
	if label != nil {
		element[label.Name] = b.Labels[0]
	}
	p.addIdentityAlias(f, element, path, where)
	list, _ := tree[f.Name].([]any)
	tree[f.Name] = append(list, element)
}

// decodeUngroupedTask wraps a task that is directly in the job block in its own group.
func (p *parser) decodeUngroupedTask(b scopedBlock) {
	name := b.Labels[0]
	group := cluster.Path("").Label("group", name)
	task := group.Label("task", name)
	p.ranges[group], p.ranges[task] = b.DefRange, b.DefRange
	p.warn(b.DefRange, "the task is not in a group: it gets its own group, also named %.40q", name)
	element := p.decodeStruct(b, reflect.TypeFor[cluster.Task](), task)
	element["Name"] = name
	p.implicitGroups = append(p.implicitGroups, map[string]any{"Name": name, "Tasks": []any{element}})
}

// decodeMapBlock decodes a map written as a block: env { A = "b" }.
func (p *parser) decodeMapBlock(b scopedBlock, t reflect.Type, path cluster.Path) any {
	attributes, diags := b.Body.JustAttributes()
	p.diags = append(p.diags, diags...)
	result := map[string]any{}
	for _, attr := range inSourceOrder(attributes) {
		p.ranges[path.Field(truncate(attr.Name, 40))] = attr.NameRange
		value, ok := p.eval(attr.Expr, b.scope)
		if !ok {
			continue
		}
		converted := p.convert(value, t.Elem(), attr.Expr.Range())
		if text, ok := converted.(string); ok {
			p.warnText(value, text, attr)
		}
		if converted != nil {
			result[attr.Name] = converted
		}
	}
	return result
}
