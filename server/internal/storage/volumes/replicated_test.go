package volumes

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

// replicatedCluster is a Core and a NodeClient with the volume "data" on a and b.
type replicatedCluster struct {
	*replicastest.Cluster
	NodeClient
	manager *Manager
	saved   *cluster.Volume // what a node has beside an old copy
	deleted []cluster.ID    // the nodes that were told to delete
}

func (c *replicatedCluster) Store() *state.Store { return c.Cluster.Store }

func (c *replicatedCluster) Apply(_ context.Context, command state.Command) (state.Result, error) {
	return c.Try(command)
}

func (c *replicatedCluster) Create(_ context.Context, _ cluster.ID, v *cluster.Volume) (*cluster.Volume, error) {
	return cmp.Or(c.saved, v), nil
}

func (c *replicatedCluster) Delete(_ context.Context, node cluster.ID, _ *cluster.Volume) error {
	c.deleted = append(c.deleted, node)
	return nil
}

func (c *replicatedCluster) provision(name string, count int, size int64, wantErr string) {
	c.T.Helper()
	want := &cluster.Volume{Namespace: "default", Name: name, RequestedCapacityMinBytes: size}
	if count > 0 {
		want.ReplicationSpec = &cluster.ReplicationSpec{Replicas: count}
	}
	_, err := c.manager.Provision(c.T.Context(), want, func() {})
	checkError(c.T, err, wantErr)
}

func (c *replicatedCluster) format(name string, primary cluster.ID) {
	c.Propose(name, primary, arbiter.MarkFormatted)
	c.Edit(name, primary, func(r *cluster.Replica) { r.Status.MountPath = "/mnt" })
}

// lead runs the leader's loop until it is idle.
func (c *replicatedCluster) lead() {
	ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
	defer cancel()
	c.Must(c.manager.RunReplicas(ctx))
}

func (c *replicatedCluster) fail(name string, node cluster.ID, fault string) {
	c.Edit(name, node, func(r *cluster.Replica) { r.Status.Fault, r.Status.Permanent = fault, true })
}

func (c *replicatedCluster) expectDeleted(want ...cluster.ID) {
	c.T.Helper()
	if !slices.Equal(c.deleted, want) {
		c.T.Errorf("deleted on %v, want %v", c.deleted, want)
	}
}

// oldCopy registers the node with v on its disk, and returns that as an old copy.
func (c *replicatedCluster) oldCopy(node cluster.ID, v *cluster.Volume) cluster.VolumeCopy {
	c.Register(node, func(n *cluster.Node) { *n = *n.WithVolumeCopies([]cluster.Volume{*v}) })
	copies := OldCopies(c.Snapshot(), c.Snapshot().Node(node))
	if len(copies) != 1 {
		c.T.Fatalf("old copies = %v, want one", copies)
	}
	return copies[0]
}

