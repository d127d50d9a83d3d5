// This file finds the volumes that are used together, and where their groups can run.

package replicas

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// Set is replicated volumes that groups use together, directly or through each other. They belong on
// one pair of nodes.
type Set struct {
	Volumes []*cluster.Volume // as Load returns them; oldest first

	sn    *state.Snapshot
	users []user
}

// user is the allocations of a group that request the same volumes.
type user struct {
	job     *cluster.Job
	group   *cluster.TaskGroup
	count   int
	sources []string
}

// usersIn returns the job's users of any volumes. A group that is scaled to zero counts as one allocation.
func usersIn(job *cluster.Job) (users []user) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for index := 0; len(g.Volumes) > 0 && index < max(g.Count, 1); index++ {
			u := user{job: job, group: g, count: 1}
			for _, request := range g.Volumes {
				u.sources = append(u.sources, request.SourceFor(index))
			}
			slices.Sort(u.sources)
			if last := len(users) - 1; index > 0 && slices.Equal(users[last].sources, u.sources) {
				users[last].count = g.Count
				break
			}
			users = append(users, u)
		}
	}
	return users
}

// Sets returns the sets of all replicated volumes that are not being deleted.
func Sets(sn *state.Snapshot) (all []*Set) {
	for ns := range sn.Namespaces() {
		all = append(all, setsIn(sn, ns.Name, nil)...)
	}
	return all
}

// setOf returns the set that has v itself, which need not be stored or have a record yet.
func setOf(sn *state.Snapshot, v *cluster.Volume) *Set {
	all := setsIn(sn, v.Namespace, v)
	return all[slices.IndexFunc(all, func(s *Set) bool { return slices.Contains(s.Volumes, v) })]
}

// setsIn returns the sets of a namespace. extra, unless nil, takes the place of the volume with its name.
func setsIn(sn *state.Snapshot, namespace string, extra *cluster.Volume) (all []*Set) {
	byName := map[string]*Set{}
	add := func(v *cluster.Volume) {
		byName[v.Name] = &Set{Volumes: []*cluster.Volume{v}, sn: sn}
		all = append(all, byName[v.Name])
	}
	for v := range sn.Volumes(namespace) {
		if v.Replication != nil && v.State != cluster.VolumeUnavailable {
			add(Load(sn, v))
		}
	}
	if extra != nil {
		add(extra)
	}
	if len(all) == 0 {
		return nil
	}
	for job := range sn.Jobs(namespace, "") {
		if job.Stop || job.IsBatch() && !job.IsTemplate() && job.Status == cluster.JobStatusDead {
			continue
		}
		for _, u := range usersIn(job) {
			mergeSets(byName, u)
		}
	}
	return slices.DeleteFunc(all, func(s *Set) bool { return len(s.Volumes) == 0 })
}

