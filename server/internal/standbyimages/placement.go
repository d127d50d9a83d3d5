// Package standbyimages chooses the nodes that keep a copy of each service's registry images, so that
// a failover needs no registry. The choice is a pure function of the state and gossip. Nothing is
// stored: the leader sends each node its list, and any server can answer a node's queries.
//
// # The path of a standby image
//
//  1. After a service's task has started, its node (agent/internal/imagedist) records the image for
//     the job. For a private image, it first has the registry accept the task's credentials.
//  2. The leader chooses a standby node by rendezvous hashing (server/internal/standbyimages), and
//     sends that node its list. Nothing is written to Raft, and nodes do not poll for lists.
//  3. The standby node requests the layers from the first node, which asks a server whether it may
//     have them.
//  4. A node keeps a recorded image until a server confirms that the job no longer needs it there.
package standbyimages

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// View answers questions about one snapshot. It is not safe for concurrent use.
type View struct {
	sn      *state.Snapshot
	members map[cluster.ID]cluster.Member
	nodes   []*cluster.Node                         // those that are ready, and keep standby images
	volumes map[string]map[string][]*cluster.Volume // by namespace and name; filled on demand
}

// NewView returns the view of a snapshot. members may be nil.
func NewView(sn *state.Snapshot, members map[cluster.ID]cluster.Member) *View {
	v := &View{sn: sn, members: members, volumes: map[string]map[string][]*cluster.Volume{}}
	for n := range sn.Nodes() {
		if takesPart(n) {
			v.nodes = append(v.nodes, n)
		}
	}
	return v
}

func takesPart(n *cluster.Node) bool {
	return n != nil && n.Status == cluster.NodeStatusReady && n.Attributes[cluster.AttributeStandbyImages] == "true"
}

// Assignments returns the standby images of each node that has any, in a stable order.
func (v *View) Assignments() map[cluster.ID][]api.StandbyImage {
	all := map[cluster.ID][]api.StandbyImage{}
	if len(v.nodes) > 0 {
		for job := range v.sn.Jobs(cluster.AllNamespaces, "") {
			v.assign(job, all)
		}
	}
	return all
}

// assign adds the standby images of a job to byNode.
func (v *View) assign(job *cluster.Job, byNode map[cluster.ID][]api.StandbyImage) {
	if job.Stop || job.Type != cluster.JobTypeService {
		return
	}
	images, users := v.imagesInUse(job)
	for _, image := range images {
		if pushed, _ := v.sn.Image(image.Namespace, cluster.QualifyImageName(image.Image)); pushed != nil {
			continue // two nodes store it already
		}
		covered := map[cluster.ID]bool{}
		for _, a := range users[image] {
			covered[a.NodeID] = true
		}
		for i, a := range users[image] {
			mode := v.sn.Node(a.NodeID).Attributes[cluster.AttributeStandbyImages]
			if mode == "false" {
				continue
			}
			targets, replicated := v.replicaNodes(a)
			if !replicated && i == 0 && len(covered) == 1 {
				targets = v.standbyNode(a)
			}
			task := a.Task(image.Task)
			standby := api.StandbyImage{ServiceImage: image, Started: lastStart(task)}
			if mode == "true" {
				standby.Source = a.NodeID
			}
			for _, id := range targets {
				if !covered[id] {
					covered[id], byNode[id] = true, append(byNode[id], standby)
				}
			}
		}
	}
}

// lastStart returns when a task last started, as far as its events tell.
func lastStart(t *cluster.TaskState) int64 {
	for _, e := range slices.Backward(t.Events) {
		if e.Type == cluster.EventStarted {
			return e.Time
		}
	}
	return t.StartedAt
}

// imagesInUse returns the images that the job's live allocations have started, and those allocations.
func (v *View) imagesInUse(job *cluster.Job) (images []api.ServiceImage, users map[api.ServiceImage][]*cluster.Allocation) {
	users = map[api.ServiceImage][]*cluster.Allocation{}
	for a := range v.sn.AllocsByJob(job.Namespace, job.ID) {
		for _, task := range a.TaskStates {
			name := imageOf(a.Group(), task.Name)
			if name == "" || task.StartedAt == 0 || !v.isLive(a) {
				continue
			}
			image := api.ServiceImage{Namespace: job.Namespace, JobID: job.ID, Group: a.TaskGroup, Task: task.Name, Image: name}
			if users[image] == nil {
				images = append(images, image)
			}
			users[image] = append(users[image], a)
		}
	}
	return images, users
}

