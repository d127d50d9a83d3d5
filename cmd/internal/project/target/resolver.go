// This file looks names up.

package target

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// Resolver looks up names for one command.
type Resolver struct {
	// Removed also finds a project that has no jobs and no settings, but still has volumes.
	Removed bool

	c         *cli.Context
	client    *api.Client
	namespace string
	jobs      []*cluster.Job // of the namespace, with only their IDs and meta
}

// NewResolver lists the jobs of the command's namespace.
func NewResolver(c *cli.Context, client *api.Client) (*Resolver, error) {
	return newResolver(c, client, c.Namespace(cluster.DefaultNamespace))
}

func newResolver(c *cli.Context, client *api.Client, namespace string) (*Resolver, error) {
	if namespace == cluster.AllNamespaces {
		return nil, ErrOneNamespace
	}
	r := &Resolver{c: c, client: client, namespace: namespace}
	stubs, _, err := client.Jobs(c.Ctx(), api.Query{Namespace: namespace, Params: map[string][]string{"meta": {"true"}}})
	for _, stub := range stubs {
		r.jobs = append(r.jobs, &cluster.Job{ID: stub.ID, ParentID: stub.ParentID, Namespace: stub.Namespace, Meta: stub.Meta})
	}
	return r, err
}

// ErrOneNamespace means that a command for one project has got all namespaces.
var ErrOneNamespace = cluster.Errorf(cluster.CodeInvalid, "select project: a project belongs to one namespace: specify it with -namespace")

// ResolveArgument resolves the command's first argument.
func ResolveArgument(c *cli.Context, client *api.Client) (*Target, error) {
	r, err := NewResolver(c, client)
	if err != nil {
		return nil, err
	}
	return r.ResolveArgument(0)
}

// ResolveAfterJobs is for the commands that have always taken a job's ID prefix. That takes precedence,
// unless -p is given.
func ResolveAfterJobs(c *cli.Context, client *api.Client, name string) (*Target, error) {
	if c.IsSet("project") {
		return ResolveArgument(c, client)
	}
	key, jobErr := resolve.Job(c, client, name)
	if jobErr == nil {
		return &Target{Namespace: key.Namespace, Name: key.ID, Services: []Service{{Name: key.ID, Job: &cluster.Job{ID: key.ID}}}}, nil
	}
	t, err := ResolveArgument(c, client)
	if err != nil && cluster.CodeOf(jobErr) != cluster.CodeNotFound { // such as an ambiguous prefix
		return nil, jobErr
	}
	return t, err
}

// InProject resolves a name in a project, where "" is the whole project.
func InProject(c *cli.Context, client *api.Client, namespace, project, name string) (*Target, error) {
	r, err := newResolver(c, client, namespace)
	if err != nil {
		return nil, err
	}
	return r.inProject(project, strings.TrimPrefix(name, project+"/"))
}

