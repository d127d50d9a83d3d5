package volumes

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
)

// These tests cover the guards before the requests that delete or overwrite data, and before a volume
// is abandoned.

// guardedCluster is a Core and a NodeClient that records the deletions on nodes.
type guardedCluster struct {
	replicatedCluster
	deletions []string
	nodeErr   error  // the result of a deletion
	onCreate  func() // may be nil
}

func (c *guardedCluster) Create(_ context.Context, _ cluster.ID, v *cluster.Volume) (*cluster.Volume, error) {
	if c.onCreate != nil {
		c.onCreate()
	}
	return v, nil
}

func (c *guardedCluster) Delete(_ context.Context, node cluster.ID, v *cluster.Volume) error {
	c.deletions = append(c.deletions, fmt.Sprintf("%s on %x", c.Snapshot().Volume(v.ID).State, node[0]))
	return c.nodeErr
}

func (c *guardedCluster) Share(_ context.Context, _ cluster.ID, op api.ShareOperation) (cluster.ShareIdentity, error) {
	if op.Action == api.ShareDelete {
		c.deletions = append(c.deletions, fmt.Sprintf("%s in %q, must exist: %t", op.Volume.State, op.Directory, op.MustExist))
	}
	return cluster.ShareIdentity{}, nil
}

// change stores a change of the volume "data".
func (c *guardedCluster) change(edit func(*cluster.Volume)) {
	v := shares.Edit(c.Snapshot(), c.Volume("data")).Volume
	edit(v)
	c.Commit(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
}

func (c *guardedCluster) addShared() {
	c.Commit(&state.SetMeta{Key: metakey.ClassPrefix + "nas", Value: []byte(`{"Name": "nas"}`)})
	c.AddShared("data")
}

func (c *guardedCluster) startTask() {
	c.Start(c.Submit("db", "abc", "data"), nodeA, cluster.ClientRunning)
}

// expectDeletions compares the requests to nodes, each with the state that the volume then had.
func (c *guardedCluster) expectDeletions(want string) {
	c.T.Helper()
	if got := strings.Join(c.deletions, "; "); got != want {
		c.T.Errorf("deletions = %q, want %q", got, want)
	}
}

func (c *guardedCluster) delete(v *cluster.Volume, force bool, wantErr, wantDeletions string) {
	c.T.Helper()
	_, err := c.manager.Delete(c.T.Context(), v, force, "")
	checkError(c.T, err, wantErr)
	c.expectDeletions(wantDeletions)
}

func runGuarded(t *testing.T, scenarios map[string]func(*guardedCluster)) {
	for name, run := range scenarios {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &guardedCluster{replicatedCluster: replicatedCluster{Cluster: replicastest.New(t)}}
				c.manager = NewManager(c, c, slog.New(slog.DiscardHandler))
				run(c)
			})
		})
	}
}

