// This file implements admission control: quotas and other namespace rules.

package state

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// WithAdmission wraps a command with admission checks: a registration, scaling, launch, or rerun of
// a dead job. The command fails with CodeRejected unless the namespace's rules allow it, given the
// rules and usage at the time it is applied. Two concurrent commands therefore cannot exceed a
// quota together. Commands from older servers, which have no rules, are never rejected.
type WithAdmission struct{ Change Command }

func (a *WithAdmission) kind() Kind      { return KindWithAdmission }
func (a *WithAdmission) at() int64       { return a.Change.at() }
func (a *WithAdmission) request() string { return a.Change.request() }

func (a *WithAdmission) apply(w *writer) (Result, error) {
	w.enforceRules = true
	defer func() { w.enforceRules = false }()
	return a.Change.apply(w)
}

// WrapForAdmission returns the command to commit: c wrapped in [WithAdmission] if it changes a job
// whose namespace has rules, and otherwise c.
func (sn *Snapshot) WrapForAdmission(c Command) Command {
	var namespaces []string
	switch c := c.(type) {
	case *SkipShutdownDelay:
		return &SkipShutdownDelay{Stop: sn.WrapForAdmission(c.Stop)}
	case *RegisterJob:
		namespaces = []string{c.Job.Namespace}
	case *ScaleJob:
		namespaces = []string{c.Namespace}
	case *LaunchJob:
		namespaces = []string{c.Namespace}
	case *StopAllocs:
		for i := range c.Evals {
			namespaces = append(namespaces, c.Evals[i].Namespace)
		}
	}
	for _, name := range namespaces {
		if ns := sn.Namespace(name); ns != nil && ns.HasRules() {
			return &WithAdmission{c}
		}
	}
	return c
}

// checkRules checks the job's next version against its namespace's rules, if the current command
// enforces them.
func (w *writer) checkRules(entry *jobEntry, next *cluster.Job) error {
	if !w.enforceRules {
		return nil
	}
	return w.checkAdmission(entry, next)
}

// checkRerunRules checks a rerun of a dead job's unsuccessful allocations against its namespace's
// rules, if the current command enforces them.
func (w *writer) checkRerunRules(entry *jobEntry) error {
	if !w.enforceRules || entry == nil || entry.job == nil || entry.job.Status != cluster.JobStatusDead {
		return nil
	}
	return w.checkAdmissionOf(entry, entry.job, w.remainingUsage(entry))
}

// checkAdmission returns an error if the namespace's rules do not allow the job's next version.
// entry is nil for a new job.
func (d *stateData) checkAdmission(entry *jobEntry, next *cluster.Job) error {
	return d.checkAdmissionOf(entry, next, d.fullUsage(next))
}

func (d *stateData) checkAdmissionOf(entry *jobEntry, next *cluster.Job, requested cluster.QuotaUsage) error {
	ns, _ := d.namespaces.Get(next.Namespace)
	if ns == nil || !ns.HasRules() || next.Stop {
		return nil
	}
	if err := ns.Allows(next); err != nil || ns.Quota == "" {
		return err
	}
	quota, err := d.quota(ns.Quota)
	if err != nil {
		return err
	}
	if quota == nil {
		return cluster.Errorf(cluster.CodeRejected, "job %q: namespace %q refers to quota %q, which does not exist: create the quota, or remove it from the namespace", next.ID, ns.Name, ns.Quota)
	}
	if next.IsTemplate() { // each launch is checked separately; reject now a job that could never fit
		return quota.Allows(next.ID, cluster.QuotaUsage{}, cluster.QuotaUsage{}, requested)
	}
	return quota.Allows(next.ID, d.quotaUsage(ns.Quota), d.jobUsage(entry), requested)
}

// quota returns a quota, or nil if it does not exist.
func (d *stateData) quota(name string) (*cluster.QuotaSpec, error) {
	quota, index, err := readMeta[cluster.QuotaSpec](d, metakey.QuotaPrefix+name)
	if quota != nil {
		quota.CreateIndex, quota.ModifyIndex = cmp.Or(quota.CreateIndex, index), index
	}
	return quota, err
}

// readMeta decodes the JSON value of a meta key, and returns it with the index of its last change.
// The value is nil if the key does not exist.
func readMeta[T any](c *stateData, key string) (*T, uint64, error) {
	entry, ok := c.meta.Get(key)
	if !ok {
		return nil, 0, nil
	}
	value := new(T)
	if err := json.Unmarshal(entry.value, value); err != nil {
		return nil, 0, cluster.Errorf(cluster.CodeInternal, "read %q from the state: %w", key, err)
	}
	return value, entry.index, nil
}

// QuotaKey returns the watch key for a quota.
func QuotaKey(name string) Key { return MetaKey(metakey.QuotaPrefix + name) }

// Quota returns the named quota, or nil.
func (sn *Snapshot) Quota(name string) (*cluster.QuotaSpec, error) { return sn.quota(name) }

// Quotas lists the quotas by name.
func (sn *Snapshot) Quotas() ([]*cluster.QuotaSpec, error) {
	all := []*cluster.QuotaSpec{}
	for key := range sn.Metas(metakey.QuotaPrefix) {
		quota, err := sn.quota(strings.TrimPrefix(key, metakey.QuotaPrefix))
		if err != nil {
			return nil, err
		}
		all = append(all, quota)
	}
	return all, nil
}

// PutQuota returns the change that stores a quota.
func (sn *Snapshot) PutQuota(quota *cluster.QuotaSpec) (MetaSwap, error) {
	text, err := json.Marshal(quota)
	return MetaSwap{Key: metakey.QuotaPrefix + quota.Name, Old: sn.Meta(metakey.QuotaPrefix + quota.Name), New: text}, err
}

