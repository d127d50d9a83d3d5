package joblint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec/template"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
	"github.com/cluster/cluster/server/web/internal/varlookup"
)

// This file finds the variables that a job's tasks will read, with a dry run of their templates
// against the current state. It cannot predict reads that depend on the node or on artifacts.

// dryRunTimeout limits the dry run of one job's templates.
const dryRunTimeout = time.Second

// VariableReport lists the variables that a job's tasks will read.
type VariableReport struct {
	Uses          []api.VariableUse // each variable once per task, by path
	Certain       []api.VariableUse // those whose path does not depend on the allocation or its node
	missingFields cluster.Problems  // fields that templates print and that do not exist
	Unknown       []string          // why Uses may be incomplete
}

// DryRunTemplates renders the job's templates against the current variables. If a task may not read a
// variable, only a caller that may list it learns that it is missing.
func DryRunTemplates(ctx context.Context, keys *vars.Keys, caller *acl.Authorizer, sn *state.Snapshot, job *cluster.Job) *VariableReport {
	ctx, cancel := context.WithTimeout(ctx, dryRunTimeout)
	defer cancel()
	all := new(VariableReport)
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		alloc := &cluster.Allocation{Job: job, TaskGroup: g.Name}
		for k := range g.Tasks {
			t := &g.Tasks[k]
			if !t.UsesClusterData() {
				continue
			}
			authorizer, err := acl.TaskAuthorizer(sn, alloc, t.Name)
			if err != nil {
				all.Unknown = append(all.Unknown, fmt.Sprintf("task %q: %v", t.Name, err))
				continue
			}
			of := taskDryRun{VariableReport: all, keys: keys, sn: sn, authorizer: authorizer, caller: caller, alloc: alloc, task: t, recorded: map[[2]string]bool{}}
			of.run(ctx)
		}
	}
	slices.SortStableFunc(all.Uses, func(a, b api.VariableUse) int { return strings.Compare(a.Path, b.Path) })
	return all
}

// taskDryRun adds the reads of one task to a VariableReport.
type taskDryRun struct {
	*VariableReport
	keys       *vars.Keys
	sn         *state.Snapshot
	authorizer *acl.Authorizer // the task's
	caller     *acl.Authorizer
	alloc      *cluster.Allocation // a stand-in without a node
	task       *cluster.Task
	recorded   map[[2]string]bool // by namespace and path: whether the use is optional
}

// renderResult is the result of rendering one template without an allocation.
type renderResult struct {
	template.Result
	blocking         []template.Missing // what the template waits for when denied reads count too
	runtimeDependent []cluster.Lookup   // those whose path was computed from a value that is only known at run time
}

func (d *taskDryRun) run(ctx context.Context) {
	for _, q := range secretLookups(d.task, d.alloc.Namespace()) {
		d.recordLookup(q, &renderResult{Result: template.Result{Missing: []template.Missing{{Lookup: q}}}}, true)
	}
	env := d.alloc.TaskScope(nil, d.task.Name, cluster.TaskDirs{Alloc: "/alloc", Local: "/local", Secrets: "/secrets"}).Env()
	trials := make([]*renderResult, len(d.task.Templates))
	for n, it := range d.task.Templates {
		at := cluster.Path("").Label("group", d.alloc.TaskGroup).Label("task", d.task.Name).Index("template", n)
		trials[n] = d.render(ctx, at, &it, env)
		for _, q := range trials[n].Asked {
			d.recordLookup(q, trials[n], true)
		}
		for _, gap := range trials[n].Gaps {
			d.missingFields = append(d.missingFields, cluster.Problem{Path: at, Text: gap + ": it renders as empty"})
		}
	}
	for _, t := range trials { // last, because another template may need the same variable
		for _, q := range t.Unreached {
			d.recordLookup(q, t, false)
		}
	}
}

