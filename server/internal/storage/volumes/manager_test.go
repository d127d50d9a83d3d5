package volumes

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// TestOperationsConvergeAfterNodeErrors checks the state after a node has failed a request, and
// after the operation is repeated.
func TestOperationsConvergeAfterNodeErrors(t *testing.T) {
	operations := map[string]func(*testCluster, *cluster.Volume) error{
		"create": func(c *testCluster, _ *cluster.Volume) error {
			want := &cluster.Volume{Namespace: "default", Name: "logs", NodeID: nodeB, State: cluster.VolumePending}
			_, err := c.manager.Provision(t.Context(), want, func() {})
			return err
		},
		"delete": func(c *testCluster, v *cluster.Volume) error {
			_, err := c.manager.Delete(t.Context(), v, false, "")
			return err
		},
		"move": func(c *testCluster, v *cluster.Volume) error {
			_, err := c.manager.Move(t.Context(), v, nodeB)
			return err
		},
		"replace": func(c *testCluster, v *cluster.Volume) error {
			c.markDown(nodeA)
			_, err := c.manager.Replace(t.Context(), v, cluster.ID{})
			return err
		},
	}
	for _, test := range []struct {
		operation              string
		code                   cluster.Code
		afterError, afterRetry string
	}{
		{"create", cluster.CodeRejected, "ready on a", "ready on a, ready on b"},
		{"create", cluster.CodeUnavailable, "pending on b, ready on a", "ready on a, ready on b"},
		{"delete", cluster.CodeRejected, "ready on a", ""},
		{"delete", cluster.CodeUnavailable, "unavailable on a", ""},
		{"move", cluster.CodeRejected, "ready on a", "ready on a moving to b"},
		{"move", cluster.CodeUnavailable, "ready on a", "ready on a moving to b"},
		{"replace", cluster.CodeRejected, "ready on a", "ready on b"},
		{"replace", cluster.CodeUnavailable, "pending on b, ready on a", "ready on b"},
	} {
		t.Run(test.operation+"/"+string(test.code), func(t *testing.T) {
			c := newTestCluster(t)
			v, run := c.addData(), operations[test.operation]
			c.nodeErr = cluster.Errorf(test.code, "injected error")
			checkError(t, run(c, v), "injected error")
			c.checkVolumes(test.afterError)
			c.nodeErr = nil
			checkError(t, run(c, c.Snapshot().Volume(v.ID)), "")
			c.checkVolumes(test.afterRetry)
		})
	}
}

func TestOnlyDestinationAdvancesMoveInOrder(t *testing.T) {
	c := newTestCluster(t)
	v := c.addData()
	_, err := c.manager.Move(t.Context(), v, nodeB)
	checkError(t, err, "")
	for _, report := range []struct {
		node cluster.ID
		step cluster.VolumeStep
		want string
	}{
		{nodeC, cluster.VolumeTake, "ready on a moving to b"},
		{nodeB, cluster.VolumeHave, "ready on a moving to b"},
		{nodeB, cluster.VolumeTake, "ready on b moving to b"},
		{nodeA, cluster.VolumeHave, "ready on b moving to b"},
		{nodeB, cluster.VolumeHave, "ready on b"},
	} {
		_, err := c.manager.AdvanceMove(t.Context(), c.Snapshot().Volume(v.ID), report.node, report.step, "/new")
		checkError(t, err, "")
		c.checkVolumes(report.want)
	}
}

func TestMoveToAThirdNodeNamesTheCommandThatCancels(t *testing.T) {
	c := newTestCluster(t)
	v := c.addData()
	_, err := c.manager.Move(t.Context(), v, nodeB)
	checkError(t, err, "")
	_, err = c.manager.Move(t.Context(), c.Snapshot().Volume(v.ID), nodeC)
	checkError(t, err, "`cluster volume move -cancel "+v.ID.Short()+"`")
	c.checkVolumes("ready on a moving to b")
}
