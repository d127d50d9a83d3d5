package template

import (
	"context"
	"errors"
	"io"
	"slices"
	"text/template"
	"text/template/parse"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Template is what is rendered.
type Template struct {
	Text        string
	Left, Right string // the delimiters, "" for {{ and }}
	Strict      bool   // a key that is not there is an error, instead of the text "<no value>"
}

// World is all that a template can see. Render calls its functions one at a time, and keeps none of them.
type World struct {
	Env  func(name string) (string, bool)                        // the task's environment, and the node's values such as attr.kernel.name
	File func(path string) ([]byte, error)                       // files that the task may read
	Find func(cluster.Lookup) (found *cluster.Found, known bool) // what is known by now; not known is to be looked up. Nothing of it is changed
	Now  time.Time

	Namespace string // of the task: where to put what a template lacks
	Inspect   bool   // also fill Result.Unreached and Result.Computed
}

// Result is what became of a render.
type Result struct {
	// Text is the text, nil while something is not known or missing.
	Text []byte
	// Asked are the lookups that the text depends on, each once, known or not. They are there with an error too: it may be gone when one
	// of them changes. Without a text they are also those that the template may ask for once it knows more.
	Asked []cluster.Lookup
	// Missing is what has been looked up and is waited for.
	Missing []Missing
	// Ahead is the same of what the template may ask for once it has what is missing.
	Ahead []Missing
	// Gaps are the fields that were to be printed and are not there, such as items that a variable does not have, in words. The text has
	// nothing in their place, or "<no value>".
	Gaps []string
	// Unreached are constant lookups in parts of the template that did not run. They are not in Asked.
	Unreached []cluster.Lookup
	// Computed reports that the template may read variables whose paths are not constants.
	Computed bool
}

// Missing is something that does not exist yet, or that the task may not read.
type Missing struct {
	Lookup cluster.Lookup
	Why    string   // for people, with what to do: `variable "shop/db" does not exist: cluster var put shop/db password=VALUE`
	Items  []string // what the template takes of a variable, where its text shows that
}

// Render makes the text of a template. An error is for people: it has the line and what to do, and no value that the template has read.
// It ends soon after the context does.
func Render(ctx context.Context, t Template, w World) (Result, error) {
	return renderWithBudget(ctx, budget{work: maxWork, valueBytes: maxValueBytes}, t, w)
}

func renderWithBudget(ctx context.Context, b budget, t Template, w World) (Result, error) {
	p, err := parseTemplate(t)
	if err != nil {
		return Result{}, err
	}
	r := &renderer{ctx: ctx, remaining: b, environment: w, parsed: p, requested: map[cluster.Lookup]bool{}}
	r.scratch.spend = r.spend
	compiled, err := r.compile(t)
	if err != nil {
		return Result{}, err
	}
	out := &limitedOutput{r: r}
	err = compiled.Execute(out, nil)
	waits := r.hasUnknown || len(r.missing) > 0
	result := Result{Asked: r.lookups, Missing: r.missing}
	result.Computed = w.Inspect && (p.computed || len(p.probes) > maxProbes)
	switch fatal := (*safeError)(nil); {
	case err != nil && (!waits || errors.As(err, &fatal) && fatal.permanent):
		result.Unreached = r.unreached(compiled)
		return result, explainError(err)
	case waits:
		r.probe(compiled)
		result.Asked, result.Ahead = r.lookups, r.ahead
		return result, nil
	}
	result.Text, result.Gaps = out.text, r.gaps
	result.Unreached = r.unreached(compiled)
	if result.Text == nil {
		result.Text = []byte{}
	}
	return result, nil
}

// renderer is one render. Nothing of it outlives Render.
type renderer struct {
	ctx         context.Context
	environment World
	parsed      *parsedTemplate
	remaining   budget
	stack       int // of templates that use templates
	scratch     scratch

	requested  map[cluster.Lookup]bool
	lookups    []cluster.Lookup // asked, in the order of the template
	hasUnknown bool             // one of them is to be looked up
	missing    []Missing
	ahead      []Missing
	gaps       []string
	probing    bool // what is asked for now may never be: nobody waits for it
}

// lookup is what a lookup has found, nil while that is not known.
func (r *renderer) lookup(l cluster.Lookup) *cluster.Found {
	if !r.requested[l] {
		r.requested[l] = true
		r.lookups = append(r.lookups, l)
	}
	found, known := r.environment.Find(l)
	if !known {
		r.hasUnknown = r.hasUnknown || !r.probing
		return nil
	}
	if found == nil {
		return &cluster.Found{}
	}
	return found
}

// lookupOrWait is what a lookup has found, nil while that is not known. Where the task may not read it, that is waited for.
func (r *renderer) lookupOrWait(l cluster.Lookup) *cluster.Found {
	found := r.lookup(l)
	if found != nil && found.Refused != "" {
		r.addMissing(l, forbiddenMessage(l, found))
		return nil
	}
	return found
}

// addMissing says that there is no text until the lookup finds something else.
func (r *renderer) addMissing(l cluster.Lookup, why string, items ...string) {
	for _, m := range slices.Concat(r.missing, r.ahead) {
		if m.Lookup == l && m.Why == why {
			return
		}
	}
	list := &r.missing
	if r.probing {
		list = &r.ahead
	}
	*list = append(*list, Missing{Lookup: l, Why: why, Items: items})
}

// compile gives the program the functions that it calls.
func (r *renderer) compile(t Template) (*template.Template, error) {
	functions := template.FuncMap{
		functionOut:   r.checkOutput,
		functionField: r.checkField,
		functionEnter: r.enter,
		functionLeave: r.leave,
	}
	for _, call := range r.parsed.calls {
		f, fullName := r.lookupFunction(call.name)
		if f == nil {
			if isBuiltin(call.name) {
				continue
			}
			return nil, unknownFunction(call)
		}
		functions[call.name] = r.wrapFunction(call.name, fullName, f)
	}
	compiled := template.New(mainName).Funcs(functions)
	if t.Strict {
		compiled.Option("missingkey=error")
	} else {
		compiled.Option("missingkey=zero")
	}
	for name, tree := range r.parsed.trees {
		if _, err := compiled.AddParseTree(name, tree); err != nil {
			return nil, explainError(err)
		}
	}
	return compiled, nil
}

// probe evaluates, of all places of the template that read something, those that say by themselves what. So what stands inside a block that
// waits for something else is asked for together with that.
func (r *renderer) probe(t *template.Template) {
	r.probing = true
	for i, pipe := range r.parsed.probes {
		if i == maxProbes || r.ctx.Err() != nil {
			return
		}
		root := &parse.ListNode{NodeType: parse.NodeList, Nodes: []parse.Node{&parse.ActionNode{NodeType: parse.NodeAction, Pipe: pipe}}}
		one, err := t.AddParseTree(functionProbe, &parse.Tree{Name: functionProbe, Root: root})
		if err == nil {
			_ = one.Execute(io.Discard, nil) // what fails here fails again, and is told, when it is reached
		}
	}
}

// enter and leave stand at the ends of templates that others use.
func (r *renderer) enter() (string, error) {
	if r.stack += templateCallSteps + r.parsed.blockDepth; r.stack > maxStack {
		return "", permanentErrorf("templates are nested too deeply: one calls itself endlessly")
	}
	return "", r.spend(templateCallSteps)
}

func (r *renderer) leave() string {
	r.stack -= templateCallSteps + r.parsed.blockDepth
	return ""
}

// checkField lets a field through that can be printed, and notes one that is not there.
func (r *renderer) checkField(at int, v any) (any, error) {
	if i, is := v.(item); v == nil || is && i.parent == nil {
		if message := r.parsed.gapMessages[at]; !slices.Contains(r.gaps, message) && len(r.gaps) < maxGaps {
			r.gaps = append(r.gaps, message)
		}
	}
	return r.checkOutput(v)
}

// maxGaps is how many fields are named that are not there.
const maxGaps = 10

// checkOutput lets a value through that can be printed.
func (r *renderer) checkOutput(v any) (any, error) {
	size, err := estimateSize(v)
	if err == nil {
		err = r.spend(size / 100)
	}
	if err != nil {
		return nil, err
	}
	if size > maxOutput {
		return nil, permanentErrorf("a printed value exceeds the limit of %d MB", maxOutput>>20)
	}
	return v, nil
}
