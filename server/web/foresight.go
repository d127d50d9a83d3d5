package web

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
)

// What tasks will read of the cluster is found by making their templates before there is a task, with what is there now. What depends on the
// node, or on files that artifacts bring, is not foreseen.

// foreseeing is for how long a job's templates are made to see what they read.
const foreseeing = time.Second

// brokenTemplates are templates that no node could make a file of, as far as their text stands in the job.
func brokenTemplates(job *cluster.Job) (all cluster.Problems) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			for n, it := range g.Tasks[k].Templates {
				err := template.Check(template.Template{Text: it.EmbeddedTmpl, Left: it.LeftDelim, Right: it.RightDelim, Strict: it.ErrMissingKey})
				if err != nil {
					at := cluster.Path("").Label("group", g.Name).Label("task", g.Tasks[k].Name).Index("template", n)
					all = append(all, cluster.Problem{Path: at, Text: err.Error()})
				}
			}
		}
	}
	return all
}

// forecast is what the tasks of a job will read.
type forecast struct {
	uses    []api.VariableUse // each variable once per task, by path
	certain []api.VariableUse // those whose path does not depend on the allocation or its node
	gaps    cluster.Problems  // fields that templates print and that do not exist
	unknown []string          // why uses may be incomplete
}

// foresee returns the variables that the job's tasks read, and warnings about what they will lack.
func (h *apiHandler) foresee(r *request, sn *state.Snapshot, job *cluster.Job) (uses []api.VariableUse, lacks cluster.Problems) {
	f := h.forecast(r.Context(), r.rights, sn, job)
	return f.uses, slices.Concat(unready(f.uses), f.gaps)
}

// forecast renders the job's templates against the current variables. If a task may not read a
// variable, only a caller who may list it learns that it is missing.
func (h *apiHandler) forecast(ctx context.Context, caller *acl.Rights, sn *state.Snapshot, job *cluster.Job) *forecast {
	ctx, cancel := context.WithTimeout(ctx, foreseeing)
	defer cancel()
	all := new(forecast)
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		alloc := &cluster.Allocation{Job: job, TaskGroup: g.Name}
		for k := range g.Tasks {
			t := &g.Tasks[k]
			if !t.Informed() {
				continue
			}
			rights, err := acl.TaskRights(sn, alloc, t.Name)
			if err != nil {
				all.unknown = append(all.unknown, fmt.Sprintf("task %q: %v", t.Name, err))
				continue
			}
			of := foresight{forecast: all, h: h, sn: sn, rights: rights, caller: caller, alloc: alloc, task: t, noted: map[[2]string]bool{}}
			of.run(ctx)
		}
	}
	slices.SortStableFunc(all.uses, func(a, b api.VariableUse) int { return strings.Compare(a.Path, b.Path) })
	return all
}

// foresight adds what one task reads to a forecast.
type foresight struct {
	*forecast
	h      *apiHandler
	sn     *state.Snapshot
	rights *acl.Rights // the task's
	caller *acl.Rights
	alloc  *cluster.Allocation // a stand-in without a node
	task   *cluster.Task
	noted  map[[2]string]bool // by namespace and path: whether the use is optional
}

// trial is one template, rendered before there is an allocation.
type trial struct {
	template.Result
	blocking []template.Missing // what it waits for when refusals count too
	guessed  []cluster.Lookup   // those whose path was computed from a value that is only known at run time
}

func (f *foresight) run(ctx context.Context) {
	for _, q := range secretsOf(f.task, f.alloc.Namespace()) {
		f.note(q, &trial{Result: template.Result{Missing: []template.Missing{{Lookup: q}}}}, true)
	}
	env := f.alloc.TaskScope(nil, f.task.Name, cluster.TaskDirs{Alloc: "/alloc", Local: "/local", Secrets: "/secrets"}).Env()
	trials := make([]*trial, len(f.task.Templates))
	for n, it := range f.task.Templates {
		at := cluster.Path("").Label("group", f.alloc.TaskGroup).Label("task", f.task.Name).Index("template", n)
		trials[n] = f.render(ctx, at, &it, env)
		for _, q := range trials[n].Asked {
			f.note(q, trials[n], true)
		}
		for _, gap := range trials[n].Gaps {
			f.gaps = append(f.gaps, cluster.Problem{Path: at, Text: gap + ": it renders as empty"})
		}
	}
	for _, t := range trials { // last, because another template may need the same variable
		for _, q := range t.Unreached {
			f.note(q, t, false)
		}
	}
}

