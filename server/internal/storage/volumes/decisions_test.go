package volumes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
)

func TestPlanPlacement(t *testing.T) {
	c := newTestCluster(t)
	data := c.addData()
	c.register(nodeA, "a", cluster.Volume{ID: cluster.ID{2}, Namespace: "default", Name: "old"})
	for name, test := range map[string]struct {
		request cluster.Volume
		want    string
	}{
		"new name":                   {cluster.Volume{Name: "logs"}, "on a, exists false"},
		"existing name":              {cluster.Volume{Name: "data"}, "on a, exists true"},
		"existing name, other node":  {cluster.Volume{Name: "data", NodeID: nodeC}, "on c, exists false"},
		"avoids an old copy":         {cluster.Volume{Name: "old"}, "on b, exists false"},
		"named node has an old copy": {cluster.Volume{Name: "old", NodeID: nodeA}, "on a, exists false"},
		"rename":                     {cluster.Volume{Name: "logs", ID: data.ID}, "cannot be renamed"},
		"other path":                 {cluster.Volume{Name: "data", HostPath: "/srv"}, "already has a volume"},
		"same short ID":              {cluster.Volume{Name: "data", ID: cluster.ID{0: 1, 15: 1}}, "backups would replace"},
	} {
		test.request.Namespace = "default"
		v, exists, err := planPlacement(c.Snapshot(), &test.request, cluster.ID{9})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("on %s, exists %t", replicas.NodeName(c.Snapshot(), v.NodeID), exists)
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: placement = %q, want %q", name, got, test.want)
		}
	}
}

func TestSpreadKeepsTheVolumesOfAJobTogether(t *testing.T) {
	w := replicastest.New(t)
	w.Spread()
	w.AddLocal("data", replicastest.A)
	w.Submit("db", "abc", "data", "logs")
	w.AddLocal("unused", replicastest.C)
	for name, want := range map[string]cluster.ID{"logs": replicastest.A, "other": replicastest.B, "restored": replicastest.C} {
		request := &cluster.Volume{Namespace: "default", Name: name, RestoreTarget: name == "restored"}
		v, _, err := planPlacement(w.Snapshot(), request, w.NewID())
		if w.Must(err); v.NodeID != want {
			t.Errorf("volume %s is on node %s, want %s", name, v.NodeID, want)
		}
	}
}

func TestOperationsDependOnVolumeStatus(t *testing.T) {
	move := &cluster.VolumeMove{From: nodeA, To: nodeB}
	for name, test := range map[string]struct {
		down                             bool
		move                             *cluster.VolumeMove
		deleteErr, updateErr, replaceErr string
	}{
		"available":      {replaceErr: "not down"},
		"lost":           {down: true, updateErr: "is down"},
		"moving":         {move: move, deleteErr: "moved to node b", updateErr: "being moved", replaceErr: "not down"},
		"lost in a move": {down: true, move: move, deleteErr: "being moved", updateErr: "being moved", replaceErr: "cancel that"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t)
			v := *c.addData()
			if v.Move = test.move; test.down {
				c.markDown(nodeA)
			}
			sn := c.Snapshot()
			checkError(t, checkDelete(sn, &v, false), test.deleteErr)
			checkError(t, checkDelete(sn, &v, true), "")
			checkError(t, checkReplaceable(sn, &v), test.replaceErr)
			_, err := planUpdate(sn, &v, &cluster.Volume{RequestedCapacityMinBytes: 1})
			checkError(t, err, test.updateErr)
		})
	}
}

func TestMoveNeedsBothNodes(t *testing.T) {
	c := newTestCluster(t)
	v := c.addData()
	c.markDown(nodeC)
	checkError(t, checkMove(c.Snapshot(), v, nodeB), "")
	checkError(t, checkMove(c.Snapshot(), v, nodeC), "not eligible")
	c.markDown(nodeA)
	checkError(t, checkMove(c.Snapshot(), v, nodeB), "node a has the data but is unreachable")
}
