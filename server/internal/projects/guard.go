// This file limits what a run may do, beyond the permissions of its owner.

package projects

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// OwnerAuthorizer returns the current permissions of a project's owner, or an error if they cannot deploy it.
// now is the cluster time, by which tokens expire.
func OwnerAuthorizer(sn *state.Snapshot, key Key, owner api.ProjectOwner, now time.Time) (*acl.Authorizer, error) {
	lost := func(reason string) (*acl.Authorizer, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "its owner, %s, %s: become the owner with `%s`", owner.Name, reason, key.Command("update"))
	}
	switch {
	case owner.Token == "" && owner.OnClient && acl.IsEnforced(sn):
		return lost("has no token, and authentication is now required")
	case owner.Token == "":
		return acl.Everything(), nil
	}
	token, err := acl.Token(sn, owner.Token)
	if err != nil {
		return nil, err
	}
	if token == nil || acl.IsExpired(&token.ACLToken, now) {
		return lost("has expired or was deleted")
	}
	authorizer, err := acl.TokenAuthorizer(sn, &token.ACLToken)
	if err == nil && !authorizer.May(api.SubmitJob, acl.Resource{Namespace: key.Namespace}) {
		return lost("may no longer submit jobs")
	}
	return authorizer, err
}

// Scope is the project that a run's token is limited to.
type Scope struct {
	Key
	RunID    string
	ReadOnly bool
	Allow    []api.ProjectOptIn

	collected *[]need // if not nil, it receives the missing opt-ins, which are then no error
}

// Scope returns the scope of one of the project's runs.
func (p *Project) Scope(run *Run) *Scope {
	return &Scope{Key: p.Key, RunID: run.ID, ReadOnly: !run.deploys(), Allow: run.Allow}
}

// Guard checks the requests of a run against one snapshot. Its methods return errors with CodeForbidden.
//
// A job belongs to the project in its metadata. Volumes, images and the secrets of removed jobs belong to
// the project whose record lists them; Record keeps a run from listing those of others.
type Guard struct {
	*Scope
	Snapshot *state.Snapshot
	Open     vars.Open

	records map[string]project.Record // by the path of their variable; nil until they are read
}

// Deny returns the error for something that no opt-in allows.
func (s *Scope) Deny(format string, args ...any) error {
	return cluster.Errorf(cluster.CodeForbidden, "Permission denied: project %q %s", s.Name, fmt.Sprintf(format, args...))
}

// Require returns an error unless the project has the opt-in.
func (s *Scope) Require(optIn api.ProjectOptIn, format string, args ...any) error {
	return s.require(need{optIn, fmt.Sprintf(format, args...)})
}

