// Package replicastest provides a state store with nodes, jobs and replicated volumes, for tests.
package replicastest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// The nodes a, b and c.
var (
	A, B, C = cluster.ID{0xa}, cluster.ID{0xb}, cluster.ID{0xc}
)

// Cluster is a state store without Raft. Its methods are not safe for concurrent use.
type Cluster struct {
	*state.Store
	T   *testing.T
	Now time.Time
	ids uint32
}

// New returns a cluster of three nodes that can replicate, each with 10 GiB of space.
func New(t *testing.T) *Cluster {
	c := &Cluster{Store: state.New(), T: t, Now: time.Date(2030, 1, 10, 12, 0, 0, 0, time.UTC)}
	for _, id := range []cluster.ID{A, B, C} {
		c.Register(id, func(*cluster.Node) {})
	}
	return c
}

// NewID returns a unique ID.
func (c *Cluster) NewID() cluster.ID {
	c.ids++
	return cluster.IDFrom([16]byte{1}, c.ids)
}

// Try applies a command.
func (c *Cluster) Try(command state.Command) (state.Result, error) {
	entry, err := state.EncodeTyped(func() bool { return true }, command)
	c.Must(err)
	results, err := c.Store.Apply(c.Snapshot().Index()+1, entry)
	c.Must(err)
	return results[0], results[0].Err
}

// Commit applies a command that must succeed.
func (c *Cluster) Commit(command state.Command) {
	c.T.Helper()
	_, err := c.Try(command)
	c.Must(err)
}