func (v *View) isLive(a *cluster.Allocation) bool {
	n := v.sn.Node(a.NodeID)
	return !a.Terminal() && n != nil && n.Alive()
}

// imageOf returns the task's image, or "" if a copy is of no use to it. g may be nil.
func imageOf(g *cluster.TaskGroup, task string) string {
	if g == nil {
		return ""
	}
	t := g.Task(task)
	if t == nil || !t.HasImage() || t.Config["load"] != nil || t.Config["force_pull"] == true {
		return ""
	}
	name, _ := t.Config["image"].(string)
	return name
}

func (v *View) volumesNamed(namespace, name string) []*cluster.Volume {
	if v.volumes[namespace] == nil {
		v.volumes[namespace] = map[string][]*cluster.Volume{}
		for volume := range v.sn.Volumes(namespace) {
			v.volumes[namespace][volume.Name] = append(v.volumes[namespace][volume.Name], volume)
		}
	}
	return v.volumes[namespace][name]
}

// replicaNodes returns the nodes that have a replica of the allocation's volumes and could run it.
func (v *View) replicaNodes(a *cluster.Allocation) (nodes []cluster.ID, replicated bool) {
	for _, request := range a.Group().Volumes {
		for _, volume := range v.volumesNamed(a.Namespace(), request.SourceFor(int(a.Index))) {
			if volume.Replication == nil {
				continue
			}
			replicated = true
			for _, replica := range volume.Replication.Replicas {
				if n := v.sn.Node(replica.NodeID); takesPart(n) && v.couldRun(a)(n) {
					nodes = append(nodes, n.ID)
				}
			}
		}
	}
	return nodes, replicated
}

// couldRun returns a test for the nodes that could run the allocation. It ignores their current
// load, so that copies do not move with every placement.
func (v *View) couldRun(a *cluster.Allocation) func(*cluster.Node) bool {
	g := a.Group()
	feasible, need := scheduler.Feasibility(a.Job, g), g.Resources()
	volumes := map[string][]*cluster.Volume{}
	for _, request := range g.Volumes {
		name := request.SourceFor(int(a.Index))
		volumes[name] = v.volumesNamed(a.Namespace(), name)
	}
	return func(n *cluster.Node) bool {
		for name, candidates := range volumes {
			if _, configured := n.HostVolume(name); !configured && !slices.ContainsFunc(candidates, func(c *cluster.Volume) bool {
				return c.Share != nil || c.NodeID == n.ID || c.Replication != nil && c.Replication.On(n.ID) != nil
			}) {
				return false
			}
		}
		return feasible(n) && n.Schedulable().Lacking(need) == ""
	}
}

// standbyNode returns at most one node. A node whose disk is filling is the last resort: it keeps a
// copy that it has, and otherwise reports that the service has none.
func (v *View) standbyNode(a *cluster.Allocation) []cluster.ID {
	couldRun := v.couldRun(a)
	usable := func(n *cluster.Node) bool { return n.ID != a.NodeID && n.Ready() && couldRun(n) }
	best := v.rank(a, 1, usable)
	if len(best) == 1 && v.isFilling(best[0]) {
		return append(v.rank(a, 1, func(n *cluster.Node) bool { return usable(n) && !v.isFilling(n.ID) }), best...)[:1]
	}
	return best
}

func (v *View) isFilling(node cluster.ID) bool {
	return slices.ContainsFunc(v.members[node].Faults, func(f cluster.NodeFault) bool {
		return f.Kind == cluster.FaultDiskSpace && f.Volume.IsZero()
	})
}

// rank returns the best count nodes that are usable. It uses rendezvous hashing by job, so the
// versions of an image meet on one node, and few copies move when a node joins or leaves.
func (v *View) rank(a *cluster.Allocation, count int, usable func(*cluster.Node) bool) (best []cluster.ID) {
	hash := fnv.New64a()
	hash.Write([]byte(a.Namespace() + "/" + a.JobID()))
	seed := hash.Sum64()
	weight := func(id cluster.ID) uint64 { // the finalizer of SplitMix64
		x := seed ^ binary.LittleEndian.Uint64(id[:8]) ^ binary.LittleEndian.Uint64(id[8:])
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		return x ^ x>>31
	}
	for _, n := range v.nodes {
		if (len(best) < count || weight(n.ID) < weight(best[count-1])) && usable(n) {
			best = append(best, n.ID)
			lists.Sort(best, func(x, y cluster.ID) int { return cmp.Compare(weight(x), weight(y)) })
			best = best[:min(len(best), count)]
		}
	}
	return best
}
