package volumes

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

// fakeArchives is an ArchiveClient for a destination with the backups "nightly" and "weekly".
type fakeArchives struct {
	ArchiveClient
	verify  func() error
	fillErr error
}

func (fakeArchives) List(context.Context, cluster.ID, api.ArchiveRequest) ([]api.StoredBackup, error) {
	return []api.StoredBackup{{Name: "nightly"}, {Name: "weekly"}}, nil
}

func (a fakeArchives) Verify(context.Context, cluster.ID, api.ArchiveRequest, func(int64)) error {
	return a.verify()
}

func (fakeArchives) Read(context.Context, cluster.ID, api.ArchiveRequest) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader("rows")), nil
}

func (a fakeArchives) Fill(context.Context, *cluster.Volume, io.Reader, bool) (string, error) {
	return "", a.fillErr
}

func TestLostVolumeIsAbandonedOnlyForAVerifiedBackup(t *testing.T) {
	for name, test := range map[string]struct {
		backup             string
		verifyErr, fillErr error
		nodeReturns        bool
		wantErr, want      string
	}{
		"intact":       {backup: "nightly", want: "ready on c"},
		"unknown":      {backup: "other", wantErr: "no stored backup", want: "ready on a"},
		"damaged":      {backup: "nightly", verifyErr: errors.New("corrupt"), wantErr: "add its name, weekly", want: "ready on a"},
		"oldest":       {backup: "weekly", verifyErr: errors.New("corrupt"), wantErr: "nothing was changed: corrupt", want: "ready on a"},
		"node returns": {backup: "nightly", nodeReturns: true, wantErr: "not down", want: "ready on a"},
		"interrupted":  {backup: "nightly", fillErr: errors.New("EOF"), wantErr: "run the restore again", want: "ready on c"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t)
				c.addBackupBlock(nodeC)
				req := RecoverRequest{Volume: c.addData(), Client: fakeArchives{fillErr: test.fillErr, verify: func() error {
					if test.nodeReturns {
						c.register(nodeA, "a")
					}
					return test.verifyErr
				}}}
				req.Backup, req.Lost = test.backup, true
				c.markDown(nodeA)
				_, err := c.manager.Recover(t.Context(), req)
				checkError(t, err, test.wantErr)
				c.checkVolumes(test.want)
				if op := c.manager.Recovery("other", req.Volume.ID); op != nil {
					t.Errorf("status in another namespace = %+v, want nil", op)
				}
			})
		})
	}
}

func TestOnlyTheNamePinOfAComposeJobMoves(t *testing.T) {
	for _, c := range []struct{ project, target, operand, want string }{
		{"shop", nodeNameTarget, "=", "b"}, {"", nodeNameTarget, "=", "a"},
		{"shop", nodeNameTarget, "!=", "a"}, {"shop", "${node.unique.id}", "=", "a"},
	} {
		job := &cluster.Job{Meta: map[string]string{cluster.MetaComposeProject: c.project},
			TaskGroups: []cluster.TaskGroup{{Constraints: []cluster.Constraint{{LTarget: c.target, Operand: c.operand, RTarget: "a"}}}}}
		if got := repinned(job, "b").TaskGroups[0].Constraints[0].RTarget; got != c.want {
			t.Errorf("%+v: node = %s, want %s", c, got, c.want)
		}
	}
}

func TestVolumeOfPinnedServiceGoesToTheNewNodeWithThatName(t *testing.T) {
	c, successor := replicastest.New(t), cluster.ID{0xd}
	c.AddLocal("data", replicastest.A)
	job := *c.Submit("template", "abc", "data")
	job.ID, job.Meta = "db", map[string]string{cluster.MetaComposeProject: "shop"}
	job.Constraints = []cluster.Constraint{{LTarget: nodeNameTarget, Operand: "=", RTarget: "a"}}
	c.Commit(&state.RegisterJob{Job: &job, Eval: new(job.NewEval(c.NewID(), cluster.TriggerJobRegister, c.Now))})
	c.Start(c.Snapshot().Job("default", "db"), replicastest.A, cluster.ClientRunning)
	c.Down(replicastest.A)
	c.Register(successor, func(n *cluster.Node) { n.Name, n.NodeResources.Disk.DiskMB = "a", 5<<10 })
	v := blankReplacement(c.Volume("data"), cluster.ID{}, c.NewID())
	if got, err := replacementNode(c.Snapshot(), c.Volume("data"), &v); err != nil || got.ID != successor {
		t.Errorf("replacementNode = %+v, %v; want the new node a", got, err)
	}
}

func TestSlowRestoreOutlivesItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, verified := newTestCluster(t), make(chan error)
		c.addBackupBlock(nodeC)
		req := RecoverRequest{Volume: c.addData(), Client: fakeArchives{verify: func() error { return <-verified }}}
		req.Backup, req.Lost = "nightly", true
		c.markDown(nodeA)
		for _, wantErr := range []string{"", "in progress"} {
			ctx, cancel := context.WithCancel(t.Context())
			_, err := c.manager.Recover(ctx, req)
			cancel()
			checkError(t, err, wantErr)
		}
		close(verified)
		synctest.Wait()
		c.checkVolumes("ready on c")
		if op := c.manager.Recovery("default", req.Volume.ID); c.Snapshot().Volume(op.VolumeID) == nil {
			t.Errorf("status = %+v, want the ID of the replacement", op)
		}
	})
}

func (c *testCluster) addBackupBlock(node cluster.ID) {
	n := c.Snapshot().Node(node).WithVolumeCopies(nil)
	cluster.BackupBlock{To: "s3://backups"}.SetAttributes(n.Attributes)
	c.mustApply(&state.RegisterNode{Node: n})
}

func TestListWarnsOfABackupOnANodeThatIsDown(t *testing.T) {
	c := newTestCluster(t)
	c.addBackupBlock(nodeC)
	v := *c.addData()
	c.markDown(nodeA)
	for writer, want := range map[cluster.ID]string{nodeA: "the newest backup is on a disk of node a, which is down or was removed", nodeC: ""} {
		v.BackupHistory = &cluster.BackupHistory{NodeID: writer, Newest: &cluster.VolumeBackup{At: 1, Disk: cluster.BackupOnLocalDisk}}
		stored := c.manager.ListBackups(t.Context(), fakeArchives{}, &v)
		if got := strings.Join(stored.Warnings, "; "); got != want || len(stored.Backups) != 2 {
			t.Errorf("got %d backups and the warning %q, want 2 and %q", len(stored.Backups), got, want)
		}
	}
}