// Must fails the test after an error.
func (c *Cluster) Must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// Register registers a ready node, as edit has changed it.
func (c *Cluster) Register(id cluster.ID, edit func(*cluster.Node)) {
	n := &cluster.Node{ID: id, Name: fmt.Sprintf("%x", id[0]), Datacenter: "dc1", NodePool: "default", SchedulingEligibility: cluster.NodeEligible,
		Attributes: map[string]string{cluster.AttributeDynamicVolumes: "1", cluster.AttributeReplication: "8.4", cluster.AttributeShares: "nfs,smb"},
		Drivers:    map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 8000, 10<<10
	edit(n)
	c.Commit(&state.RegisterNode{Node: n})
	c.Commit(&state.NodeStatus{ID: id, Status: cluster.NodeStatusReady})
}

// Spread selects the spread algorithm.
func (c *Cluster) Spread() {
	swap, err := c.Snapshot().PutSchedulerConfig(cluster.SchedulerConfig{SchedulerAlgorithm: cluster.AlgorithmSpread})
	c.Must(err)
	c.Commit(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
}

// Down marks a node as down.
func (c *Cluster) Down(id cluster.ID) {
	c.Commit(&state.NodeStatus{ID: id, Status: cluster.NodeStatusDown})
}

// Add stores a healthy replicated volume of 1 GiB.
func (c *Cluster) Add(name string, primary, secondary cluster.ID) {
	r := &cluster.Replication{Revision: 1, Formatted: true, Minor: int(c.ids), Primary: primary}
	inSync := cluster.DRBDState{Disk: cluster.DiskUpToDate, PeerDisk: cluster.DiskUpToDate, Connection: cluster.ConnectionConnected}
	for _, node := range []cluster.ID{primary, secondary} {
		r.Replicas = append(r.Replicas, cluster.Replica{ID: c.NewID(), NodeID: node, State: cluster.ReplicaCurrent,
			Status: cluster.ReplicaStatus{DRBDState: inSync}})
	}
	r.Replicas[0].Status.MountPath = "/mnt"
	c.Commit(&state.SwapVolumes{Volumes: []*cluster.Volume{{ID: c.NewID(), Namespace: "default", Name: name, NodeID: primary,
		State: cluster.VolumeReady, HostPath: "/mnt", RequestedCapacityMinBytes: 1 << 30,
		ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}, Replication: r}}})
}

// AddLocal stores a local volume.
func (c *Cluster) AddLocal(name string, node cluster.ID) {
	id := c.NewID()
	c.Commit(&state.UpsertVolume{Volume: &cluster.Volume{ID: id, Namespace: "default", Name: name, NodeID: node,
		State: cluster.VolumeReady, HostPath: "/volumes/" + id.String()}})
}

// Volume returns a modifiable copy of the volume with that name, or nil.
func (c *Cluster) Volume(name string) *cluster.Volume {
	for v := range c.Snapshot().Volumes("default") {
		if v.Name == name {
			return replicas.Load(c.Snapshot(), v)
		}
	}
	return nil
}

// Save stores changed volumes as the leader does, and reports whether that changed anything.
func (c *Cluster) Save(changed ...*cluster.Volume) bool {
	command := replicas.Command(c.Snapshot(), changed, c.Now, c.NewID)
	if command != nil {
		c.Commit(command)
	}
	return command != nil
}

// Edit changes a volume's replica on a node.
func (c *Cluster) Edit(name string, node cluster.ID, edit func(*cluster.Replica)) {
	v := c.Volume(name)
	edit(v.Replication.On(node))
	c.Save(v)
}

// Disconnect has the nodes report that their replicas have lost the connection.
func (c *Cluster) Disconnect(name string, nodes ...cluster.ID) {
	for _, node := range nodes {
		c.Edit(name, node, func(r *cluster.Replica) { r.Status.Connection, r.Status.PeerDisk = cluster.ConnectionConnecting, "" })
	}
}

// Propose applies changes of the node's replica.
func (c *Cluster) Propose(name string, node cluster.ID, kinds ...arbiter.Kind) {
	c.T.Helper()
	for _, kind := range kinds {
		v := c.Volume(name)
		c.Must(replicas.Propose(v, node, arbiter.Propose(kind, v.Replication, v.Replication.On(node).ID, arbiter.Local{}), c.Now))
		c.Save(v)
	}
}

// Exclude has the primary continue without its peer.
func (c *Cluster) Exclude(name string) {
	r := c.Volume(name).Replication
	c.Disconnect(name, r.Primary, r.Secondary().NodeID)
	c.Propose(name, r.Primary, arbiter.Claim)
}

// Submit registers a service that uses the volumes, and can run on the nodes whose names are letters of nodes.
func (c *Cluster) Submit(id, nodes string, sources ...string) *cluster.Job {
	job := cluster.DefaultJob(cluster.JobTypeService)
	group := cluster.DefaultGroup(&job)
	group.Name, group.Count, group.Volumes = "app", 1, map[string]*cluster.VolumeRequest{}
	for _, source := range sources {
		group.Volumes[source] = &cluster.VolumeRequest{Type: "host", Source: source}
	}
	group.Tasks = []cluster.Task{cluster.DefaultTask(&group)}
	group.Tasks[0].Name, group.Tasks[0].Driver = "main", "raw_exec"
	job.ID, job.Namespace, job.Datacenters, job.TaskGroups = id, "default", []string{"*"}, []cluster.TaskGroup{group}
	job.Constraints = []cluster.Constraint{{LTarget: "${node.unique.name}", Operand: "regexp", RTarget: "[" + nodes + "]"}}
	c.Commit(&state.RegisterJob{Job: &job, Eval: new(job.NewEval(c.NewID(), cluster.TriggerJobRegister, c.Now))})
	return c.Snapshot().Job("default", id)
}

// Start gives a job that was just submitted an allocation with that status.
func (c *Cluster) Start(job *cluster.Job, node cluster.ID, status cluster.ClientStatus) cluster.ID {
	eval := *slices.Collect(c.Snapshot().EvalsByJob(job.Namespace, job.ID))[0]
	eval.Status = cluster.EvalComplete
	c.Commit(&state.CommitPlan{Seed: eval.ID, Plan: cluster.Plan{Namespace: job.Namespace, JobID: job.ID, CreateIndex: job.CreateIndex,
		SnapshotIndex: c.Snapshot().Index(), Eval: eval, Places: []cluster.Placement{{NodeID: node, TaskGroup: "app"}}}})
	id := slices.Collect(c.Snapshot().AllocsByEval(eval.ID))[0].ID
	c.Commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: id, ClientStatus: status}}})
	return id
}

// Expect compares the volumes with a description such as "data ab failover b, logs a local". It has each
// volume's name, its primary and secondary, and what is pending.
func (c *Cluster) Expect(want string) {
	c.T.Helper()
	var all []string
	for v := range c.Snapshot().Volumes("default") {
		r, text := v.Replication, fmt.Sprintf("%s %x", v.Name, v.Holder()[0])
		if r != nil && r.Secondary() != nil {
			text += fmt.Sprintf("%x", r.Secondary().NodeID[0])
		}
		switch {
		case r == nil:
			text += " local"
		case r.Failover:
			text += fmt.Sprintf(" failover %x", r.Target[0])
		case !r.Target.IsZero():
			text += fmt.Sprintf(" switchover %x", v.NodeID[0])
		case r.Replacement != nil:
			text += fmt.Sprintf(" rebuild %x", r.Replacement.NodeID[0])
		}
		if v.State != cluster.VolumeReady {
			text += " " + string(v.State)
		}
		all = append(all, text)
	}
	slices.Sort(all)
	if got := strings.Join(all, ", "); got != want {
		c.T.Fatalf("volumes = %q, want %q", got, want)
	}
}