func (d *taskDryRun) render(ctx context.Context, at cluster.Path, it *cluster.Template, env map[string]string) *renderResult {
	runtime, refused := false, false // it read a value that is only known at run time; a variable that it may not read
	world := template.Environment{
		Env: func(name string) (string, bool) {
			value, ok := env[name]
			runtime = runtime || !ok || !d.isConstantEnv(name)
			return value, ok
		},
		File: func(string) ([]byte, error) { runtime = true; return nil, errors.New("the file does not exist yet") },
		Find: func(q cluster.Lookup) (*cluster.LookupResult, bool) {
			runtime = runtime || q.Kind != cluster.LookupVariable && !isPrefixLookup(q)
			refused = refused || d.isDenied(q)
			return d.lookup(q), true
		},
		Now: time.Now(), Inspect: true,
	}
	text := template.Template{Text: it.EmbeddedTmpl, Left: it.LeftDelim, Right: it.RightDelim}
	result, err := template.Render(ctx, text, world)
	t := &renderResult{Result: result}
	dynamic := result.Computed && runtime
	if dynamic {
		t.runtimeDependent = d.runtimeDependentLookups(ctx, text, world, result)
	}
	if refused {
		world.Inspect, world.Find = false, func(q cluster.Lookup) (*cluster.LookupResult, bool) {
			if d.isDenied(q) {
				return &cluster.LookupResult{Refused: "refused"}, true
			}
			return d.lookup(q), true
		}
		again, _ := template.Render(ctx, text, world) // an error is the same as above
		t.blocking = slices.Concat(again.Missing, again.Ahead)
	}
	why := ""
	switch {
	case it.EmbeddedTmpl == "" && it.SourcePath != "":
		why = "its source is a file on the node"
	case ctx.Err() != nil:
		why = "rendering timed out"
	case dynamic:
		why = "it computes paths from values that are only known at run time"
	case result.Computed && (err != nil || len(result.Missing) > 0):
		why = "it computes paths, and cannot be rendered now"
	case slices.ContainsFunc(slices.Concat(result.Asked, result.Unreached), isPrefixLookup):
		why = "it reads all variables under a prefix, including future ones"
	}
	if why != "" {
		d.Unknown = append(d.Unknown, string(at)+": "+why)
	}
	return t
}

// runtimeDependentLookups returns the lookups of a render that change with other run-time values in
// the environment.
func (d *taskDryRun) runtimeDependentLookups(ctx context.Context, text template.Template, world template.Environment, first template.Result) []cluster.Lookup {
	env := world.Env
	world.Env = func(name string) (string, bool) {
		value, ok := env(name)
		if !ok || !d.isConstantEnv(name) {
			return value + "1", true
		}
		return value, ok
	}
	second, _ := template.Render(ctx, text, world) // after an error, what it did not reach counts as guessed
	stable := slices.Concat(second.Asked, second.Unreached)
	return slices.DeleteFunc(slices.Concat(first.Asked, first.Unreached), func(q cluster.Lookup) bool { return slices.Contains(stable, q) })
}

// isConstantEnv reports whether an environment variable has the same value in every allocation of
// the job.
func (d *taskDryRun) isConstantEnv(name string) bool {
	if value, own := d.task.Env[name]; own {
		return !strings.Contains(value, "${")
	}
	name = strings.TrimPrefix(strings.TrimPrefix(name, "NOMAD_"), "CLUSTER_")
	if strings.HasPrefix(name, "META_") || name == "JOB_ID" || name == "JOB_NAME" {
		return !d.alloc.Job.IsTemplate()
	}
	return slices.Contains([]string{"GROUP_NAME", "TASK_NAME", "NAMESPACE", "REGION"}, name)
}

func isPrefixLookup(q cluster.Lookup) bool {
	return q.Kind == cluster.LookupVariables || q.Kind == cluster.LookupPaths
}

func (d *taskDryRun) namespaceOf(q cluster.Lookup) string {
	return cmp.Or(q.Namespace, d.alloc.Namespace())
}

func (d *taskDryRun) isDenied(q cluster.Lookup) bool {
	return q.Kind == cluster.LookupVariable && !d.authorizer.Variable(acl.ReadVariable, d.namespaceOf(q), q.Name)
}

// lookup resolves a lookup with the variables that the task may read, so that the template
// continues to the reads that depend on them. All other lookups return an empty result.
func (d *taskDryRun) lookup(q cluster.Lookup) *cluster.LookupResult {
	found, keys := new(cluster.LookupResult), d.keys
	q.Namespace = d.namespaceOf(q)
	switch {
	case keys.Safe == nil, d.isDenied(q):
	case isPrefixLookup(q):
		found.Variables, _ = varlookup.UnderPrefix(d.sn, d.authorizer, keys, q) // the task will report an error
	case q.Kind == cluster.LookupVariable:
		if v, err := vars.Get(d.sn, keys.Open, q.Namespace, q.Name); err == nil && v != nil {
			found.Variables = []*cluster.Variable{v}
		}
	}
	return found
}