// DropQuota returns the change that deletes a quota.
func (sn *Snapshot) DropQuota(name string) MetaSwap {
	return MetaSwap{Key: metakey.QuotaPrefix + name, Old: sn.Meta(metakey.QuotaPrefix + name)}
}

// Claimed returns the quota usage of a namespace, and of all namespaces that share its quota. Both
// are equal if it has no quota.
func (sn *Snapshot) Claimed(ns *cluster.Namespace) (own, shared cluster.QuotaUsage) {
	own = sn.namespaceUsage(ns.Name).Plus(sn.volumeUsage(ns.Name))
	if ns.Quota == "" {
		return own, own
	}
	return own, sn.ClaimedBy(ns.Quota)
}

// ClaimedBy returns the usage of all namespaces that have the quota.
func (sn *Snapshot) ClaimedBy(quota string) cluster.QuotaUsage {
	total := sn.quotaUsage(quota)
	for ns := range sn.namespaces.Values() {
		if ns.Quota == quota {
			total = total.Plus(sn.volumeUsage(ns.Name))
		}
	}
	return total
}

// volumeUsage returns the quota usage of a namespace's volumes. The leader enforces their limit before
// it proposes a change.
func (sn *Snapshot) volumeUsage(namespace string) (total cluster.QuotaUsage) {
	for v := range sn.Volumes(namespace) {
		total.VolumesMB += v.QuotaMB()
	}
	return total
}

// quotaUsage returns the usage of the jobs of all namespaces that have the quota.
func (d *stateData) quotaUsage(quota string) cluster.QuotaUsage {
	var total cluster.QuotaUsage
	for ns := range d.namespaces.Values() {
		if ns.Quota == quota {
			total = total.Plus(d.namespaceUsage(ns.Name))
		}
	}
	return total
}

// namespaceUsage returns the quota usage of a namespace's jobs.
func (d *stateData) namespaceUsage(namespace string) cluster.QuotaUsage {
	var total cluster.QuotaUsage
	for key, number := range d.jobNumbers.From(cluster.JobKey{Namespace: namespace}) {
		if key.Namespace != namespace {
			break
		}
		total = total.Plus(d.jobUsage(d.jobs.At(number)))
	}
	return total
}

// jobUsage returns a job's quota usage: the allocations that it wants to run, wherever they are.
// Completed batch allocations do not count. During an update only the newer version counts.
func (d *stateData) jobUsage(entry *jobEntry) cluster.QuotaUsage {
	if entry == nil || entry.job == nil || entry.job.Stop || entry.job.IsTemplate() || entry.job.IsBatch() && entry.job.Status == cluster.JobStatusDead {
		return cluster.QuotaUsage{}
	}
	if !entry.job.IsBatch() && !entry.job.IsSystem() {
		return d.fullUsage(entry.job)
	}
	return d.remainingUsage(entry)
}

// remainingUsage returns the usage of the allocations that have not completed, for a batch or
// system job.
func (d *stateData) remainingUsage(entry *jobEntry) cluster.QuotaUsage {
	var total cluster.QuotaUsage
	for i := range entry.job.TaskGroups {
		g := &entry.job.TaskGroups[i]
		total = total.Plus(g.QuotaUsage(d.countUnfinished(entry, g)))
	}
	return total
}

// countUnfinished counts the allocations of a group that are running or still have to run, for a
// batch or system job.
func (d *stateData) countUnfinished(entry *jobEntry, g *cluster.TaskGroup) int {
	job := entry.job
	nodes, done := map[cluster.ID]bool{}, map[cluster.ID]bool{}
	indexes := map[int32]bool{} // indexes of completed allocations
	for _, slot := range entry.slots {
		a := d.allocs.at(slot)
		if a.TaskGroup != g.Name || a.Job.CreateIndex != job.CreateIndex {
			continue
		}
		if job.IsBatch() && a.ClientStatus == cluster.ClientComplete && a.Job.Version == job.Version {
			indexes[a.Index], done[a.NodeID] = true, true
		} else if !a.Terminal() {
			nodes[a.NodeID] = true
		}
	}
	if !job.IsSystem() {
		return max(g.Count-len(indexes), 0)
	}
	if g.Count > 0 {
		d.eachFeasibleNode(job, g, func(id cluster.ID) { nodes[id] = true })
	}
	for id := range done {
		delete(nodes, id)
	}
	return len(nodes)
}

// fullUsage returns the usage of a job of which nothing has run yet.
func (d *stateData) fullUsage(job *cluster.Job) cluster.QuotaUsage {
	var total cluster.QuotaUsage
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		count := g.Count
		if job.IsSystem() && count > 0 {
			count = 0
			d.eachFeasibleNode(job, g, func(cluster.ID) { count++ })
		}
		total = total.Plus(g.QuotaUsage(count))
	}
	return total
}

// eachFeasibleNode calls f for each node that could run the group.
func (d *stateData) eachFeasibleNode(job *cluster.Job, g *cluster.TaskGroup, f func(cluster.ID)) {
	fits := job.MayRun(g)
	for id, number := range d.nodeNumbers.All() {
		if node := d.nodes.At(number).node; node != nil && fits(node) {
			f(id)
		}
	}
}

func (a *WithAdmission) encode(e *codec.Encoder) {
	e.Byte(byte(a.Change.kind()))
	e.Byte(versionOf(a.Change))
	a.Change.encode(e)
}

func (a *WithAdmission) decode(d *codec.Decoder) {
	a.Change = decodeWrapped(d, "is not subject to namespace rules", KindRegisterJob, KindScaleJob, KindLaunchJob, KindStopAllocs)
}