func TestReplicatedLifecycle(t *testing.T) {
	for name, run := range map[string]func(*testing.T, *replicatedCluster){
		"create": func(t *testing.T, c *replicatedCluster) {
			c.provision("new", 2, 1<<30, "")
			c.Expect("data ab, new ca pending")
			c.Edit("new", nodeA, func(r *cluster.Replica) { r.Status.Fault, r.Status.Permanent = "has data", true })
			c.provision("new", 2, 1<<30, "node a: has data")
			devices := &cluster.ReplicationSpec{Replicas: 2, Devices: map[string]string{"a": "/dev/sdb", "c": "/dev/sdb"}}
			_, err := c.manager.Provision(t.Context(), &cluster.Volume{Namespace: "default", Name: "new", ReplicationSpec: devices}, func() {})
			if err == nil || !strings.Contains(err.Error(), "devices cannot change") {
				t.Errorf("other devices: error = %v, want a refusal", err)
			}
			c.format("new", nodeC)
			c.Expect("data ab, new ca")
		},
		"grow": func(t *testing.T, c *replicatedCluster) {
			c.provision("data", 0, 2<<30, "")
			c.provision("data", 0, 0, "")
			c.Edit("data", nodeB, func(r *cluster.Replica) { r.Status.CapacityBytes = 2 << 30 })
			c.provision("data", 2, 1<<30, "cannot shrink")
			c.provision("data", 2, 11<<30, "MiB free")
			c.Expect("data ab")
		},
		"withdraw a growth": func(t *testing.T, c *replicatedCluster) {
			c.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.CapacityBytes = 1 << 30 })
			c.provision("data", 0, 9<<30, "")
			c.Register(nodeB, func(n *cluster.Node) { n.NodeResources.Disk.DiskMB = 1 })
			c.Edit("data", nodeB, func(r *cluster.Replica) { r.Status.Fault, r.Status.Permanent = "no space", true })
			c.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.CapacityBytes = 0 })
			c.provision("data", 0, 1<<29, "it has 1073741824 bytes, and cannot shrink")
			c.provision("data", 0, 1<<30, "")
			if size := c.Volume("data").RequestedCapacityMinBytes; size != 1<<30 {
				t.Errorf("requested size = %d, want 1 GiB again", size)
			}
			if status := c.Volume("data").Replication.On(nodeB).Status; status.Permanent {
				t.Errorf("the refusal %q of the previous size remains", status.Fault)
			}
		},
		"a request changes only its settings": func(t *testing.T, c *replicatedCluster) {
			for _, step := range []struct {
				request cluster.ReplicationSpec
				spans   bool
			}{
				{cluster.ReplicationSpec{CrossDatacenter: new(true), RebuildAfter: time.Hour}, true},
				{cluster.ReplicationSpec{}, true},
				{cluster.ReplicationSpec{CrossDatacenter: new(false)}, false},
			} {
				step.request.Replicas = 2
				done, err := c.manager.Provision(t.Context(), &cluster.Volume{Namespace: "default", Name: "data", ReplicationSpec: &step.request}, func() {})
				c.Must(err)
				if spec := done.Volume.ReplicationSpec; spec.SpansDatacenters() != step.spans || spec.RebuildAfter != time.Hour || (len(done.Warnings) > 0) != step.spans {
					t.Errorf("after %+v: %+v with warnings %q, want across datacenters and a warning = %v", step.request, spec, done.Warnings, step.spans)
				}
			}
		},
		"quota": func(t *testing.T, c *replicatedCluster) {
			limit := func(mb cluster.SizeMB) {
				swap, err := c.Snapshot().PutQuota(&cluster.QuotaSpec{Name: "q", Limits: []cluster.QuotaLimit{{
					RegionLimit: &cluster.QuotaResources{Storage: &cluster.QuotaStorage{HostVolumesMB: mb}}}}})
				c.Must(err)
				c.Commit(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
			}
			limit(3 << 10)
			c.Commit(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "default", Quota: "q"}})
			c.AddLocal("logs", nodeB)
			const refusal = "requests 2048 MB more for its two replicas (limit 3072, 2048 used, 1024 left)"
			c.provision("new", 2, 1<<30, refusal)
			c.provision("logs", 2, 1<<30, refusal)
			c.provision("data", 0, 2<<30, refusal)
			c.provision("new", 0, 2<<30, "exceeds quota")
			c.provision("logs", 0, 2<<30, "exceeds quota")
			c.Expect("data ab, logs b local")
			c.provision("data", 0, 3<<29, "")
			limit(1)
			c.provision("data", 2, 3<<29, "")
			c.provision("new", 0, 0, "")
		},
		"to replicated": func(t *testing.T, c *replicatedCluster) {
			c.AddLocal("logs", nodeB)
			alloc := c.Start(c.Submit("db", "abc", "logs"), nodeB, cluster.ClientRunning)
			c.provision("logs", 2, 1<<30, "")
			c.Expect("data ab, logs bc pending")
			if !c.Snapshot().Alloc(alloc).ServerTerminal() {
				t.Error("the conversion did not stop the allocation")
			}
			c.provision("logs", 1, 0, "")
			c.Expect("data ab, logs b local")
			c.expectDeleted(nodeC)
			c.provision("logs", 2, 1<<30, "")
			c.format("logs", nodeB)
			c.Expect("data ab, logs bc")
		},
		"the files do not fit into the replica": func(t *testing.T, c *replicatedCluster) {
			c.AddLocal("logs", nodeB)
			path := c.Volume("logs").HostPath
			var request sync.WaitGroup
			request.Go(func() {
				c.provision("logs", 2, 1<<30, "stays local and its tasks start again: node b: format: too small")
			})
			synctest.Wait()
			c.fail("logs", nodeB, "format: too small")
			c.lead()
			request.Wait()
			c.Expect("data ab, logs b local")
			c.expectDeleted(nodeC)
			c.provision("logs", 2, 2<<30, "")
			if v := c.Volume("logs"); v.HostPath != path || v.ConversionFailure != "" {
				t.Errorf("second attempt: %+v, want the original path, and no failure", v)
			}
		},
		"the files do not fit on the node": func(t *testing.T, c *replicatedCluster) {
			c.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.UsedBytes = 10 << 30 })
			c.provision("data", 1, 0, "node a has 9216 MiB free")
			c.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.UsedBytes = 1 << 30 })
			c.provision("data", 1, 0, "")
			c.fail("data", nodeA, "grow storage: the device is too small")
			c.lead()
			c.Expect("data ab pending")
			c.fail("data", nodeA, cluster.OperationExport+": the disk is full")
			c.lead()
			c.Expect("data ab")
			checkError(t, volumestatus.CheckConverted(&cluster.ReplicationSpec{Replicas: 1}, c.Volume("data")), "the disk is full")
		},
		"to local": func(t *testing.T, c *replicatedCluster) {
			c.provision("data", 1, 0, "")
			c.Expect("data ab pending")
			c.provision("data", 2, 0, "")
			c.Expect("data ab")
			c.provision("data", 1, 0, "")
			before := c.Volume("data")
			c.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.Exported, r.Status.MountPath = true, "/dir" })
			c.lead()
			c.Expect("data a local")
			c.expectDeleted(nodeB)
			if old := c.oldCopy(nodeB, before); old.ID == before.ID || old.FormerReplicaOf != before.ID || c.Volume("data").HostPath != "/dir" {
				t.Errorf("old copy %+v of %+v, want its own ID, and the exported path", old, c.Volume("data"))
			}
		},
		"a former replica blocks a move": func(t *testing.T, c *replicatedCluster) {
			c.AddLocal("logs", nodeB)
			c.provision("logs", 2, 1<<30, "")
			converting := c.Volume("logs")
			c.provision("logs", 1, 0, "")
			old := c.oldCopy(nodeC, converting)
			_, err := c.manager.Move(t.Context(), c.Volume("logs"), nodeC)
			checkError(t, err, "`cluster volume delete "+old.ID.Short()+"`")
			c.Register(nodeB, func(n *cluster.Node) { *n = *n.WithVolumeCopies([]cluster.Volume{*converting, *c.Volume("logs")}) })
			_, err = c.manager.DeleteOldCopy(t.Context(), &cluster.Volume{ID: old.FormerReplicaOf, NodeID: nodeC}, "")
			c.Must(err)
			c.Register(nodeC, func(*cluster.Node) {})
			_, err = c.manager.Move(t.Context(), c.Volume("logs"), nodeC)
			c.Must(err)
		},
		"a snapshot predates the conversion": func(t *testing.T, c *replicatedCluster) {
			c.AddLocal("logs", nodeB)
			c.saved = c.Volume("data")
			c.saved.ID, c.saved.Name = c.Volume("logs").ID, "logs"
			c.saved.Replication.Minor++
			c.Register(nodeB, func(n *cluster.Node) { *n = *n.WithVolumeCopies([]cluster.Volume{*c.saved}) })
			old := &cluster.Volume{ID: c.oldCopy(nodeA, c.saved).FormerReplicaOf, Namespace: "default", Name: "logs", NodeID: nodeA}
			advice := "`cluster volume delete -force " + old.ID.String() + "`"
			_, err := c.manager.Adopt(t.Context(), old, "logs", "")
			checkError(t, err, advice)
			_, err = c.manager.DeleteOldCopy(t.Context(), old, "")
			checkError(t, err, advice)
			_, err = c.manager.Delete(t.Context(), c.Volume("logs"), true, "")
			c.Must(err)
			_, err = c.manager.Adopt(t.Context(), old, "logs", "")
			c.Must(err)
			c.Expect("data ab, logs ab")
			c.expectDeleted()
		},
		"a restored record may lack the current replica": func(t *testing.T, c *replicatedCluster) {
			v := c.Volume("data")
			c.Edit("data", nodeA, func(r *cluster.Replica) { r.State = cluster.ReplicaUnreported })
			_, err := c.manager.DeleteOldCopy(t.Context(), &cluster.Volume{ID: c.oldCopy(nodeC, v).FormerReplicaOf, NodeID: nodeC}, "")
			checkError(t, err, "may be current")
			c.expectDeleted()
		},
		"delete": func(t *testing.T, c *replicatedCluster) {
			_, err := c.manager.Delete(t.Context(), c.Volume("data"), false, "")
			c.Must(err)
			c.Expect("")
			c.expectDeleted(nodeA, nodeB)
		},
		"delete with a node down, and adopt": func(t *testing.T, c *replicatedCluster) {
			c.Down(nodeA)
			c.saved = c.Volume("data")
			_, err := c.manager.Delete(t.Context(), c.saved, false, "")
			c.Must(err)
			c.expectDeleted(nodeB)
			old := &cluster.Volume{ID: c.oldCopy(nodeA, c.saved).ID, Namespace: "default", NodeID: nodeA}
			done, err := c.manager.Adopt(t.Context(), old, "back", "")
			c.Must(err)
			c.Expect("back ab")
			if done.Volume.Replication.Has(cluster.ReplicaCurrent) {
				t.Error("an adopted replica is current")
			}
		},
		"replace with one node left": func(t *testing.T, c *replicatedCluster) {
			c.Down(nodeA)
			_, err := c.manager.Replace(t.Context(), c.Volume("data"), cluster.ID{})
			checkError(t, err, "node b has a current replica")
			c.Down(nodeB)
			done, err := c.manager.Replace(t.Context(), c.Volume("data"), cluster.ID{})
			c.Must(err)
			c.Expect("data c local")
			if !strings.Contains(fmt.Sprint(done.Warnings), "no longer replicated") {
				t.Errorf("warnings = %q, want one about replication", done.Warnings)
			}
		},
		"replace with a pair": func(t *testing.T, c *replicatedCluster) {
			c.Exclude("data")
			c.Down(nodeA)
			result := make(chan error)
			go func() {
				_, err := c.manager.Replace(t.Context(), c.Volume("data"), cluster.ID{})
				result <- err
			}()
			synctest.Wait()
			c.format("data", nodeC)
			c.Must(<-result)
			c.Expect("data cb")
			if !c.Volume("data").IsRestoreTarget() {
				t.Error("tasks can start on the empty replacement")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &replicatedCluster{Cluster: replicastest.New(t)}
				c.manager = NewManager(c, c, slog.New(slog.DiscardHandler))
				c.Add("data", nodeA, nodeB)
				run(t, c)
			})
		})
	}
}