func classMove(phase cluster.ClassMovePhase) func(*cluster.Volume) {
	return func(v *cluster.Volume) {
		v.ClassMove = &cluster.ClassMove{ID: cluster.ID{5}, Phase: phase, Class: "nas", Directory: "copy",
			Share: &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/export"}}
	}
}

func TestDataIsDeletedOnlyOfAnUnusedVolume(t *testing.T) {
	runGuarded(t, map[string]func(*guardedCluster){
		"local": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.delete(c.Volume("data"), false, "", "unavailable on a")
		},
		"forced": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.delete(c.Volume("data"), true, "", "")
		},
		"node is off": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.nodeErr = cluster.Errorf(cluster.CodeUnavailable, "no route to host")
			c.delete(c.Volume("data"), false, "`cluster volume delete -force "+c.Volume("data").ID.Short()+"`", "unavailable on a")
		},
		"in use": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.startTask()
			c.delete(c.Volume("data"), false, "stop the job first", "")
			c.delete(c.Volume("data"), true, "stop the job first", "")
		},
		"changing its class": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.change(classMove(cluster.MoveCopying))
			c.delete(c.Volume("data"), false, "moving to class", "")
		},
		"primary refuses": func(c *guardedCluster) {
			c.Add("data", nodeA, nodeB)
			c.nodeErr = cluster.Errorf(cluster.CodeRejected, "it is in use")
			c.delete(c.Volume("data"), false, "in use", "unavailable on a")
		},
		"shared": func(c *guardedCluster) {
			c.addShared()
			c.delete(c.Volume("data"), false, "", `unavailable in "data", must exist: true`)
		},
		"registered share": func(c *guardedCluster) {
			c.addShared()
			c.change(func(v *cluster.Volume) { v.Class, v.Sharing.Directory = "", "" })
			c.delete(c.Volume("data"), false, "", "")
		},
		"shared, and a move has begun meanwhile": func(c *guardedCluster) {
			c.addShared()
			before := c.Volume("data")
			c.change(classMove(cluster.MoveCopying))
			c.delete(before, false, "moving to class", "")
		},
		"shared, and local meanwhile": func(c *guardedCluster) {
			c.addShared()
			before := c.Volume("data")
			c.change(func(v *cluster.Volume) { v.Class, v.Share, v.Sharing = "", nil, nil })
			c.delete(before, false, "another class meanwhile", "")
		},
		"shared, with another volume inside": func(c *guardedCluster) {
			c.addShared()
			c.AddShared("data/data/inner")
			c.delete(c.Volume("data"), false, "would be lost", "")
		},
	})
}

func TestSecondaryIsKeptIfItsNodeMayHoldTheDataAgain(t *testing.T) {
	after := func(want string, change func(*cluster.Volume)) func(*guardedCluster) {
		return func(c *guardedCluster) {
			c.Add("data", nodeA, nodeB)
			before := c.Volume("data")
			c.change(func(v *cluster.Volume) {
				v.Replication = nil
				change(v)
			})
			c.manager.deleteSecondaries(c.T.Context(), before)
			c.expectDeletions(want)
		}
	}
	runGuarded(t, map[string]func(*guardedCluster){
		"local":       after("ready on b", func(*cluster.Volume) {}),
		"moved there": after("", func(v *cluster.Volume) { v.NodeID = nodeB }),
		"moving":      after("", func(v *cluster.Volume) { v.Move = &cluster.VolumeMove{From: nodeA, To: nodeB} }),
		"replicated again": after("", func(v *cluster.Volume) {
			v.Replication = &cluster.Replication{Primary: nodeA, Replicas: []cluster.Replica{{NodeID: nodeA}}}
		}),
	})
}

func TestCopyOfAMoveIsRemovedOnlyInItsCleanup(t *testing.T) {
	remove := func(phase cluster.ClassMovePhase, move cluster.ID, want string) func(*guardedCluster) {
		return func(c *guardedCluster) {
			c.addShared()
			c.change(classMove(phase))
			loop := &shareLoop{Manager: c.manager}
			c.Must(loop.removeUnusedCopy(c.T.Context(), c.Volume("data"), shareCall{node: nodeA, move: move}))
			c.expectDeletions(want)
		}
	}
	runGuarded(t, map[string]func(*guardedCluster){
		"cleanup":      remove(cluster.MoveCleanup, cluster.ID{5}, `ready in "copy", must exist: false`),
		"copying":      remove(cluster.MoveFinal, cluster.ID{5}, ""),
		"another move": remove(cluster.MoveCleanup, cluster.ID{6}, ""),
	})
}