func (f *foresight) render(ctx context.Context, at cluster.Path, it *cluster.Template, env map[string]string) *trial {
	runtime, refused := false, false // it read a value that is only known at run time; a variable that it may not read
	world := template.World{
		Env: func(name string) (string, bool) {
			value, ok := env[name]
			runtime = runtime || !ok || !f.constant(name)
			return value, ok
		},
		File: func(string) ([]byte, error) { runtime = true; return nil, errors.New("the file does not exist yet") },
		Find: func(q cluster.Lookup) (*cluster.Found, bool) {
			runtime = runtime || q.Kind != cluster.LookupVariable && !byPrefix(q)
			refused = refused || f.refuses(q)
			return f.known(q), true
		},
		Now: time.Now(), Inspect: true,
	}
	text := template.Template{Text: it.EmbeddedTmpl, Left: it.LeftDelim, Right: it.RightDelim}
	result, err := template.Render(ctx, text, world)
	t := &trial{Result: result}
	dynamic := result.Computed && runtime
	if dynamic {
		t.guessed = f.guesses(ctx, text, world, result)
	}
	if refused {
		world.Inspect, world.Find = false, func(q cluster.Lookup) (*cluster.Found, bool) {
			if f.refuses(q) {
				return &cluster.Found{Refused: "refused"}, true
			}
			return f.known(q), true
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
	case slices.ContainsFunc(slices.Concat(result.Asked, result.Unreached), byPrefix):
		why = "it reads all variables under a prefix, including future ones"
	}
	if why != "" {
		f.unknown = append(f.unknown, string(at)+": "+why)
	}
	return t
}

// guesses returns the lookups of a render that change with other run-time values in the environment.
func (f *foresight) guesses(ctx context.Context, text template.Template, world template.World, first template.Result) []cluster.Lookup {
	env := world.Env
	world.Env = func(name string) (string, bool) {
		value, ok := env(name)
		if !ok || !f.constant(name) {
			return value + "1", true
		}
		return value, ok
	}
	second, _ := template.Render(ctx, text, world) // after an error, what it did not reach counts as guessed
	stable := slices.Concat(second.Asked, second.Unreached)
	return slices.DeleteFunc(slices.Concat(first.Asked, first.Unreached), func(q cluster.Lookup) bool { return slices.Contains(stable, q) })
}

// constant reports whether an environment variable has the same value in every allocation of the job.
func (f *foresight) constant(name string) bool {
	if value, own := f.task.Env[name]; own {
		return !strings.Contains(value, "${")
	}
	name = strings.TrimPrefix(strings.TrimPrefix(name, "NOMAD_"), "CLUSTER_")
	if strings.HasPrefix(name, "META_") || name == "JOB_ID" || name == "JOB_NAME" {
		return !f.alloc.Job.IsTemplate()
	}
	return slices.Contains([]string{"GROUP_NAME", "TASK_NAME", "NAMESPACE", "REGION"}, name)
}

func byPrefix(q cluster.Lookup) bool {
	return q.Kind == cluster.LookupVariables || q.Kind == cluster.LookupPaths
}

func (f *foresight) namespaceOf(q cluster.Lookup) string {
	return cmp.Or(q.Namespace, f.alloc.Namespace())
}

func (f *foresight) refuses(q cluster.Lookup) bool {
	return q.Kind == cluster.LookupVariable && !f.rights.Variable(acl.ReadVariable, f.namespaceOf(q), q.Name)
}

// known answers a lookup with the variables that the task may read, so that the template goes on to
// what depends on them. All other answers are empty.
func (f *foresight) known(q cluster.Lookup) *cluster.Found {
	found, keys := new(cluster.Found), &f.h.variables.keys
	q.Namespace = f.namespaceOf(q)
	switch {
	case keys.Safe == nil, f.refuses(q):
	case byPrefix(q):
		found.Variables, _ = variablesUnder(f.sn, f.rights, keys, q) // the task will report an error
	case q.Kind == cluster.LookupVariable:
		if v, err := vars.Get(f.sn, keys.Open, q.Namespace, q.Name); err == nil && v != nil {
			found.Variables = []*cluster.Variable{v}
		}
	}
	return found
}

// note adds the variables of a lookup. reached is false if the template did not get to it.
func (f *foresight) note(q cluster.Lookup, t *trial, reached bool) {
	use := api.VariableUse{Namespace: f.namespaceOf(q), Path: q.Name, Optional: !reached}
	guessed := slices.Contains(t.guessed, q)
	switch {
	case barred(f.sn, f.rights, cluster.Lookup{Kind: q.Kind, Namespace: use.Namespace, Name: q.Name}):
		use.Path, use.Refused = strings.TrimSuffix(q.Name, "/")+"/*", true // as policies name it
		f.add(use, guessed)
	case byPrefix(q):
		for r, err := range vars.Records(f.sn, use.Namespace, q.Name) {
			if err == nil && f.rights.Variable(acl.ListVariable, use.Namespace, r.Path) && f.caller.Variable(acl.ListVariable, use.Namespace, r.Path) {
				use.Path = r.Path
				f.add(use, guessed)
			}
		}
	case q.Kind == cluster.LookupVariable && q.Name != "" && !strings.Contains(q.Name, "${"):
		use.Refused = f.refuses(q)
		there, err := vars.Find(f.sn, use.Namespace, use.Path)
		absent := err == nil && there == nil
		if absent && guessed {
			return // no task is likely to read this path
		}
		if absent && reached {
			f.describeAbsent(&use, q, t)
		}
		f.add(use, guessed)
	}
}

// describeAbsent says whether the task waits for a variable that does not exist. A template may only
// test for it, but then still waits if it may not read it.
func (f *foresight) describeAbsent(use *api.VariableUse, q cluster.Lookup, t *trial) {
	same := func(m template.Missing) bool { return m.Lookup == q }
	waited := slices.Concat(t.Missing, t.Ahead)
	at := slices.IndexFunc(waited, same)
	if at < 0 {
		use.Optional = !use.Refused || !slices.ContainsFunc(t.blocking, same)
		return
	}
	if use.Missing = !use.Refused || f.caller.Variable(acl.ListVariable, use.Namespace, use.Path); use.Missing {
		use.Items = waited[at].Items
	}
}

// add records a use once per task. A required use replaces an optional one.
func (f *foresight) add(use api.VariableUse, guessed bool) {
	use.Group, use.Task = f.alloc.TaskGroup, f.task.Name
	key := [2]string{use.Namespace, use.Path}
	optional, noted := f.noted[key]
	if noted && (use.Optional || !optional) {
		return
	}
	if noted {
		f.uses = slices.DeleteFunc(f.uses, func(old api.VariableUse) bool {
			return old.Group == use.Group && old.Task == use.Task && old.Namespace == use.Namespace && old.Path == use.Path
		})
	}
	f.noted[key] = use.Optional
	f.uses = append(f.uses, use)
	if !guessed {
		f.certain = append(f.certain, use)
	}
}

// secretsOf are the variables that a task's secret blocks name.
func secretsOf(t *cluster.Task, namespace string) (all []cluster.Lookup) {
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

// unready warns of variables that tasks would wait for.
func unready(uses []api.VariableUse) (all cluster.Problems) {
	for _, use := range uses {
		at := cluster.Path("").Label("group", use.Group).Label("task", use.Task)
		if use.Refused && !use.Optional {
			all = append(all, cluster.Problem{Path: at, Text: fmt.Sprintf("the task will wait until it may read variable %q: bind a policy to the job with `cluster acl policy apply -job JOB NAME FILE`", use.Path)})
		}
		if use.Missing {
			all = append(all, cluster.Problem{Path: at, Text: fmt.Sprintf("the task will wait for variable %q: `%s`", use.Path, template.HowToPut(use.Namespace, use.Path, use.Items...))})
		}
	}
	return all
}