// All returns the projects and the other jobs of the command's namespace, which can be all.
func All(c *cli.Context, client *api.Client) (all []*Target, _ error) {
	namespaces := []string{c.Namespace(cluster.DefaultNamespace)}
	if namespaces[0] == cluster.AllNamespaces {
		listed, _, err := client.Namespaces(c.Ctx(), api.Query{})
		if err != nil {
			return nil, err
		}
		namespaces = nil
		for _, n := range listed {
			namespaces = append(namespaces, n.Name)
		}
	}
	for _, namespace := range namespaces {
		r, err := newResolver(c, client, namespace)
		if err != nil {
			return nil, err
		}
		for _, job := range r.jobs {
			var t *Target
			switch name := job.ProjectName(); {
			case job.ParentID != "", name != "" && slices.ContainsFunc(all, func(t *Target) bool { return t.Project == name && t.Namespace == namespace }):
				continue
			case name != "":
				t, err = r.inProject(name, "")
			default:
				t, err = r.job(job.ID)
			}
			if err == nil {
				all = append(all, t)
			} else if !IsUnknown(err) {
				return nil, err
			}
		}
	}
	lists.SortStable(all, func(a, b *Target) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return all, nil
}

// ResolveArgument resolves one of the command's arguments, which can be missing but not empty.
func (r *Resolver) ResolveArgument(index int) (*Target, error) {
	name := r.c.Args().Get(index)
	if name == "" && index < r.c.NArg() {
		return nil, errEmptyName
	}
	return r.Resolve(name)
}

var errEmptyName = cluster.Errorf(cluster.CodeInvalid, "find project: the name is empty: check for an unset shell variable")

// Resolve returns what a name selects, where "" is the project of -p or of the working directory. An
// unknown name has cluster.CodeNotFound, and a directory without a project also ErrNoProjectHere.
func (r *Resolver) Resolve(name string) (*Target, error) {
	project := r.c.String("project")
	switch {
	case project == "" && r.c.IsSet("project"):
		return nil, errEmptyName
	case project != "" && name == project+"/":
		return nil, errEmptyName
	case project != "":
		return r.inProject(project, strings.TrimPrefix(name, project+"/"))
	case name == "":
		return r.here("")
	}
	if project, rest, qualified := strings.Cut(name, "/"); qualified && rest == "" { // as after an unset variable
		return nil, errEmptyName
	} else if qualified && r.hasProject(project) {
		return r.inProject(project, rest)
	} else if qualified {
		return r.job(name)
	}
	local, localErr := r.here(name)
	global, err := r.job(name)
	if r.hasProject(name) || cluster.CodeOf(err) == cluster.CodeNotFound && r.engineName(name) != "" {
		global, err = r.inProject(name, "")
	}
	missing, isMissing := errors.AsType[*MissingError](localErr)
	switch {
	case isMissing && cluster.CodeOf(err) == cluster.CodeNotFound && missing.Project != name && r.hasProject(missing.Project):
		return nil, localErr // more likely a mistyped or removed service than a project
	case localErr != nil:
		return global, err
	case err == nil && global.Project != local.Project:
		return nil, errAmbiguous(name, local, global)
	}
	return local, nil // also if the service is named like its project, which needs no name here
}

func errAmbiguous(name string, local, global *Target) error {
	kind, other := "a job", "`cluster job`"
	if global.IsProject() {
		kind, other = "a project", "-p "+name
	} else if global.Project != "" {
		kind, other = "a service of another project", global.Name
	}
	return cluster.Errorf(cluster.CodeInvalid, "%q is a service of this directory's project, and also %s: use %s for the first, or %s for the second", name, kind, local.Name, other)
}

// job resolves a job's ID.
func (r *Resolver) job(id string) (*Target, error) {
	i := slices.IndexFunc(r.jobs, func(job *cluster.Job) bool { return job.ID == id })
	if owner := slices.IndexFunc(r.jobs, func(job *cluster.Job) bool { return isAllocationName(job, id) }); i < 0 && owner >= 0 {
		t, err := r.job(r.jobs[owner].ID)
		if err == nil {
			index, task, _ := strings.Cut(id[strings.LastIndexByte(id, '['):], "/")
			t.Name, t.Container, t.Services[0].Task = id, id[:strings.LastIndexByte(id, '[')]+index, task
		}
		return t, err
	}
	if i < 0 {
		project, service, _ := strings.Cut(id, "/")
		return nil, r.errUnknownProject(project, service)
	}
	if listed := r.jobs[i]; isService(listed) {
		return r.inProject(listed.ProjectName(), listed.ServiceName())
	}
	job, _, err := r.client.Job(r.c.Ctx(), id, r.query())
	if err != nil {
		return nil, err
	}
	return &Target{Namespace: r.namespace, Name: id, Services: []Service{{Name: id, Job: job}}}, nil
}

func (r *Resolver) query() api.Query { return api.Query{Namespace: r.namespace} }

// isService reports whether a job is a member of a project, rather than a launch or a one-off job.
func isService(job *cluster.Job) bool {
	return job.ProjectName() != "" && job.ParentID == "" && job.Meta[cluster.MetaComposeOneOff] == ""
}

func (r *Resolver) hasProject(name string) bool {
	return name != "" && slices.ContainsFunc(r.jobs, func(job *cluster.Job) bool { return job.ProjectName() == name })
}

// engineName returns the engine's name for a project, or "" if it does not exist. It need not have jobs.
func (r *Resolver) engineName(name string) string {
	if i := slices.IndexFunc(r.jobs, func(job *cluster.Job) bool { return job.ProjectName() == name }); i >= 0 && name != "" {
		return r.jobs[i].Meta[project.MetaProject]
	}
	if !projectfiles.IsName(name) {
		return ""
	}
	if p, _, err := r.client.Project(r.c.Ctx(), name, r.query()); err == nil && p.Settings != nil {
		return name
	}
	for _, engine := range []string{name, kube.EngineName(name)} {
		if !r.Removed {
			break
		}
		if _, _, err := r.client.Variable(r.c.Ctx(), project.RecordPath(engine), r.query()); err == nil {
			return engine
		}
	}
	return ""
}

// inProject resolves a service or a container of a project, or with "" the project.
func (r *Resolver) inProject(project, name string) (*Target, error) {
	t := &Target{Namespace: r.namespace, Project: project, EngineName: r.engineName(project), Name: strings.TrimSuffix(project+"/"+name, "/")}
	if t.EngineName == "" {
		return nil, r.errUnknownProject(project, name)
	}
	exact := slices.ContainsFunc(r.jobs, func(job *cluster.Job) bool { return job.ParentID == "" && job.DisplayName() == t.Name })
	for _, listed := range r.jobs {
		wanted := isService(listed) && !exact || listed.ParentID == "" && listed.DisplayName() == t.Name
		if listed.ProjectName() != project || !wanted {
			continue
		}
		switch job, _, err := r.client.Job(r.c.Ctx(), listed.ID, r.query()); {
		case err == nil:
			t.Services = append(t.Services, servicesOf(job)...)
		case cluster.CodeOf(err) != cluster.CodeNotFound:
			return nil, err
		}
	}
	lists.Sort(t.Services, func(a, b Service) int { return strings.Compare(a.Name, b.Name) })
	if name == "" {
		return t, nil
	}
	service, container, found := match(t.Services, t.Name)
	if !found {
		return nil, t.errUnknownService(r.c, name)
	}
	t.Services, t.Container, t.EngineName = []Service{service}, container, service.Job.Meta[cluster.MetaComposeProject]
	return t, nil
}

func (t *Target) errUnknownService(c *cli.Context, name string) error {
	var names []string
	for _, s := range t.Services {
		names = append(names, strings.TrimPrefix(s.Name, t.Project+"/"))
	}
	hint := "see `" + t.Command(c, "ps", t.Project) + "`"
	if closest := cli.ClosestMatch(name, names); closest != "" {
		hint = fmt.Sprintf("did you mean %s/%s?", t.Project, closest)
	}
	return &MissingError{t.Namespace, t.Project, name,
		cluster.Errorf(cluster.CodeNotFound, "project %q has no service or container %q: %s", t.Project, cli.TruncateInput(name), hint)}
}

func (r *Resolver) errUnknownProject(name, service string) error {
	hint := "`cluster ps -all` lists the projects and jobs"
	if closest := cli.ClosestMatch(name, slices.DeleteFunc(r.names(), func(n string) bool { return strings.Contains(n, "/") })); closest != "" {
		hint = fmt.Sprintf("did you mean %q?", closest)
	} else if i := slices.IndexFunc(r.jobs, func(job *cluster.Job) bool { return isService(job) && job.ServiceName() == name }); i >= 0 {
		hint = fmt.Sprintf("did you mean %s?", r.jobs[i].DisplayName())
	}
	return &MissingError{r.namespace, name, service,
		cluster.Errorf(cluster.CodeNotFound, "namespace %q has no project or job %q: %s", r.namespace, cli.TruncateInput(name), hint)}
}

// names returns the projects, their services and the other jobs, sorted.
func (r *Resolver) names() (names []string) {
	for _, job := range r.jobs {
		if isService(job) {
			names = append(names, job.ProjectName(), job.DisplayName())
		} else if job.ParentID == "" && job.ProjectName() == "" {
			names = append(names, job.ID)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
