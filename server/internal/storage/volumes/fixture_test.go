package volumes

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

var nodeA, nodeB, nodeC = cluster.ID{0xa}, cluster.ID{0xb}, cluster.ID{0xc}

// testCluster is a Core without Raft and a NodeClient, for the nodes a, b and c.
type testCluster struct {
	t       *testing.T
	store   *state.Store
	manager *Manager
	nodeErr error // the result of every request to a node
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, store: state.New()}
	c.manager = NewManager(c, c, slog.New(slog.DiscardHandler))
	c.register(nodeA, "a")
	c.register(nodeB, "b")
	c.register(nodeC, "c")
	return c
}

func (c *testCluster) Snapshot() *state.Snapshot { return c.store.Snapshot() }
func (c *testCluster) Store() *state.Store       { return c.store }

func (c *testCluster) Apply(_ context.Context, command state.Command) (state.Result, error) {
	entry, err := state.EncodeTyped(func() bool { return true }, command)
	if err != nil {
		return state.Result{}, err
	}
	results, err := c.store.Apply(c.Snapshot().Index()+1, entry)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], results[0].Err
}

func (c *testCluster) Share(context.Context, cluster.ID, api.ShareOperation) (cluster.ShareIdentity, error) {
	return cluster.ShareIdentity{}, c.nodeErr
}

func (c *testCluster) Create(_ context.Context, _ cluster.ID, v *cluster.Volume) (*cluster.Volume, error) {
	return new(*v), c.nodeErr
}

func (c *testCluster) Update(_ context.Context, _ cluster.ID, v *cluster.Volume) (*cluster.Volume, error) {
	return new(*v), c.nodeErr
}

func (c *testCluster) Delete(context.Context, cluster.ID, *cluster.Volume) error { return c.nodeErr }

func (c *testCluster) mustApply(command state.Command) {
	c.t.Helper()
	if _, err := c.Apply(c.t.Context(), command); err != nil {
		c.t.Fatalf("apply %T: %v", command, err)
	}
}

// register registers a ready node that has the volumes on its disk.
func (c *testCluster) register(id cluster.ID, name string, onDisk ...cluster.Volume) {
	n := &cluster.Node{ID: id, Name: name, Datacenter: "dc1", NodePool: "default", SchedulingEligibility: cluster.NodeEligible,
		Attributes: map[string]string{cluster.AttributeDynamicVolumes: "1"}}
	n.NodeResources.Disk.DiskMB = 50000
	c.mustApply(&state.RegisterNode{Node: n.WithVolumeCopies(onDisk)})
	c.mustApply(&state.NodeStatus{ID: id, Status: cluster.NodeStatusReady})
}

func (c *testCluster) markDown(node cluster.ID) {
	c.mustApply(&state.NodeStatus{ID: node, Status: cluster.NodeStatusDown})
}

// addData stores the ready volume "data" on node a.
func (c *testCluster) addData() *cluster.Volume {
	v := &cluster.Volume{ID: cluster.ID{1}, Namespace: "default", Name: "data", NodeID: nodeA, State: cluster.VolumeReady}
	c.mustApply(&state.UpsertVolume{Volume: v})
	return c.Snapshot().Volume(v.ID)
}

// checkVolumes compares the stored volumes with a list such as "ready on a, pending on b".
func (c *testCluster) checkVolumes(want string) {
	c.t.Helper()
	var all []string
	for v := range c.Snapshot().Volumes(cluster.AllNamespaces) {
		text := fmt.Sprintf("%s on %s", v.State, replicas.NodeName(c.Snapshot(), v.NodeID))
		if v.Move != nil {
			text += " moving to " + replicas.NodeName(c.Snapshot(), v.Move.To)
		}
		all = append(all, text)
	}
	slices.Sort(all)
	if got := strings.Join(all, ", "); got != want {
		c.t.Errorf("volumes = %q, want %q", got, want)
	}
}

// checkError checks that err contains want, or is nil if want is empty.
func checkError(t *testing.T, err error, want string) {
	t.Helper()
	switch {
	case want == "" && err != nil:
		t.Errorf("error = %v, want none", err)
	case !strings.Contains(fmt.Sprint(err), want):
		t.Errorf("error = %v, want one with %q", err, want)
	}
}
