// This file defines the copy-on-write entries that hold a node or job with its derived data.

package state

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// nodeEntry is a node with its allocations and resource usage. It is immutable once its batch is
// published.
type nodeEntry struct {
	batch         uint64
	id            cluster.ID
	node          *cluster.Node // nil if the node was deleted but still has allocations
	slots         []uint32
	used          cluster.Capacity
	ports         cluster.PortSet
	addressPorts  cluster.AddressPorts
	sharedPorts   []heldPort // ports held by several allocations, such as a stopping one and its replacement
	units         cluster.Units
	changed       uint64
	allocsChanged uint64 // index of the last change by the servers
}

// heldPort is a port that an allocation holds. address is "" if the job names no host network.
type heldPort struct {
	address string
	port    int32
}

// jobChange identifies which part of a job entry changed.
type jobChange uint8

const (
	jobItself jobChange = iota
	jobAllocs
	jobEvals
	jobDeployments
	jobChanges // number of values
)

// jobEntry is a job with its versions, allocations, evaluations and deployments. It is immutable
// once its batch is published.
type jobEntry struct {
	batch       uint64
	dirty       bool // listed in writer.dirty
	key         cluster.JobKey
	job         *cluster.Job      // the current version; nil if the job was purged but related objects remain
	versions    []jobVersionEntry // ascending by CreateIndex and Version
	slots       []uint32
	groups      []groupCount                      // ascending by created and name
	liveAllocs  int                               // allocations that are not Terminal
	evals       []ageKey                          // oldest first
	openEvals   int                               // evaluations that are not done
	deployments []ageKey                          // oldest first
	scaling     map[string][]cluster.ScalingEvent // by group, newest first; copied on write
	changed     [jobChanges]uint64
	launches    *cluster.Launches // nil unless the job is periodic
}

// jobVersionEntry is one version of a job.
type jobVersionEntry struct {
	spec     *cluster.Job // the job as registered, which allocations share
	job      *cluster.Job // the same with its current status and tag
	source   *Submission
	allocs   int                // number of allocations that run or ran this version
	specHash *[sha256.Size]byte // cached by hashWithoutCounts, or nil
}

type groupCount struct {
	// created is the job's CreateIndex, which separates a purged job's allocations from those of a
	// later job with the same ID.
	created uint64
	name    string
	counts  [cluster.ClientUnknown + 1]int32
}

func (j *jobEntry) version(createIndex, number uint64) *jobVersionEntry {
	for i := len(j.versions) - 1; i >= 0; i-- {
		if v := &j.versions[i]; v.spec.CreateIndex == createIndex && v.spec.Version == number {
			return v
		}
	}
	return nil
}

// newest returns the job's current version, or nil if the job is not registered.
func (j *jobEntry) newest() *jobVersionEntry {
	if j == nil || j.job == nil {
		return nil
	}
	return j.version(j.job.CreateIndex, j.job.Version)
}

func (j *jobEntry) isEmpty() bool {
	return j.job == nil && len(j.slots) == 0 && len(j.evals) == 0 && len(j.deployments) == 0
}

func (j *jobEntry) count(created uint64, group string, status cluster.ClientStatus, by int32) {
	one := groupCount{created: created, name: group}
	i, ok := slices.BinarySearchFunc(j.groups, one, func(a, b groupCount) int {
		return cmp.Or(cmp.Compare(a.created, b.created), strings.Compare(a.name, b.name))
	})
	if !ok {
		j.groups = slices.Insert(j.groups, i, one)
	}
	j.groups[i].counts[status] += by
	if j.groups[i].counts == (groupCount{}).counts {
		j.groups = slices.Delete(j.groups, i, i+1)
	}
}

// nodeForWrite returns a node's entry, creating it if necessary. The entry is writable until the
// batch ends.
func (w *writer) nodeForWrite(id cluster.ID) *nodeEntry {
	number, ok := w.nodeOf[id]
	if !ok {
		number = takeNumber(&w.freeNodes, len(w.nodeOf))
		w.nodeOf[id] = number
		w.nodeNumbers.Set(id, number)
		entry := &nodeEntry{batch: w.batch, id: id, changed: w.index, allocsChanged: w.index}
		w.nodes.Set(number, entry)
		w.touched.add(NodeAllocsKey(id))
		return entry
	}
	entry := w.nodes.At(number)
	if entry.batch != w.batch {
		copied := *entry
		copied.batch = w.batch
		entry = &copied
		w.nodes.Set(number, entry)
	}
	return entry
}

// takeNumber returns a free number, or else the next unused one.
func takeNumber(free *[]uint32, used int) uint32 {
	n := len(*free)
	if n == 0 {
		return uint32(used)
	}
	number := (*free)[n-1]
	*free = (*free)[:n-1]
	return number
}