func (s *Scope) require(needs ...need) error {
	if s.collected != nil {
		*s.collected = append(*s.collected, needs...)
		return nil
	}
	var missing, reasons []string
	for _, n := range needs {
		if !slices.Contains(s.Allow, n.optIn) && !slices.Contains(missing, string(n.optIn)) {
			missing, reasons = append(missing, string(n.optIn)), append(reasons, n.what)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return cluster.ErrorOptInRequired.Errorf(cluster.CodeForbidden, "Permission denied: %s, which needs an operator's opt-in: allow it in the web UI, or with `%s -allow %s`",
		strings.Join(reasons, ", and "), s.Command("update"), strings.Join(missing, ","))
}

const recordItem = project.RecordItem

// recordOf returns the path of the record that a variable such as compose/NAME/files belongs to.
func recordOf(path string) string {
	parts := strings.SplitN(path, "/", 3)
	return strings.Join(parts[:min(2, len(parts))], "/")
}

func (g *Guard) isOwnRecord(path string) bool {
	return path == project.RecordPath(g.Name) || path == project.RecordPath(kube.EngineName(g.Name))
}

// listed reports whether the project's own records, and those of others, have an entry in a list.
func (g *Guard) listed(list func(project.Record) []string, matches func(string) bool) (own, foreign bool, _ error) {
	if g.records == nil {
		records := map[string]project.Record{}
		for r, err := range vars.Records(g.Snapshot, g.Namespace, project.RecordPath("")) {
			if err == nil && recordOf(r.Path) != r.Path {
				continue
			}
			var items map[string]string
			if err == nil {
				items, err = g.Open(g.Snapshot, r)
			}
			if err != nil {
				return false, false, err
			}
			records[r.Path], _ = project.DecodeRecord(items[recordItem]) // a user's own variable has no entries
		}
		g.records = records
	}
	for path, record := range g.records {
		if slices.ContainsFunc(list(record), matches) {
			own, foreign = own || g.isOwnRecord(path), foreign || !g.isOwnRecord(path)
		}
	}
	return own, foreign, nil
}

func equals(want string) func(string) bool { return func(got string) bool { return got == want } }

func volumesOf(r project.Record) []string { return slices.Concat(r.Volumes, directoriesOf(r)) }
func directoriesOf(r project.Record) []string {
	return slices.Collect(maps.Keys(r.Directories))
}

// JobID checks that the run may change the job with this ID, which need not exist.
func (g *Guard) JobID(id string) error {
	if job := g.Snapshot.Job(g.Namespace, id); job != nil && syncjob.ProjectOf(job) != g.Name {
		return g.Deny("does not own job %q", id)
	}
	return nil
}

// Job checks a job that the run submits. With planned, its volumes need not have been created yet.
func (g *Guard) Job(job *cluster.Job, planned bool) error {
	if job.Namespace != g.Namespace || syncjob.ProjectOf(job) != g.Name || job.ParentID != "" {
		return g.Deny("may only submit its own jobs, in namespace %q", g.Namespace)
	}
	if err := g.JobID(job.ID); err != nil {
		return err
	}
	needs := jobNeeds(job)
	if g.Snapshot.Job(g.Namespace, job.ID) == nil { // it could be the ID of a job that was garbage collected
		for policy, err := range acl.Policies(g.Snapshot) {
			if err != nil {
				return err
			}
			if to := policy.JobACL; to != nil && to.JobID == job.ID && cmp.Or(to.Namespace, cluster.DefaultNamespace) == g.Namespace {
				needs = append(needs, need{api.OptInOtherProjects, fmt.Sprintf("the new job %q would get the policy %q", job.ID, policy.Name)})
			}
		}
	}
	if err := g.require(needs...); err != nil {
		return err
	}
	for _, name := range volumeSources(job) {
		if err := g.Volume(name, planned); err != nil {
			return err
		}
	}
	images, paths := imagesOf(job), []string{}
	for i := range job.TaskGroups {
		for _, t := range job.TaskGroups[i].Tasks {
			group := acl.OwnPath(job) + cluster.VariablePath("/"+job.TaskGroups[i].Name)
			paths = append(paths, group, group+cluster.VariablePath("/"+t.Name)) // it reads them without a policy
			for _, a := range t.Artifacts {
				if name, ok := a.ImageName(); ok || strings.HasPrefix(strings.TrimSpace(a.GetterSource), "$") {
					images = append(images, name)
				}
			}
		}
	}
	for _, name := range images {
		if err := g.Image(name, false); err != nil {
			return err
		}
	}
	return g.jobVariables(append(paths, acl.OwnPath(job)))
}

// MissingOptIns returns a problem for each opt-in that a planned job lacks, and the scope that has them. That
// scope must only be used for the plan, which then also shows what else keeps the job from running.
func (g *Guard) MissingOptIns(job *cluster.Job) (problems cluster.Problems, _ *Scope) {
	var needs []need
	trial, widened := *g.Scope, *g.Scope
	trial.collected = &needs
	_ = (&Guard{Scope: &trial, Snapshot: g.Snapshot, Open: g.Open}).Job(job, true) // it recurs when the plan is admitted
	for _, n := range needs {
		if !slices.Contains(widened.Allow, n.optIn) {
			widened.Allow = append(slices.Clone(widened.Allow), n.optIn)
			problems = append(problems, cluster.Problem{Code: api.ProblemOptIn, Subject: string(n.optIn),
				Text: fmt.Sprintf("%s, which needs the opt-in %s", n.what, n.optIn)})
		}
	}
	return problems, &widened
}

// Volume checks that the run may use a volume. With unclaimed, one that does not exist is allowed.
func (g *Guard) Volume(name string, unclaimed bool) error {
	for n := range g.Snapshot.Nodes() {
		if _, configured := n.HostVolume(name); configured {
			return g.Require(api.OptInHostPaths, "volume %q is a directory in the configuration of node %s", name, n.Name)
		}
	}
	own, foreign, err := g.listed(volumesOf, equals(name))
	if err != nil {
		return err
	}
	if isDirectory, _, _ := g.listed(directoriesOf, equals(name)); isDirectory {
		return g.Require(api.OptInHostPaths, "volume %q is a directory of a host", name)
	}
	if own && !foreign || unclaimed && !foreign && !g.hasVolume(name) {
		return nil
	}
	return g.Require(api.OptInOtherProjects, "volume %q was not created by project %q", name, g.Name)
}

func (g *Guard) hasVolume(name string) bool {
	return slices.ContainsFunc(slices.Collect(g.Snapshot.Volumes(g.Namespace)), func(v *cluster.Volume) bool { return v.Name == name })
}

// Image checks that the run may use a pushed image, or with write also replace or delete it.
func (g *Guard) Image(name string, write bool) error {
	fixed, _, interpolated := strings.Cut(name, "$")
	qualified := cluster.QualifyImageName(name)
	own, foreign, err := g.listed(func(r project.Record) []string { return r.Pushed }, func(pushed string) bool {
		other := cluster.QualifyImageName(pushed)
		return other == qualified || interpolated && (strings.HasPrefix(pushed, fixed) || strings.HasPrefix(other, fixed))
	})
	if err != nil {
		return err
	}
	if write && !own {
		image := cluster.PushedImage{Namespace: g.Namespace, Name: qualified}
		for job := range g.Snapshot.Jobs(g.Namespace, "") {
			foreign = foreign || syncjob.ProjectOf(job) != g.Name && image.UsedBy(job)
		}
	}
	if foreign && (write || !own) {
		return g.Require(api.OptInOtherProjects, "image %.200q belongs to another project or job", name)
	}
	return nil
}

const jobVariablePrefix, kubeVariablePrefix, kubePartsPrefix = "nomad/jobs/", "kube/", "kube/parts/"

// Variable checks that the run may read a variable, or with write also change it.
func (g *Guard) Variable(path string, write bool) error {
	switch {
	case g.isOwnRecord(recordOf(path)), !write && path == api.ProjectVariablePath(g.Name):
		return nil
	case strings.HasPrefix(path, jobVariablePrefix):
		return g.jobVariables([]string{path})
	case strings.HasPrefix(path, kubeVariablePrefix):
		return g.kubeVariable(path, write)
	case write:
		return g.Deny("may not change variable %.128q", path)
	}
	return g.Require(api.OptInOtherProjects, "variable %.128q does not belong to project %q", path, g.Name)
}

// jobVariables checks that no path belongs to another project's job, which may have been garbage collected.
func (g *Guard) jobVariables(paths []string) error {
	owns := func(id string) bool {
		root := project.VariablePath(id)
		return slices.ContainsFunc(paths, func(path string) bool { return path == root || strings.HasPrefix(path, root+"/") })
	}
	_, foreign, err := g.listed(func(r project.Record) []string { return r.WithSecrets }, owns)
	for job := range g.Snapshot.Jobs(g.Namespace, "") {
		foreign = foreign || syncjob.ProjectOf(job) != g.Name && job.ParentID == "" && owns(job.ID)
	}
	if err == nil && foreign {
		return g.Require(api.OptInOtherProjects, "variable %.128q has the secrets of another job", paths[len(paths)-1])
	}
	return err
}

// kubeVariable allows the project's own Kubernetes objects, and reading those that `kube create` has
// made. Manifests can refer to any object of their namespace, so another project's need the opt-in.
func (g *Guard) kubeVariable(path string, write bool) error {
	prefix := path
	if strings.HasPrefix(path, kubePartsPrefix) { // its path does not tell the object
		prefix, write = kubeVariablePrefix, false
	}
	for v, err := range vars.List(g.Snapshot, g.Open, g.Namespace, prefix) {
		if err != nil {
			return err
		}
		var stored kube.State
		if prefix == path && v.Path != path || json.Unmarshal([]byte(v.Items["state"]), &stored) != nil {
			continue
		}
		if stored.Project != g.Name && (write || stored.Project != "") {
			return g.Require(api.OptInOtherProjects, "namespace %q has the object %s, which is not of project %q (a namespace for each project avoids this)",
				g.Namespace, strings.TrimPrefix(v.Path, kubeVariablePrefix), g.Name)
		}
	}
	return nil
}

// Record checks the new items of a variable. A project's record must not claim what is another's.
func (g *Guard) Record(path string, items map[string]string) error {
	if !g.isOwnRecord(path) || items[recordItem] == "" {
		return nil
	}
	next, err := project.DecodeRecord(items[recordItem])
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read the record of project %q: %w", g.Name, err)
	}
	for _, claims := range []struct {
		list  func(project.Record) []string
		check func(string) error
	}{
		{volumesOf, func(name string) error { return g.Volume(name, true) }},
		{func(r project.Record) []string { return r.Pushed }, func(name string) error { return g.Image(name, true) }},
		{func(r project.Record) []string { return r.WithSecrets }, func(id string) error { return g.Variable(project.VariablePath(id), true) }},
	} {
		for _, name := range claims.list(next) {
			own, _, err := g.listed(claims.list, equals(name))
			if err == nil && !own {
				err = claims.check(name)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
