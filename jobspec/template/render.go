// This file implements Render.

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

// Template is a template's text and options.
type Template struct {
	Text        string
	Left, Right string // the delimiters; "" means {{ and }}
	Strict      bool   // a missing key is an error instead of the text "<no value>"
}

// Environment provides all of a template's inputs. Render calls its functions sequentially and does not
// retain them.
type Environment struct {
	// the task's environment, and node attributes such as attr.kernel.name
	Env  func(name string) (string, bool)
	File func(path string) ([]byte, error) // reads a file that the task may access
	// returns a cached result, which is not modified; known is false if the lookup is still
	// unresolved
	Find func(cluster.Lookup) (found *cluster.LookupResult, known bool)
	Now  time.Time

	Namespace string // the task's namespace, for advice about missing variables
	Inspect   bool   // also fill Result.Unreached and Result.Computed
}

// Result is the outcome of a render.
type Result struct {
	// Text is the output. It is nil while a lookup is unresolved or data is missing.
	Text []byte
	// Asked lists the distinct lookups that the output depends on, resolved or not. It is also set
	// on error, because a change to one of them may fix the error. If there is no output, it
	// includes the lookups that the template may need later.
	Asked []cluster.Lookup
	// Missing lists the resolved lookups whose data the template is waiting for.
	Missing []Missing
	// Ahead is like Missing, for lookups that the template may need once the missing data exists.
	Ahead []Missing
	// Gaps describes the printed fields that do not exist, such as items that a variable lacks. The
	// output has nothing or "<no value>" in their place.
	Gaps []string
	// Unreached are constant lookups in parts of the template that did not run. They are not in Asked.
	Unreached []cluster.Lookup
	// Computed reports that the template may read variables whose paths are not constants.
	Computed bool
}

// Missing is data that does not exist yet, or that the task may not read.
type Missing struct {
	Lookup cluster.Lookup
	// a message with a remedy: `variable "shop/db" does not exist: cluster var put shop/db
	// password=VALUE`
	Why   string
	Items []string // the variable's items that the template uses, as far as its text shows
}

// Render renders a template. Errors are meant for users: they include the line and a remedy, and
// never a value that the template has read. Render returns soon after ctx is done.
func Render(ctx context.Context, t Template, w Environment) (Result, error) {
	return renderWithBudget(ctx, budget{work: maxWork, valueBytes: maxValueBytes}, t, w)
}

func renderWithBudget(ctx context.Context, b budget, t Template, w Environment) (Result, error) {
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

// renderer is the state of one call to Render.
type renderer struct {
	ctx         context.Context
	environment Environment
	parsed      *parsedTemplate
	remaining   budget
	stack       int // current depth of template calls
	scratch     scratch

	requested  map[cluster.Lookup]bool
	lookups    []cluster.Lookup // the requested lookups, in order
	hasUnknown bool             // a lookup is unresolved
	missing    []Missing
	ahead      []Missing
	gaps       []string
	probing    bool // current lookups are speculative and do not block the output
}

// lookup records a lookup and returns its result, or nil if it is unresolved.
func (r *renderer) lookup(l cluster.Lookup) *cluster.LookupResult {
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
		return &cluster.LookupResult{}
	}
	return found
}

// lookupOrWait is like lookup, but records a forbidden lookup as missing and returns nil for it.
func (r *renderer) lookupOrWait(l cluster.Lookup) *cluster.LookupResult {
	found := r.lookup(l)
	if found != nil && found.Refused != "" {
		r.addMissing(l, forbiddenMessage(l, found))
		return nil
	}
	return found
}

// addMissing records that there is no output until the lookup's result changes.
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

// compile binds the parsed template to the functions that it calls.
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

// probe evaluates the template's lookups that have constant arguments. That way, lookups inside a
// block that waits for other data are requested in the same round.
func (r *renderer) probe(t *template.Template) {
	r.probing = true
	for i, pipe := range r.parsed.probes {
		if i == maxProbes || r.ctx.Err() != nil {
			return
		}
		root := &parse.ListNode{NodeType: parse.NodeList, Nodes: []parse.Node{&parse.ActionNode{NodeType: parse.NodeAction, Pipe: pipe}}}
		one, err := t.AddParseTree(functionProbe, &parse.Tree{Name: functionProbe, Root: root})
		if err == nil {
			_ = one.Execute(io.Discard, nil) // any error recurs, and is reported, when execution reaches this point
		}
	}
}

// enter and leave are called at the start and end of each defined template.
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

// checkField is checkOutput for a printed field. It also records a gap if the field does not exist.
func (r *renderer) checkField(at int, v any) (any, error) {
	if i, is := v.(item); v == nil || is && i.parent == nil {
		if message := r.parsed.gapMessages[at]; !slices.Contains(r.gaps, message) && len(r.gaps) < maxGaps {
			r.gaps = append(r.gaps, message)
		}
	}
	return r.checkOutput(v)
}

// maxGaps limits the missing fields that are reported.
const maxGaps = 10

// checkOutput charges for a value that is about to be printed, and rejects one that is too large or
// cyclic.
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
