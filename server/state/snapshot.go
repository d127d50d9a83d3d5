// This file defines Snapshot and its queries for jobs, evaluations, deployments, namespaces and
// meta keys.

package state

import (
	"cmp"
	"iter"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/cow"
)

// Table identifies a type of object. Each table has the index of its last change.
type Table uint8

// The tables.
const (
	Jobs Table = iota
	Nodes
	Allocs
	Evals
	Deployments
	Services
	Namespaces
	Meta
	Room       // has no objects; changes when an allocation releases its capacity on a node
	Volumes    // includes volume claims
	tableCount // number of tables
)

// tableIndex records when a table last changed.
type tableIndex struct {
	changed uint64
	removed uint64 // index of the last deletion, which is the index of objects that do not exist
}

// Snapshot is the state at one index. It is immutable, and the objects that it returns must not be
// modified. Allocations are listed in an arbitrary order that is stable and the same on every
// server.
type Snapshot struct {
	index      uint64
	tables     [tableCount]tableIndex
	allocCount int
	restoredAt uint64 // index of the last state replacement, or 0; every key counts as changed at this index
	stateData
}

// stateData holds the stored objects and their indexes.
type stateData struct {
	allocs      allocTable
	nodes       cow.Vector[nodeEntry]
	jobs        cow.Vector[jobEntry]
	nodeNumbers *cow.Map[cluster.ID, uint32]
	jobNumbers  *cow.Map[cluster.JobKey, uint32]
	periodic    *cow.Map[cluster.JobKey, uint32] // jobs that are launched on a schedule
	evals       *cow.Map[cluster.ID, *cluster.Evaluation]
	pending     *cow.Map[ageKey, *cluster.Evaluation]
	blocked     *cow.Map[ageKey, *cluster.Evaluation]
	deployments *cow.Map[cluster.ID, *cluster.Deployment]
	active      *cow.Map[ageKey, *cluster.Deployment]
	services    *cow.Map[serviceKey, *serviceEntry]
	namespaces  *cow.Map[string, *cluster.Namespace]
	meta        *cow.Map[string, metaEntry]
	requests    *cow.Map[string, requestResult]
	volumes     *cow.Map[cluster.ID, *cluster.Volume]
	claims      *cow.Map[claimKey, *cluster.VolumeClaim]

	nodePortJobs *cow.Map[cluster.JobKey, uint32] // see Snapshot.NodePortJobs

	hasTypedFields bool // see Snapshot.HasTypedFields
}

// freeze returns an immutable copy. The receiver can still be changed.
func (d *stateData) freeze() stateData {
	return stateData{
		hasTypedFields: d.hasTypedFields,
		nodePortJobs:   d.nodePortJobs.Freeze(),

		allocs:      d.allocs.freeze(),
		nodes:       d.nodes.Freeze(),
		jobs:        d.jobs.Freeze(),
		nodeNumbers: d.nodeNumbers.Freeze(),
		jobNumbers:  d.jobNumbers.Freeze(),
		periodic:    d.periodic.Freeze(),
		evals:       d.evals.Freeze(),
		pending:     d.pending.Freeze(),
		blocked:     d.blocked.Freeze(),
		deployments: d.deployments.Freeze(),
		active:      d.active.Freeze(),
		services:    d.services.Freeze(),
		namespaces:  d.namespaces.Freeze(),
		meta:        d.meta.Freeze(),
		requests:    d.requests.Freeze(),
		volumes:     d.volumes.Freeze(),
		claims:      d.claims.Freeze(),
	}
}

// Index returns the index of the last applied entry.
func (sn *Snapshot) Index() uint64 { return sn.index }

// TableIndex returns the index of the table's last change, or 0 if it never changed.
func (sn *Snapshot) TableIndex(t Table) uint64 { return max(sn.tables[t].changed, sn.restoredAt) }

func compareJobKeys(a, b cluster.JobKey) int {
	if c := strings.Compare(a.Namespace, b.Namespace); c != 0 {
		return c
	}
	return strings.Compare(a.ID, b.ID)
}

func (sn *Snapshot) job(namespace, id string) *jobEntry {
	number, ok := sn.jobNumbers.Get(cluster.JobKey{Namespace: namespace, ID: id})
	if !ok {
		return nil
	}
	return sn.jobs.At(number)
}

func (sn *Snapshot) node(id cluster.ID) *nodeEntry {
	number, ok := sn.nodeNumbers.Get(id)
	if !ok {
		return nil
	}
	return sn.nodes.At(number)
}