// dropNode deletes a node's entry if it has neither a node nor allocations.
func (w *writer) dropNode(id cluster.ID) {
	number, ok := w.nodeOf[id]
	if !ok {
		return
	}
	if entry := w.nodes.At(number); entry.node == nil && len(entry.slots) == 0 {
		w.nodes.Set(number, nil)
		delete(w.nodeOf, id)
		w.nodeNumbers.Delete(id)
		w.freeNodes = append(w.freeNodes, number)
		w.markRemoved(Nodes)
	}
}

// touchNode records a change of the node itself.
func (w *writer) touchNode(entry *nodeEntry) {
	entry.changed = w.index
	w.markChanged(Nodes)
	w.touched.add(NodeKey(entry.id))
}

// touchNodeAllocs records that the servers changed the node's allocations.
func (w *writer) touchNodeAllocs(entry *nodeEntry) {
	if entry.allocsChanged != w.index {
		entry.allocsChanged = w.index
		w.touched.add(NodeAllocsKey(entry.id))
	}
}

func (w *writer) job(namespace, id string) *jobEntry {
	number, ok := w.jobOf[cluster.JobKey{Namespace: namespace, ID: id}]
	if !ok {
		return nil
	}
	return w.jobs.At(number)
}

// jobForWrite returns a job's entry, creating it if necessary. The entry is writable until the
// batch ends.
func (w *writer) jobForWrite(namespace, id string) *jobEntry {
	key := cluster.JobKey{Namespace: namespace, ID: id}
	number, ok := w.jobOf[key]
	if !ok {
		number = takeNumber(&w.freeJobs, len(w.jobOf))
		w.jobOf[key] = number
		w.jobNumbers.Set(key, number)
		entry := &jobEntry{batch: w.batch, key: key}
		for i := range entry.changed {
			entry.changed[i] = w.index
			w.touched.add(jobKey(jobChange(i), namespace, id))
		}
		w.jobs.Set(number, entry)
	}
	return w.jobByNumber(number)
}

func (w *writer) jobByNumber(number uint32) *jobEntry {
	entry := w.jobs.At(number)
	if entry.batch != w.batch {
		copied := *entry
		copied.batch = w.batch
		copied.groups = slices.Clone(entry.groups)
		copied.versions = slices.Clone(entry.versions)
		entry = &copied
		w.jobs.Set(number, entry)
	}
	if !entry.dirty {
		entry.dirty = true
		w.dirty = append(w.dirty, number)
	}
	return entry
}

// touchJob records a change of a job or of its related objects.
func (w *writer) touchJob(entry *jobEntry, what jobChange) {
	if entry.changed[what] != w.index || what == jobItself {
		entry.changed[what] = w.index
		w.touched.add(jobKey(what, entry.key.Namespace, entry.key.ID))
	}
}

// finalizeJob updates a job at the end of a log entry: it derives the status, prunes versions, and
// deletes the job's entry if it is empty.
func (w *writer) finalizeJob(number uint32) {
	entry := w.jobs.At(number)
	entry.dirty = false
	w.dropVersions(entry)
	w.indexPeriodic(number, entry)
	w.indexNodePorts(number, entry)
	if entry.isEmpty() {
		w.jobs.Set(number, nil)
		delete(w.jobOf, entry.key)
		w.jobNumbers.Delete(entry.key)
		w.freeJobs = append(w.freeJobs, number)
		w.markRemoved(Jobs)
		w.touched.add(JobKey(entry.key.Namespace, entry.key.ID))
		return
	}
	if entry.job == nil {
		return
	}
	if status := entry.status(); status != entry.job.Status {
		w.changeJob(entry, func(j *cluster.Job) { j.Status = status })
		w.touchParent(entry.job)
	}
}

// status derives a job's status from its allocations and evaluations.
func (j *jobEntry) status() string {
	switch {
	case j.liveAllocs > 0:
		return cluster.JobStatusRunning
	case j.job.Stop:
		return cluster.JobStatusDead
	case j.job.IsTemplate():
		return cluster.JobStatusRunning // its launches are separate jobs
	case j.openEvals > 0 || len(j.evals) == 0 && len(j.slots) == 0:
		return cluster.JobStatusPending
	case j.job.Type == cluster.JobTypeSystem:
		return cluster.JobStatusRunning // it waits for nodes
	}
	return cluster.JobStatusDead
}

// changeJob edits a copy of the job's current version. The spec that allocations share is
// unchanged.
func (w *writer) changeJob(entry *jobEntry, edit func(*cluster.Job)) {
	next := *entry.job
	edit(&next)
	next.ModifyIndex = w.index
	entry.job = &next
	entry.newest().job = &next
	w.recordChange(Change{Object: &next})
	w.markChanged(Jobs)
	w.touchJob(entry, jobItself)
}

// ageKey orders objects by creation.
type ageKey struct {
	index uint64
	id    cluster.ID
}

func (a ageKey) compare(b ageKey) int {
	switch {
	case a.index < b.index:
		return -1
	case a.index > b.index:
		return 1
	}
	return compareIDs(a.id, b.id)
}