// mergeSets moves the user's volumes into one set, and leaves their other sets empty.
func mergeSets(byName map[string]*Set, u user) {
	var into *Set
	for _, name := range u.sources {
		switch s := byName[name]; {
		case s == nil || s == into:
		case into == nil:
			into, s.users = s, append(s.users, u)
		default:
			for _, v := range s.Volumes {
				byName[v.Name] = into
			}
			into.Volumes, into.users, s.Volumes = append(into.Volumes, s.Volumes...), append(into.users, s.users...), nil
			lists.SortStable(into.Volumes, func(a, b *cluster.Volume) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
		}
	}
}

// some reports whether the record of any volume matches.
func (s *Set) some(match func(*cluster.Replication) bool) bool {
	return slices.ContainsFunc(s.Volumes, func(v *cluster.Volume) bool { return v.Replication != nil && match(v.Replication) })
}

// obstacle returns why the user could not run on the node if its replicated volumes were there, or "".
// s can have no volumes.
func (s *Set) obstacle(u user, n *cluster.Node) string {
	if why := scheduler.Infeasible(&cluster.Allocation{Job: u.job, TaskGroup: u.group.Name}, n); why != "" {
		return fmt.Sprintf("job %q cannot run on node %s: %s", u.job.ID, n.Name, why)
	}
	for _, name := range u.sources {
		member := slices.ContainsFunc(s.Volumes, func(v *cluster.Volume) bool { return v.Name == name })
		if !member && isLocalElsewhere(s.sn, u.job.Namespace, name, n) {
			return fmt.Sprintf("job %q also uses the local volume %q, which is not on node %s", u.job.ID, name, n.Name)
		}
	}
	return ""
}

// isLocalElsewhere reports whether a volume of that name exists, and cannot be had on the node.
func isLocalElsewhere(sn *state.Snapshot, namespace, name string, n *cluster.Node) (exists bool) {
	if hasConfigured(n, name) {
		return false
	}
	for v := range sn.Volumes(namespace) {
		if v.Name == name && (v.NodeID == n.ID || v.Replication != nil) {
			return false
		}
		exists = exists || v.Name == name
	}
	return exists || slices.ContainsFunc(slices.Collect(sn.Nodes()), func(other *cluster.Node) bool { return hasConfigured(other, name) })
}

// failoverObstacle returns why the user would not be replaced on the node after a node loss, or "".
func (s *Set) failoverObstacle(u user, n *cluster.Node) string {
	if u.group.Unique() {
		return fmt.Sprintf("job %q has disconnect { replace = false }", u.job.ID)
	}
	return s.obstacle(u, n)
}

// infeasible returns why some user cannot run on the node, regardless of capacity, or "".
func (s *Set) infeasible(n *cluster.Node) string {
	for _, u := range s.users {
		if why := s.obstacle(u, n); why != "" {
			return why
		}
	}
	return ""
}

// exhausted returns why the node lacks the capacity for the set's services, or "".
func (s *Set) exhausted(n *cluster.Node) string {
	free := n.Schedulable().Minus(s.sn.Usage(n.ID).Capacity)
	for a := range s.sn.AllocsByNode(n.ID) {
		if a.Occupies() && slices.ContainsFunc(s.users, func(u user) bool { return u.has(a) }) {
			free = free.Plus(a.Group().Resources())
		}
	}
	for _, u := range s.users {
		if u.job.IsBatch() {
			continue
		}
		need := u.group.QuotaUsage(u.count).Capacity
		if resource := free.Lacking(need); resource != "" {
			return fmt.Sprintf("node %s has too little free %s for job %q", n.Name, resource, u.job.ID)
		}
		free = free.Minus(need)
	}
	return ""
}

// has reports whether the allocation is one of the user's.
func (u user) has(a *cluster.Allocation) bool {
	if a.Job.Key() != u.job.Key() || a.TaskGroup != u.group.Name {
		return false
	}
	for _, request := range u.group.Volumes {
		if !slices.Contains(u.sources, request.SourceFor(int(a.Index))) {
			return false
		}
	}
	return true
}

// unfit returns why the users cannot start on the node now, or "".
func (s *Set) unfit(id cluster.ID) string {
	if why := unavailable(s.sn, id); why != "" {
		return why
	}
	return cmp.Or(s.infeasible(s.sn.Node(id)), s.exhausted(s.sn.Node(id)))
}

// unavailable returns why the node accepts no allocations, or "".
func unavailable(sn *state.Snapshot, id cluster.ID) string {
	switch n := sn.Node(id); {
	case n == nil:
		return "node " + id.Short() + " is not in the cluster"
	case n.Status != cluster.NodeStatusReady:
		return "node " + n.Name + " is " + n.Status
	case n.DiskFailure != nil:
		return "node " + n.Name + " has a failed disk"
	case !n.Ready():
		return "node " + n.Name + " is ineligible for scheduling"
	}
	return ""
}

// FailoverObstacle returns why a user of the volume, which is in the set and has a secondary, would not
// run on that secondary's node, or "".
func (s *Set) FailoverObstacle(v *cluster.Volume) string {
	to := v.Replication.Secondary().NodeID
	why := s.unfit(to)
	for i := 0; why == "" && i < len(s.users); i++ {
		why = s.failoverObstacle(s.users[i], s.sn.Node(to))
	}
	for _, other := range s.Volumes {
		if why == "" && other.Replication.On(to) == nil {
			why = fmt.Sprintf("it is used with volume %q, which has no replica on node %s", other.Name, NodeName(s.sn, to))
		}
	}
	return why
}

// JobObstacles returns, by group, why a group that uses a replicated volume has no second node to run on.
func JobObstacles(sn *state.Snapshot, job *cluster.Job) map[string]string {
	obstacles, s := map[string]string{}, &Set{sn: sn}
	for _, u := range usersIn(job) {
		all := slices.Collect(sn.Volumes(job.Namespace))
		at := slices.IndexFunc(all, func(v *cluster.Volume) bool { return v.Replication != nil && slices.Contains(u.sources, v.Name) })
		if at < 0 {
			continue
		}
		feasible, example := 0, ""
		for n := range sn.Nodes() {
			if n.Attributes[cluster.AttributeReplication] == "" {
				continue
			}
			if why := s.failoverObstacle(u, n); why == "" {
				feasible++
			} else if example == "" || all[at].Replication.On(n.ID) != nil {
				example = why
			}
		}
		if feasible < 2 && example != "" {
			obstacles[u.group.Name] = example
		}
	}
	return obstacles
}