// Job returns the newest version of a job, or nil.
func (sn *Snapshot) Job(namespace, id string) *cluster.Job {
	if entry := sn.job(namespace, id); entry != nil {
		return entry.job
	}
	return nil
}

// Jobs iterates over the jobs of a namespace (or cluster.AllNamespaces) whose ID has the prefix, by
// namespace and ID.
func (sn *Snapshot) Jobs(namespace, prefix string) iter.Seq[*cluster.Job] {
	start := cluster.JobKey{Namespace: namespace, ID: prefix}
	if namespace == cluster.AllNamespaces {
		start = cluster.JobKey{}
	}
	return func(yield func(*cluster.Job) bool) {
		for key, number := range sn.jobNumbers.From(start) {
			if namespace != cluster.AllNamespaces && (key.Namespace != namespace || !strings.HasPrefix(key.ID, prefix)) {
				return
			}
			entry := sn.jobs.At(number)
			if entry.job != nil && strings.HasPrefix(key.ID, prefix) && !yield(entry.job) {
				return
			}
		}
	}
}

// JobVersions returns the retained versions of a job, newest first: the most recent ones (see
// MetaTrackedVersions), tagged ones, and those that an allocation runs or ran.
func (sn *Snapshot) JobVersions(namespace, id string) []*cluster.Job {
	var jobs []*cluster.Job
	entry := sn.job(namespace, id)
	if entry == nil || entry.job == nil {
		return nil
	}
	for i := len(entry.versions) - 1; i >= 0; i-- {
		if v := &entry.versions[i]; v.spec.CreateIndex == entry.job.CreateIndex {
			jobs = append(jobs, v.job)
		}
	}
	return jobs
}

// JobVersion returns one version of a job, or nil if it is not retained.
func (sn *Snapshot) JobVersion(namespace, id string, version uint64) *cluster.Job {
	for _, job := range sn.JobVersions(namespace, id) {
		if job.Version == version {
			return job
		}
	}
	return nil
}

// Submission returns the source of a job version, or nil.
func (sn *Snapshot) Submission(namespace, id string, version uint64) *Submission {
	entry := sn.job(namespace, id)
	if entry == nil || entry.job == nil {
		return nil
	}
	if v := entry.version(entry.job.CreateIndex, version); v != nil {
		return v.source
	}
	return nil
}

// JobSummary counts the job's allocations by group, excluding those of a purged job with the same
// ID. It returns nil if the job does not exist.
func (sn *Snapshot) JobSummary(namespace, id string) *cluster.JobSummary {
	entry := sn.job(namespace, id)
	if entry == nil || entry.job == nil {
		return nil
	}
	summary := &cluster.JobSummary{
		JobID: id, Namespace: namespace, Summary: make(map[string]cluster.GroupSummary),
		CreateIndex: entry.job.CreateIndex, ModifyIndex: max(entry.changed[jobItself], entry.changed[jobAllocs], entry.changed[jobEvals]),
	}
	for i := range entry.job.TaskGroups {
		summary.Summary[entry.job.TaskGroups[i].Name] = cluster.GroupSummary{}
	}
	for _, g := range entry.groups {
		if g.created != entry.job.CreateIndex {
			continue
		}
		summary.Summary[g.name] = cluster.GroupSummary{
			Starting: int(g.counts[cluster.ClientPending]), Running: int(g.counts[cluster.ClientRunning]),
			Complete: int(g.counts[cluster.ClientComplete]), Failed: int(g.counts[cluster.ClientFailed]),
			Lost: int(g.counts[cluster.ClientLost]), Unknown: int(g.counts[cluster.ClientUnknown]),
		}
	}
	if entry.job.IsTemplate() {
		for launch := range sn.Launched(namespace, id) {
			summary.Children.Add(launch.Status)
		}
		summary.Launches = entry.launches
	}
	var newest *cluster.Evaluation
	for eval := range sn.EvalsByJob(namespace, id) {
		if eval.QueuedAllocations == nil || eval.Status == cluster.EvalCanceled || eval.CreateIndex < entry.job.CreateIndex {
			continue // a canceled evaluation was superseded by the other one of the same plan
		}
		if newest == nil || cmp.Or(cmp.Compare(eval.ModifyIndex, newest.ModifyIndex), eval.ID.Compare(newest.ID)) > 0 {
			newest = eval
		}
	}
	if newest != nil {
		for name, queued := range newest.QueuedAllocations {
			if g, ok := summary.Summary[name]; ok {
				g.Queued = queued
				summary.Summary[name] = g
			}
		}
	}
	return summary
}