// recordLookup adds the variables of a lookup. reached is false if the template did not get to it.
func (d *taskDryRun) recordLookup(q cluster.Lookup, t *renderResult, reached bool) {
	use := api.VariableUse{Namespace: d.namespaceOf(q), Path: q.Name, Optional: !reached}
	guessed := slices.Contains(t.runtimeDependent, q)
	switch {
	case varlookup.PrefixDenied(d.sn, d.authorizer, cluster.Lookup{Kind: q.Kind, Namespace: use.Namespace, Name: q.Name}):
		use.Path, use.Refused = strings.TrimSuffix(q.Name, "/")+"/*", true // as policies name it
		d.addUse(use, guessed)
	case isPrefixLookup(q):
		for r, err := range vars.Records(d.sn, use.Namespace, q.Name) {
			if err == nil && d.authorizer.Variable(acl.ListVariable, use.Namespace, r.Path) && d.caller.Variable(acl.ListVariable, use.Namespace, r.Path) {
				use.Path = r.Path
				d.addUse(use, guessed)
			}
		}
	case q.Kind == cluster.LookupVariable && q.Name != "" && !strings.Contains(q.Name, "${"):
		use.Refused = d.isDenied(q)
		available, err := vars.Find(d.sn, use.Namespace, use.Path)
		absent := err == nil && available == nil
		if absent && guessed {
			return // no task is likely to read this path
		}
		if absent && reached {
			d.describeAbsent(&use, q, t)
		}
		d.addUse(use, guessed)
	}
}

// describeAbsent says whether the task waits for a variable that does not exist. A template may only
// test for it, but then still waits if it may not read it.
func (d *taskDryRun) describeAbsent(use *api.VariableUse, q cluster.Lookup, t *renderResult) {
	same := func(m template.Missing) bool { return m.Lookup == q }
	waited := slices.Concat(t.Missing, t.Ahead)
	at := slices.IndexFunc(waited, same)
	if at < 0 {
		use.Optional = !use.Refused || !slices.ContainsFunc(t.blocking, same)
		return
	}
	if use.Missing = !use.Refused || d.caller.Variable(acl.ListVariable, use.Namespace, use.Path); use.Missing {
		use.Items = waited[at].Items
	}
}

// addUse records a use once per task. A required use replaces an optional one.
func (d *taskDryRun) addUse(use api.VariableUse, guessed bool) {
	use.Group, use.Task = d.alloc.TaskGroup, d.task.Name
	key := [2]string{use.Namespace, use.Path}
	optional, noted := d.recorded[key]
	if noted && (use.Optional || !optional) {
		return
	}
	if noted {
		d.Uses = slices.DeleteFunc(d.Uses, func(old api.VariableUse) bool {
			return old.Group == use.Group && old.Task == use.Task && old.Namespace == use.Namespace && old.Path == use.Path
		})
	}
	d.recorded[key] = use.Optional
	d.Uses = append(d.Uses, use)
	if !guessed {
		d.Certain = append(d.Certain, use)
	}
}

// secretLookups returns the lookups for a task's secret blocks.
func secretLookups(t *cluster.Task, namespace string) (all []cluster.Lookup) {
	for _, s := range t.Secrets {
		q := cluster.Lookup{Kind: cluster.LookupVariable, Namespace: namespace, Name: s.Path}
		if named, _ := s.Config["namespace"].(string); named != "" {
			q.Namespace = named
		}
		if s.Provider == "vault" {
			q.Name, _ = template.SecretPath(s.Path)
		}
		all = append(all, q)
	}
	return all
}

// Warnings warns of variables that tasks would wait for, and of fields that render as empty.
func (r *VariableReport) Warnings() (all cluster.Problems) {
	for _, use := range r.Uses {
		at := cluster.Path("").Label("group", use.Group).Label("task", use.Task)
		if use.Refused && !use.Optional {
			all = append(all, cluster.Problem{Path: at, Code: cluster.ProblemVariable, Subject: use.Path,
				Text: fmt.Sprintf("the task will wait until it may read variable %q: bind a policy to the job with `cluster acl policy apply -job JOB NAME FILE`", use.Path)})
		}
		if use.Missing {
			all = append(all, cluster.Problem{Path: at, Code: cluster.ProblemVariable, Subject: use.Path,
				Text: fmt.Sprintf("the task will wait for variable %q: `%s`", use.Path, template.PutCommand(use.Namespace, use.Path, use.Items...))})
		}
	}
	return append(all, r.missingFields...)
}
