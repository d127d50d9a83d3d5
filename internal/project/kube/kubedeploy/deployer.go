// Package kubedeploy applies Kubernetes objects to a cluster, and deletes them.
//
// It stores the objects of each namespace, so that manifests can refer to what was applied earlier.
// Applying merges them with those, translates the namespace, and has the deployment engine update the jobs
// that the changes affect, project by project. Like the engine, it neither prints nor asks.
//
// There is no journal. An object is stored before its jobs are updated, with a note of what is left to
// do (kube.State), and is deleted after them. Applying the same manifests completes an interrupted run.
//
// # The path of kube apply
//
//  1. internal/project/kube/manifest reads the files into nodes with line numbers, and kube.Load
//     sorts the objects by namespace.
//  2. internal/project/kube/kubedeploy reads the namespace's stored objects from the variables
//     kube/KIND/NAME, and kube.Merge adds the new ones. That decides projects, job IDs, kept Secret
//     values and due hooks.
//  3. kube.Source translates the whole namespace, before and after the change, and notes which jobs
//     each object affects. It tracks the fields that it reads, and reports all others.
//  4. The applied workloads and the affected ones form batches: one for each hook, and one for each
//     project. The deployment engine plans them all, under the project name kube.NAME.
//  5. Deployer.Apply locks the variable kube/lock of each namespace, and refuses the plan if an
//     object has changed.
//  6. The objects are stored with what is left to do (kube.State), the engine applies the batches,
//     and pruned objects are deleted last. The workloads and ConfigMaps that they replace are kept as
//     revisions, for Deployer.PlanRollback.
package kubedeploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Deployer acts on a cluster. It is not safe for concurrent use.
type Deployer struct {
	Client      *api.Client   // may be nil if only Convert is used
	Holder      string        // see deploy.Config
	LockTimeout time.Duration // likewise
	CheckTasks  func(*cluster.Job) (invalid, warnings cluster.Problems)
	// OnEvent gets the events of the engine, in which a service is a job ID. It must be set.
	OnEvent func(namespace string, event deploy.Event)

	skipsForeign bool // see Store
}

func (d *Deployer) engineConfig(n *Namespace) deploy.Config {
	return deploy.Config{Namespace: n.Name, Client: cmp.Or[deploy.Client](n.fenced, d.Client), Holder: d.Holder, LockTimeout: d.LockTimeout,
		Terms:   deploy.Terms{NameRemedy: "rename the workload", Node: "--node NAME"},
		OnEvent: func(e deploy.Event) { d.OnEvent(n.Name, e) }}
}

func (d *Deployer) engine(n *Namespace, name string) *deploy.Engine {
	c := d.engineConfig(n)
	c.Name = kube.EngineName(name)
	return deploy.New(c)
}

func (d *Deployer) warn(namespace, format string, args ...any) {
	d.OnEvent(namespace, deploy.Warning{Problem: project.Problem{Text: fmt.Sprintf(format, args...)}})
}

// InvalidError lists the problems that prevent a deployment.
type InvalidError struct{ Problems []project.Problem }

func (e *InvalidError) Error() string {
	const maxListed = 50
	text := "the manifests have problems, so nothing was started or changed:"
	for i, p := range e.Problems {
		if i == maxListed {
			return fmt.Sprintf("%s\n  … and %d more", text, len(e.Problems)-i)
		}
		text += "\n  " + p.String()
	}
	return text
}

// report emits the warnings among the problems, and returns the others.
func (d *Deployer) report(namespace string, problems []kube.Problem, offline, accepted bool) (fatal []project.Problem) {
	for _, p := range problems {
		if found := p.ForEngine(offline, accepted); found.Fatal {
			fatal = append(fatal, found)
		} else {
			d.OnEvent(namespace, deploy.Warning{Problem: found})
		}
	}
	return fatal
}

func invalid(problems []project.Problem) error {
	if len(problems) == 0 {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%w", &InvalidError{problems})
}

// Namespace is one namespace in a Plan.
type Namespace struct {
	Name    string
	Missing bool // it does not exist, so there are no engine plans for it
	Changes []kube.Change
	Batches []*Batch // in order
	// Removals are for the projects that lose jobs or volumes.
	Removals []*Removal

	store  *Store
	fenced deploy.Client // nil unless its lock is held
	source kube.Source
	jobs   map[string]api.JobListStub
	users  map[kube.Ref][]string // kube.Result.Users before the changes
	counts map[string]int        // of the jobs that are being scaled, by ID

	protects map[kube.Ref]bool // kube.Result.Protects after the changes
	failed   map[string]bool   // by ID, the batch jobs that have ended without success
}

// Workload returns the object of a job, also if it is being removed, or nil.
func (n *Namespace) Workload(jobID string) *kube.Object {
	for _, o := range n.source.Objects {
		if o.JobID == jobID {
			return o
		}
	}
	for _, c := range n.Changes {
		if c.Object().JobID == jobID {
			return c.Object()
		}
	}
	return nil
}

// Objects returns the content of the namespace once the plan is applied, sorted. It must not be modified.
func (n *Namespace) Objects() []*kube.Object { return n.source.Objects }

// HasVolume reports whether the namespace had the volume when the plan was made.
func (n *Namespace) HasVolume(name string) bool { return n.source.Cluster.Volumes[name] }

// open reads a namespace's objects, and the facts that its translation depends on. After an error, it returns
// what it has read.
func (d *Deployer) open(ctx context.Context, name string) (n *Namespace, stored []*kube.Object, err error) {
	n = &Namespace{Name: name, store: NewStore(d.Client, name), source: kube.Source{Namespace: name}}
	n.store.skipsForeign = d.skipsForeign
	if _, _, err = d.Client.Namespace(ctx, name, api.Query{}); cluster.CodeOf(err) == cluster.CodeNotFound {
		n.Missing, n.source.Cluster.LacksNamespace = true, true
		return n, nil, nil
	}
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return n, nil, err
	}
	if stored, err = n.store.List(ctx); err != nil {
		return n, nil, err
	}
	return n, stored, d.readFacts(ctx, n)
}

