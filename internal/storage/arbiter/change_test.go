package arbiter

import (
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The model assumes this, as it has no generations.
func TestEveryChangeIsACompareAndSet(t *testing.T) {
	r := redundantRecord()
	claim := Propose(Claim, r, idOf(0), Local{})
	r.Replicas[0].Status.Disk = cluster.DiskUpToDate
	original := r.Clone()
	for name, edit := range map[string]recordEdit{
		"switchover": RequestSwitchover,
		"failover":   RequestFailover,
		"rebuild": func(r *cluster.Replication) (*cluster.Replication, error) {
			return RequestRebuild(r, idOf(2), idOf(2), "")
		},
		"promote": func(r *cluster.Replication) (*cluster.Replication, error) { return ForcePromote(r, idOf(0), 0) },
		"restore": func(r *cluster.Replication) (*cluster.Replication, error) { return InEpoch(r, 1), nil },
		"retry":   func(r *cluster.Replication) (*cluster.Replication, error) { return Apply(r, claim, 0) },
	} {
		next, err := edit(r)
		if err != nil || !reflect.DeepEqual(r, original) {
			t.Fatalf("%s failed or modified its input: %v", name, err)
		}
		if _, err := Apply(next, claim, 0); cluster.CodeOf(err) != cluster.CodeConflict {
			t.Errorf("%s: a delayed claim returns %v, want a conflict", name, err)
		}
	}
}

func TestServersRejectWhatNoAgentWouldPropose(t *testing.T) {
	degraded, restored := redundantRecord(), InEpoch(redundantRecord(), 1)
	degraded.Replicas[1].State = cluster.ReplicaExcluded
	for _, c := range []struct {
		record *cluster.Replication
		host   int
		kinds  []Kind
	}{
		{degraded, 0, []Kind{Readmit, HandOver, Replace, MarkFormatted, Adopt, "unknown"}},
		{degraded, 1, []Kind{Claim, Readmit, Confirm, MarkInSync, ReportPrimary}},
		{degraded, 2, []Kind{Claim, Join}},
		{restored, 0, []Kind{Claim, Join, Adopt}},
	} {
		for _, kind := range c.kinds {
			_, err := Apply(c.record, Propose(kind, c.record, idOf(c.host), Local{Saved: &cluster.Replication{Revision: 9}}), 0)
			if cluster.CodeOf(err) != cluster.CodeRejected {
				t.Errorf("%s by host %d: error = %v, want a rejection", kind, c.host, err)
			}
		}
	}
}

func TestForcePromote(t *testing.T) {
	r := redundantRecord()
	r.Replicas[1].State, r.Replicas[1].Status.Disk = cluster.ReplicaJoining, cluster.DiskInconsistent
	if _, err := ForcePromote(r, idOf(1), 0); err == nil {
		t.Fatal("a partly resynchronized replica was promoted")
	}
	r.Replicas[1].Status.Disk = cluster.DiskOutdated
	r, err := ForcePromote(r, idOf(1), 0)
	if err != nil {
		t.Fatal(err)
	}
	outdated := func(connection cluster.ConnectionState, permit bool) Local {
		return Local{Exists: true, Permit: permit, DRBDState: cluster.DRBDState{Disk: cluster.DiskOutdated, Connection: connection}}
	}
	for _, c := range []struct {
		host  int
		local Local
		want  Step
	}{
		{1, outdated(cluster.ConnectionConnecting, false), Step{Action: Disconnect}},
		{1, outdated(cluster.ConnectionStandAlone, false), Step{Claim, Grant}},
		{1, outdated(cluster.ConnectionStandAlone, true), Step{Action: PromoteForced}},
		{0, Local{Exists: true, DRBDState: cluster.DRBDState{Disk: cluster.DiskUpToDate, Primary: true}}, Step{Action: Fence}},
		{0, Local{Exists: true}, Step{}}, // the abandoned data is kept
	} {
		if got := Decide(r, idOf(c.host), c.local); got != c.want {
			t.Errorf("host %d with %+v: step = %v, want %v", c.host, c.local, got, c.want)
		}
	}
}