func TestVolumeIsAbandonedOnlyIfItIsLost(t *testing.T) {
	refused := func(c *guardedCluster, wantErr string) {
		c.T.Helper()
		v := c.Volume("data")
		_, err := c.manager.Replace(c.T.Context(), v, cluster.ID{})
		checkError(c.T, err, wantErr)
		if c.Snapshot().Volume(v.ID) == nil {
			c.T.Error("the volume was abandoned")
		}
	}
	runGuarded(t, map[string]func(*guardedCluster){
		"node returns during the replacement": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.Down(nodeA)
			c.onCreate = func() { c.Register(nodeA, func(*cluster.Node) {}) }
			refused(c, "removes the unused replacement")
		},
		"task is not fenced yet": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			job := *c.Submit("template", "abc", "data")
			job.ID, job.TaskGroups = "db", slices.Clone(job.TaskGroups)
			job.TaskGroups[0].Disconnect = &cluster.DisconnectStrategy{StopOnClientAfter: time.Minute}
			c.Commit(&state.RegisterJob{Job: &job, Eval: new(job.NewEval(c.NewID(), cluster.TriggerJobRegister, c.Now))})
			c.Start(c.Snapshot().Job("default", "db"), nodeA, cluster.ClientRunning)
			c.Down(nodeA)
			refused(c, "stop_on_client_after")
		},
		"changing its class": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.change(classMove(cluster.MoveFinal))
			c.Down(nodeA)
			refused(c, "moving to class")
		},
		"another node reaches the share": func(c *guardedCluster) {
			c.addShared()
			c.Unreachable(nodeA, "data")
			refused(c, "reaches its data")
		},
	})
}

func TestSnapshotRestoreDropsOnlyVolumesThatWereReplaced(t *testing.T) {
	for name, test := range map[string]struct {
		newer cluster.Volume // exists before the restore
		want  string
	}{
		"replaced":          {cluster.Volume{Name: "data", RestoreTarget: true, CreateTime: 2}, ""},
		"not a replacement": {cluster.Volume{Name: "data", CreateTime: 2}, "ready on a"},
		"older replacement": {cluster.Volume{Name: "data", RestoreTarget: true}, "ready on a"},
		"another name":      {cluster.Volume{Name: "logs", RestoreTarget: true, CreateTime: 2}, "ready on a"},
	} {
		t.Run(name, func(t *testing.T) {
			before, c := newTestCluster(t), newTestCluster(t)
			test.newer.ID, test.newer.Namespace, test.newer.NodeID = cluster.ID{2}, "default", nodeB
			test.newer.State = cluster.VolumeReady
			before.mustApply(&state.UpsertVolume{At: test.newer.CreateTime, Volume: &test.newer})
			c.addData()
			c.manager.DropSuperseded(t.Context(), before.Snapshot())
			c.checkVolumes(test.want)
		})
	}
}

func TestRestoreIsRefusedDuringAnotherOperation(t *testing.T) {
	check := func(wantErr string, change func(*cluster.Volume)) func(*guardedCluster) {
		return func(c *guardedCluster) {
			c.Add("data", nodeA, nodeB)
			v := c.Volume("data")
			change(v)
			checkError(c.T, checkRecover(c.Snapshot(), RecoverRequest{Volume: v}), wantErr)
		}
	}
	runGuarded(t, map[string]func(*guardedCluster){
		"cleanup of a move": check("", classMove(cluster.MoveCleanup)),
		"class move":        check("being moved to another class", classMove(cluster.MoveCopying)),
		"switchover":        check("being moved to another node", func(v *cluster.Volume) { v.Replication.MoveTo = nodeB }),
		"deletion":          check("being deleted", func(v *cluster.Volume) { v.State = cluster.VolumeUnavailable }),
		"lost with replace": func(c *guardedCluster) {
			c.AddLocal("data", nodeA)
			c.Down(nodeA)
			req := RecoverRequest{Volume: c.Volume("data")}
			req.Lost, req.Replace = true, true
			checkError(c.T, checkRecover(c.Snapshot(), req), "cannot be combined")
		},
	})
}

// After the final pass, the source gives up its data.
func TestOnlyTheDestinationReadsAMovingVolume(t *testing.T) {
	v := &cluster.Volume{NodeID: nodeA, Move: &cluster.VolumeMove{From: nodeA, To: nodeB}}
	for _, test := range []struct {
		owner, reader cluster.ID
		final         bool
		wantErr       string
	}{
		{nodeA, nodeB, false, ""}, {nodeB, nodeB, true, ""},
		{nodeA, nodeB, true, "not being moved"}, {nodeB, nodeC, true, "not being moved"},
	} {
		v.NodeID = test.owner
		_, err := MoveSource(v, test.reader, test.final)
		checkError(t, err, test.wantErr)
	}
}