// Eval returns an evaluation, or nil.
func (sn *Snapshot) Eval(id cluster.ID) *cluster.Evaluation {
	eval, _ := sn.evals.Get(id)
	return eval
}

// Evals iterates over all evaluations, by ID.
func (sn *Snapshot) Evals() iter.Seq[*cluster.Evaluation] { return sn.evals.Values() }

// PendingEvals iterates over the pending evaluations, oldest first. It includes those whose
// WaitUntil is in the future.
func (sn *Snapshot) PendingEvals() iter.Seq[*cluster.Evaluation] { return sn.pending.Values() }

// BlockedEvals iterates over the evaluations that wait for capacity, oldest first.
func (sn *Snapshot) BlockedEvals() iter.Seq[*cluster.Evaluation] { return sn.blocked.Values() }

// EvalsByJob iterates over a job's evaluations in order of creation, even if the job was purged.
func (sn *Snapshot) EvalsByJob(namespace, id string) iter.Seq[*cluster.Evaluation] {
	return func(yield func(*cluster.Evaluation) bool) {
		entry := sn.job(namespace, id)
		if entry == nil {
			return
		}
		for _, key := range entry.evals {
			if eval, ok := sn.evals.Get(key.id); ok && !yield(eval) {
				return
			}
		}
	}
}

// Deployment returns a deployment, or nil.
func (sn *Snapshot) Deployment(id cluster.ID) *cluster.Deployment {
	d, _ := sn.deployments.Get(id)
	return d
}

// Deployments iterates over all deployments, by ID.
func (sn *Snapshot) Deployments() iter.Seq[*cluster.Deployment] { return sn.deployments.Values() }

// ActiveDeployments iterates over the active deployments, oldest first.
func (sn *Snapshot) ActiveDeployments() iter.Seq[*cluster.Deployment] { return sn.active.Values() }

// DeploymentsByJob iterates over a job's deployments, oldest first, even if the job was purged.
func (sn *Snapshot) DeploymentsByJob(namespace, id string) iter.Seq[*cluster.Deployment] {
	return func(yield func(*cluster.Deployment) bool) {
		entry := sn.job(namespace, id)
		if entry == nil {
			return
		}
		for _, key := range entry.deployments {
			if d, ok := sn.deployments.Get(key.id); ok && !yield(d) {
				return
			}
		}
	}
}

// LatestDeployment returns the newest deployment of the currently registered job, or nil.
func (sn *Snapshot) LatestDeployment(namespace, id string) *cluster.Deployment {
	entry := sn.job(namespace, id)
	if entry == nil || entry.job == nil {
		return nil
	}
	var latest *cluster.Deployment
	for d := range sn.DeploymentsByJob(namespace, id) {
		if d.JobCreateIndex == entry.job.CreateIndex {
			latest = d
		}
	}
	return latest
}

// Namespace returns a namespace, or nil.
func (sn *Snapshot) Namespace(name string) *cluster.Namespace {
	ns, _ := sn.namespaces.Get(name)
	return ns
}

// Namespaces iterates over the namespaces, by name.
func (sn *Snapshot) Namespaces() iter.Seq[*cluster.Namespace] { return sn.namespaces.Values() }

// Metas iterates over the meta keys with the prefix and their values, in key order.
func (sn *Snapshot) Metas(prefix string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, entry := range sn.meta.From(prefix) {
			if !strings.HasPrefix(key, prefix) || !yield(key, entry.value) {
				return
			}
		}
	}
}

// Meta returns the value of a meta key, or nil.
func (sn *Snapshot) Meta(key string) []byte {
	entry, _ := sn.meta.Get(key)
	return entry.value
}

// MetaIndex returns the index at which a meta key was last written, or 0 if it does not exist.
func (sn *Snapshot) MetaIndex(key string) uint64 {
	entry, _ := sn.meta.Get(key)
	return entry.index
}

// CachedResult returns the cached result of an earlier request with the ID, if a command proposed at
// the given time (Unix nanoseconds) would get that result.
func (sn *Snapshot) CachedResult(request string, at int64) (Result, bool) {
	old, ok := sn.requests.Get(request)
	if !ok || request == "" || at-old.at >= RequestWindow {
		return Result{}, false
	}
	old.result.Repeated = true
	return old.result, true
}