// IsInstalled reports whether a project has a stored workload other than a hook, so that applying its chart
// is an upgrade.
func (d *Deployer) IsInstalled(ctx context.Context, namespace, project string) (bool, error) {
	stored, err := NewStore(d.Client, namespace).List(ctx, slices.DeleteFunc(kube.Kinds(), func(k kube.Kind) bool { return !k.IsWorkload() })...)
	if cluster.CodeOf(err) == cluster.CodeRejected { // the namespace does not exist
		return false, nil
	}
	return slices.ContainsFunc(stored, func(o *kube.Object) bool { return o.Project == project && !o.IsHook() }), err
}

func (d *Deployer) readFacts(ctx context.Context, n *Namespace) error {
	q := api.Query{Namespace: n.Name}
	facts := kube.Cluster{Volumes: map[string]bool{}, Counts: map[string]int{}, OlderJobs: map[string]bool{}, NamespaceLabels: n.source.Cluster.NamespaceLabels}
	volumes, _, err := d.Client.Volumes(ctx, q)
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	for _, v := range volumes {
		facts.Volumes[v.Name] = true
	}
	classes, _, err := d.Client.StorageClasses(ctx, q)
	if err != nil && !errors.Is(err, api.ErrNoSharedVolumes) {
		return fmt.Errorf("list storage classes: %w", err)
	}
	for _, c := range classes {
		facts.StorageClasses = append(facts.StorageClasses, c.Name)
	}
	features, err := d.jobFeatures(ctx, n.Name)
	if err != nil {
		return err
	}
	facts.KeepsRoutes, facts.FeatureLevel = features.DeclaredRoutes, features.Level
	if n.jobs, err = listJobs(ctx, d.Client, n.Name); err != nil {
		return err
	}
	n.failed = map[string]bool{}
	for id, stub := range n.jobs {
		if n.failed[id], err = d.hasFailed(ctx, stub); err != nil {
			return fmt.Errorf("read the pods of job %q: %w", id, err)
		}
		if facts.OlderJobs[id] = true; stub.Type != cluster.JobTypeService || stub.Stop {
			continue
		}
		job, _, err := d.Client.Job(ctx, id, q)
		if err != nil {
			return fmt.Errorf("read job %q: %w", id, err)
		}
		facts.Counts[id], facts.OlderJobs[id] = job.TaskGroups[0].Count, !job.TaskGroups[0].Pod
	}
	maps.Copy(facts.Counts, n.counts)
	n.source.Cluster = facts
	return nil
}

// hasFailed reports whether a batch job has ended with a pod whose last attempt has failed. It does not read
// the runs of CronJobs.
func (d *Deployer) hasFailed(ctx context.Context, stub api.JobListStub) (bool, error) {
	if stub.Status != cluster.JobStatusDead || stub.JobSummary == nil || stub.ParentID != "" {
		return false, nil
	}
	summary := stub.JobSummary.Summary[stub.ID] // its group has the job's name
	if summary.Failed == 0 || summary.Complete == 0 {
		return summary.Failed > 0, nil
	}
	q := api.Query{Namespace: stub.Namespace}
	job, _, err := d.Client.Job(ctx, stub.ID, q)
	if err != nil {
		return false, err
	}
	allocs, _, err := d.Client.JobAllocations(ctx, stub.ID, false, q)
	return slices.ContainsFunc(rollout.Latest(job, allocs), func(a api.AllocListStub) bool { return a.ClientStatus == cluster.ClientFailed }), err
}

// listJobs returns the jobs that run Kubernetes workloads, by ID.
func listJobs(ctx context.Context, client *api.Client, namespace string) (map[string]api.JobListStub, error) {
	list, _, err := client.Jobs(ctx, api.Query{Namespace: namespace, Params: map[string][]string{"meta": {"true"}}})
	jobs := map[string]api.JobListStub{}
	for _, job := range list {
		if job.Meta[cluster.MetaKubeObject] != "" {
			jobs[job.ID] = job
		}
	}
	return jobs, err
}

// namespaceLabels returns the labels of the namespaces that the token may list, and of the applied ones.
func (d *Deployer) namespaceLabels(ctx context.Context, applied map[string][]*kube.Object) (map[string]map[string]string, error) {
	labels := map[string]map[string]string{}
	namespaces, _, err := d.Client.Namespaces(ctx, api.Query{})
	if err != nil {
		return nil, fmt.Errorf("list namespaces: %w", err)
	}
	for _, n := range namespaces {
		objects, err := NewStore(d.Client, n.Name).List(ctx, kube.Namespace)
		if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
			return nil, err
		}
		if labels[n.Name] = nil; len(objects) > 0 {
			labels[n.Name] = objects[0].Labels()
		}
	}
	addNamespaceLabels(labels, applied)
	return labels, nil
}

func addNamespaceLabels(labels map[string]map[string]string, applied map[string][]*kube.Object) {
	for name, objects := range applied {
		if i := slices.IndexFunc(objects, func(o *kube.Object) bool { return o.Kind == kube.Namespace }); i >= 0 {
			labels[name] = objects[i].Labels()
		} else if _, known := labels[name]; !known {
			labels[name] = nil
		}
	}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
