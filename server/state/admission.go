package state

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Ruled is a registration, a scaling or a launch, or what has a job run again that has ended, that is refused (CodeRejected) unless the rules of the job's namespace allow it, as they and what is
// used are when it is applied: so of two that are under way at once only the one passes that there is room for. Of what older servers wrote nothing
// is refused; they know no rules.
type Ruled struct{ Change Command }

func (c *Ruled) kind() Kind      { return KindRuled }
func (c *Ruled) at() int64       { return c.Change.at() }
func (c *Ruled) request() string { return c.Change.request() }

func (c *Ruled) apply(w *writer) (Result, error) {
	w.enforceRules = true
	defer func() { w.enforceRules = false }()
	return c.Change.apply(w)
}

// Rule is the command as it must be committed: Ruled if it changes a job whose namespace has rules.
func (sn *Snapshot) Rule(c Command) Command {
	var namespaces []string
	switch c := c.(type) {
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
			return &Ruled{c}
		}
	}
	return c
}

// checkRules refuses what the job would become, if the command that is applied obeys rules.
func (w *writer) checkRules(entry *jobEntry, next *cluster.Job) error {
	if !w.enforceRules {
		return nil
	}
	return w.checkAdmission(entry, next)
}

// checkRerunRules refuses to have a job that has ended run what of it did not end well, if the command that is applied obeys rules.
func (w *writer) checkRerunRules(entry *jobEntry) error {
	if !w.enforceRules || entry == nil || entry.job == nil || entry.job.Status != cluster.JobStatusDead {
		return nil
	}
	return w.checkAdmissionOf(entry, entry.job, w.remainingUsage(entry))
}

// metaQuota is the key of a fact that holds a quota, with its name. The state reads it itself.
const metaQuota = "quota/"

// checkAdmission refuses a job's next version that the rules of its namespace do not allow. entry is nil for a job that is not there.
func (c *stateData) checkAdmission(entry *jobEntry, next *cluster.Job) error {
	return c.checkAdmissionOf(entry, next, c.fullUsage(next))
}

func (c *stateData) checkAdmissionOf(entry *jobEntry, next *cluster.Job, requested cluster.Claim) error {
	ns, _ := c.namespaces.get(next.Namespace)
	if ns == nil || !ns.HasRules() || next.Stop {
		return nil
	}
	if err := ns.Allows(next); err != nil || ns.Quota == "" {
		return err
	}
	quota, err := c.quota(ns.Quota)
	if err != nil {
		return err
	}
	if quota == nil {
		return cluster.Errorf(cluster.CodeRejected, "job %q: namespace %q refers to quota %q, which does not exist: create the quota, or remove it from the namespace", next.ID, ns.Name, ns.Quota)
	}
	if next.IsTemplate() { // each launch has to find room; one that never could is told so now
		return quota.Allows(next.ID, cluster.Claim{}, cluster.Claim{}, requested)
	}
	return quota.Allows(next.ID, c.quotaUsage(ns.Quota), c.jobUsage(entry), requested)
}

// quota reads a quota, nil if there is none.
func (c *stateData) quota(name string) (*cluster.QuotaSpec, error) {
	quota, index, err := readMeta[cluster.QuotaSpec](c, metaQuota+name)
	if quota != nil {
		quota.CreateIndex, quota.ModifyIndex = cmp.Or(quota.CreateIndex, index), index
	}
	return quota, err
}

// readMeta reads a fact that is written as JSON, and the index of its last change; nil if there is none.
func readMeta[T any](c *stateData, key string) (*T, uint64, error) {
	entry, ok := c.meta.get(key)
	if !ok {
		return nil, 0, nil
	}
	value := new(T)
	if err := json.Unmarshal(entry.value, value); err != nil {
		return nil, 0, cluster.Errorf(cluster.CodeInternal, "read %q from the state: %w", key, err)
	}
	return value, entry.index, nil
}

// QuotaKey is the key of a quota, to wait for its change.
func QuotaKey(name string) Key { return MetaKey(metaQuota + name) }

// Quota is the quota of that name, nil if there is none.
func (sn *Snapshot) Quota(name string) (*cluster.QuotaSpec, error) { return sn.quota(name) }

// Quotas lists the quotas by name.
func (sn *Snapshot) Quotas() ([]*cluster.QuotaSpec, error) {
	all := []*cluster.QuotaSpec{}
	for key := range sn.Metas(metaQuota) {
		quota, err := sn.quota(strings.TrimPrefix(key, metaQuota))
		if err != nil {
			return nil, err
		}
		all = append(all, quota)
	}
	return all, nil
}

// PutQuota is the change that stores a quota.
func (sn *Snapshot) PutQuota(quota *cluster.QuotaSpec) (MetaSwap, error) {
	text, err := json.Marshal(quota)
	return MetaSwap{Key: metaQuota + quota.Name, Old: sn.Meta(metaQuota + quota.Name), New: text}, err
}

// DropQuota is the change that forgets a quota.
func (sn *Snapshot) DropQuota(name string) MetaSwap {
	return MetaSwap{Key: metaQuota + name, Old: sn.Meta(metaQuota + name)}
}

