package repair

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/storage/replica"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newServerDir returns the directory of a bootstrapped server that has not opened its log yet.
func newServerDir(t *testing.T) datadir.Dir {
	dir := datadir.Dir(t.TempDir())
	id, err := dir.NodeID()
	must(t, errors.Join(err, server.Bootstrap(dir.Server(), dir.Identity(), id, time.Now()), SaveSpare(dir)))
	return dir
}

func inspect(t *testing.T, dir datadir.Dir, o Options) *Plan {
	t.Helper()
	plan, err := Inspect(dir, o)
	must(t, err)
	return plan
}

func TestIdentityIsRestoredAndDamagedFileKept(t *testing.T) {
	dir := newServerDir(t)
	for _, name := range []string{"node-id", "identity/ca.crt", "identity/node.key", "identity/node.crt"} {
		path := filepath.Join(string(dir), name)
		want, err := os.ReadFile(path)
		must(t, errors.Join(err, os.Truncate(path, 10)))
		plan := inspect(t, dir, Options{})
		must(t, plan.Apply(time.Now()))
		if got, _ := os.ReadFile(path); string(got) != string(want) {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
		if got, _ := os.ReadFile(filepath.Join(plan.KeptIn, name)); string(got) != string(want[:10]) {
			t.Errorf("kept %s = %q, want %q", name, got, want[:10])
		}
		if steps := inspect(t, dir, Options{}).Steps; len(steps) > 0 {
			t.Errorf("steps after repairing %s = %v, want none", name, steps)
		}
	}
}

func TestNewNodeWithReplicasNeedsForce(t *testing.T) {
	dir := newServerDir(t)
	must(t, os.MkdirAll(filepath.Join(replica.Dir(dir.Volumes()), cluster.ID{1}.String()), 0o700))
	if got := inspect(t, dir, Options{NewNode: true}).Blocked; !strings.Contains(got, "has replicas") {
		t.Errorf("blocked = %q, want the replicas as the reason", got)
	}
	if plan := inspect(t, dir, Options{NewNode: true, Force: true}); plan.Blocked != "" || len(plan.Steps) == 0 {
		t.Errorf("plan with Force = %+v, want steps", plan)
	}
}

func TestUnsafeRepairsAreBlocked(t *testing.T) {
	dir := newServerDir(t)
	identity, err := link.OpenIdentity(dir.Identity())
	must(t, errors.Join(err, datadir.WriteFile(dir.Nodes(), "{}"))) // it has run, so its log is lost
	wantBlocked := func(o Options, want string) {
		t.Helper()
		if got := inspect(t, dir, o).Blocked; !strings.Contains(got, want) {
			t.Errorf("blocked = %q, want %q in it", got, want)
		}
	}
	wantBlocked(Options{}, "-snapshot FILE")
	wantBlocked(Options{Token: &link.Token{Role: pki.RoleServer}}, "another cluster")
	wantBlocked(Options{Token: &link.Token{Role: pki.RoleClient, Authority: pki.Fingerprint(identity.Authority())}}, "join-token server")
	snapshot := new(backup.Archive)
	wantBlocked(Options{Snapshot: snapshot}, "the snapshot belongs to cluster")

	must(t, datadir.WriteFile(dir.Nodes(), `{"`+cluster.ID{1}.String()+`": {"rpc": "other:4647", "server": true}}`))
	snapshot.Authority = string(pki.PEM(identity.Authority()))
	wantBlocked(Options{Snapshot: snapshot}, "-force")
	must(t, os.RemoveAll(dir.Identity()))
	wantBlocked(Options{}, "member remove "+identity.ID().String())
}

func TestReadErrorNeedsAnOperator(t *testing.T) {
	dir := newServerDir(t)
	snapshot := filepath.Join(dir.Server(), "snapshots", "1-5-1")
	must(t, os.MkdirAll(snapshot, 0o700))
	must(t, os.Symlink("/proc/self/mem", filepath.Join(snapshot, "meta.json"))) // reading it fails with EIO
	must(t, datadir.WriteFile(dir.Nodes(), `{"`+cluster.ID{1}.String()+`": {"rpc": "other:4647", "server": true}}`))
	if got, want := inspect(t, dir, Options{Unattended: true}).Blocked, "check the disk"; !strings.Contains(got, want) {
		t.Errorf("blocked = %q, want %q in it", got, want)
	}
	must(t, inspect(t, dir, Options{}).Apply(time.Now()))
}

func TestRestoreNamesTheLostCAKey(t *testing.T) {
	_, err := server.OfflineDir(t.TempDir()).OpenBackup(new(backup.Archive), "")
	if want := "CA key is lost"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error = %v, want %q in it", err, want)
	}
}

func TestNewNodeNeedsForceIfReplicasCannotBeListed(t *testing.T) {
	dir := newServerDir(t)
	must(t, os.MkdirAll(dir.Volumes(), 0o700))
	must(t, os.WriteFile(replica.Dir(dir.Volumes()), nil, 0o600))
	if got := inspect(t, dir, Options{NewNode: true}).Blocked; !strings.Contains(got, "cannot check") {
		t.Errorf("blocked = %q, want the error as the reason", got)
	}
}

func TestBlockedPlanChangesNothing(t *testing.T) {
	plan := Plan{Blocked: "no", Steps: []Step{{run: func() error { t.Error("a step ran"); return nil }}}}
	if plan.Apply(time.Now()) == nil {
		t.Error("a blocked plan was applied")
	}
}

func TestSnapshotDoesNotReplaceIntactRaftData(t *testing.T) {
	dir := newServerDir(t)
	identity, err := link.OpenIdentity(dir.Identity())
	must(t, err)
	snapshot := new(backup.Archive)
	snapshot.Authority = string(pki.PEM(identity.Authority()))
	if got := inspect(t, dir, Options{Snapshot: snapshot, Force: true}).Blocked; !strings.Contains(got, "intact") {
		t.Errorf("blocked = %q, want the intact data as the reason", got)
	}
	client := planner{Plan: new(Plan), role: pki.RoleClient}
	must(t, client.planRestore(Options{Snapshot: snapshot}))
	if !strings.Contains(client.Blocked, "not a server") {
		t.Errorf("blocked = %q, want the node's role as the reason", client.Blocked)
	}
}

func TestIntactDirectoryNeedsNoRepair(t *testing.T) {
	dir := newServerDir(t)
	must(t, datadir.WriteFile(dir.Format(), "1\n"))
	if plan := inspect(t, dir, Options{}); plan.Blocked != "" || len(plan.Steps) > 0 {
		t.Errorf("plan = %+v, want no steps", plan)
	}
}