// Claimed is what the jobs of a namespace take, and those of all namespaces that have its quota; the same if it has none.
func (sn *Snapshot) Claimed(ns *cluster.Namespace) (own, shared cluster.Claim) {
	own = sn.namespaceUsage(ns.Name)
	if ns.Quota == "" {
		return own, own
	}
	return own, sn.quotaUsage(ns.Quota)
}

// ClaimedBy is what the jobs of all namespaces with the quota take.
func (sn *Snapshot) ClaimedBy(quota string) cluster.Claim { return sn.quotaUsage(quota) }

// quotaUsage is what the jobs of all namespaces with the quota take.
func (c *stateData) quotaUsage(quota string) cluster.Claim {
	var total cluster.Claim
	for ns := range c.namespaces.values() {
		if ns.Quota == quota {
			total = total.Plus(c.namespaceUsage(ns.Name))
		}
	}
	return total
}

// namespaceUsage is what the jobs of a namespace take.
func (c *stateData) namespaceUsage(namespace string) cluster.Claim {
	var total cluster.Claim
	for key, number := range c.jobNumbers.from(cluster.JobKey{Namespace: namespace}) {
		if key.Namespace != namespace {
			break
		}
		total = total.Plus(c.jobUsage(c.jobs.at(number)))
	}
	return total
}

// jobUsage is what a job takes as it stands: its instances for as long as it wants them to run, wherever they are. Of a batch job those that have ended
// well are done. While a version follows another only the newer one counts.
func (c *stateData) jobUsage(entry *jobEntry) cluster.Claim {
	if entry == nil || entry.job == nil || entry.job.Stop || entry.job.IsTemplate() || entry.job.RunsToEnd() && entry.job.Status == cluster.JobStatusDead {
		return cluster.Claim{}
	}
	if !entry.job.RunsToEnd() && !entry.job.OnEveryNode() {
		return c.fullUsage(entry.job)
	}
	return c.remainingUsage(entry)
}

// remainingUsage is what the instances take that have not ended well, of a job that runs to its end or on every node.
func (c *stateData) remainingUsage(entry *jobEntry) cluster.Claim {
	var total cluster.Claim
	for i := range entry.job.TaskGroups {
		g := &entry.job.TaskGroups[i]
		total = total.Plus(g.Claim(c.countUnfinished(entry, g)))
	}
	return total
}

// countUnfinished counts the instances of a group that run or are to run, of a job that runs to its end or on every node.
func (c *stateData) countUnfinished(entry *jobEntry, g *cluster.TaskGroup) int {
	job := entry.job
	nodes, done := map[cluster.ID]bool{}, map[cluster.ID]bool{}
	indexes := map[int32]bool{} // that are done
	for _, slot := range entry.slots {
		a := c.allocs.at(slot)
		if a.TaskGroup != g.Name || a.Job.CreateIndex != job.CreateIndex {
			continue
		}
		if job.RunsToEnd() && a.ClientStatus == cluster.ClientComplete && a.Job.Version == job.Version {
			indexes[a.Index], done[a.NodeID] = true, true
		} else if !a.Terminal() {
			nodes[a.NodeID] = true
		}
	}
	if !job.OnEveryNode() {
		return max(g.Count-len(indexes), 0)
	}
	if g.Count > 0 {
		c.eachFeasibleNode(job, g, func(id cluster.ID) { nodes[id] = true })
	}
	for id := range done {
		delete(nodes, id)
	}
	return len(nodes)
}

// fullUsage is what a job takes of which nothing has run.
func (c *stateData) fullUsage(job *cluster.Job) cluster.Claim {
	var total cluster.Claim
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		count := g.Count
		if job.OnEveryNode() && count > 0 {
			count = 0
			c.eachFeasibleNode(job, g, func(cluster.ID) { count++ })
		}
		total = total.Plus(g.Claim(count))
	}
	return total
}

// eachFeasibleNode calls f for each node that could run the group.
func (c *stateData) eachFeasibleNode(job *cluster.Job, g *cluster.TaskGroup, f func(cluster.ID)) {
	fits := job.MayRun(g)
	for id, number := range c.nodeNumbers.all() {
		if node := c.nodes.at(number).node; node != nil && fits(node) {
			f(id)
		}
	}
}

func (c *Ruled) encode(e *encoder) {
	e.byte(byte(c.Change.kind()))
	e.byte(versionOf(c.Change))
	c.Change.encode(e)
}

func (c *Ruled) decode(d *decoder) {
	kind, version := Kind(d.byte()), d.byte()
	switch kind {
	case KindRegisterJob, KindScaleJob, KindLaunchJob, KindStopAllocs:
	default:
		d.fail("%s is not subject to namespace rules", kind)
		return
	}
	if version == 0 || version > kinds[kind].version {
		d.fail("%s has version %d, this release supports up to %d", kind, version, kinds[kind].version)
		return
	}
	c.Change, d.version = kinds[kind].make(), version
	c.Change.decode(d)
}
