package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
)

// Each node has the replica with its own ID.
var self, other = cluster.ID{1}, cluster.ID{2}

func healthyVolume() *cluster.Volume {
	return &cluster.Volume{NodeID: self, ModifyIndex: 10, Replication: &cluster.Replication{Formatted: true, Primary: self, Replicas: []cluster.Replica{
		{ID: self, NodeID: self, State: cluster.ReplicaCurrent}, {ID: other, NodeID: other, State: cluster.ReplicaCurrent}}}}
}

func TestReplicaYieldsOnlyToCurrentLocalVolume(t *testing.T) {
	newer, older := &cluster.Volume{NodeID: self, ModifyIndex: 11}, &cluster.Volume{NodeID: self, ModifyIndex: 9}
	for name, test := range map[string]struct {
		formatted bool
		local     localCopy
		record    *cluster.Volume
		want      bool
	}{
		"converted to local":                   {true, exported, newer, true},
		"converted on the other node":          {true, exported, &cluster.Volume{NodeID: other, ModifyIndex: 11}, false},
		"export not committed":                 {true, exported, healthyVolume(), false},
		"export not verified":                  {true, exporting, newer, false},
		"old snapshot after an export":         {true, exported, older, false},
		"old snapshot, modified since":         {true, imported, newer, false},
		"old snapshot without a local copy":    {true, "", newer, false},
		"old snapshot after a possible commit": {false, imported, older, false},
		"old snapshot during the copy":         {false, importing, older, true},
		"canceled after the copy":              {false, imported, newer, true},
		"no record":                            {false, importing, nil, false},
	} {
		meta := metadata{Volume: *healthyVolume(), LocalCopy: test.local}
		meta.Volume.Replication.Formatted = test.formatted
		if got := localIsCurrent(meta, test.record, self); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestOnlyDisconnectingForClaimNeedsQuorum(t *testing.T) {
	r := healthyVolume().Replication
	for _, permit := range []bool{false, true} {
		local := arbiter.Local{Exists: true, Permit: permit, DRBDState: cluster.DRBDState{
			Disk: cluster.DiskUpToDate, Primary: true, Suspended: true, Connection: cluster.ConnectionConnecting}}
		if step := arbiter.Decide(r, self, local); step.Action != arbiter.Disconnect || (upcomingClaim(r, self, local, step) == arbiter.Claim) == permit {
			t.Errorf("permit %t: wrong result for %v", permit, step)
		}
	}
}

func TestComparisonScheduleSurvivesFailover(t *testing.T) {
	for name, test := range map[string]struct {
		own, peer comparison
		request   int64
		interval  time.Duration
		want      bool
	}{
		"new volume":         {interval: 101},
		"overdue":            {own: comparison{At: 50}, interval: 50, want: true},
		"done by the peer":   {own: comparison{At: 50}, peer: comparison{At: 51}, interval: 50},
		"disabled":           {},
		"requested":          {own: comparison{Request: 1}, request: 2, want: true},
		"served by the peer": {peer: comparison{Request: 2}, request: 2},
	} {
		v := healthyVolume()
		v.Replication.CompareRequest = test.request
		v.Replication.On(v.Replication.Primary).Status = cluster.ReplicaStatus{VerifiedAt: test.peer.At, CompareRequest: test.peer.Request}
		if got := comparisonDue(v, test.own, test.interval, time.Unix(0, 100)); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestReportsAreLimited(t *testing.T) {
	type status = cluster.ReplicaStatus
	for name, test := range map[string]struct {
		change     func(*status)
		now, later bool
	}{
		"state":       {func(s *status) { s.Suspended = true }, true, true},
		"progress":    {func(s *status) { s.ResyncPercent++ }, false, true},
		"small write": {func(s *status) { s.UsedBytes, s.FreeBytes = 5, 995 }, false, false},
		"large write": {func(s *status) { s.UsedBytes, s.FreeBytes = 50, 950 }, false, true},
	} {
		stored := status{CapacityBytes: 1000, FreeBytes: 1000}
		s := stored
		test.change(&s)
		if now, later := needsReport(stored, s, 0), needsReport(stored, s, time.Hour); now != test.now || later != test.later {
			t.Errorf("%s: reported at once: %t, later: %t", name, now, later)
		}
	}
}

func TestFlappingDiskBacksOffButClaimDoesNot(t *testing.T) {
	all, now := retries{}, time.Unix(1, 0)
	attach, grant := operation(arbiter.Attach), operation(arbiter.Grant)
	for range 100 {
		all.settle(arbiter.Step{Action: arbiter.Attach}, false)
		all.note(attach, now)
		all.note(grant, now)
		all.settle(arbiter.Step{}, true)
	}
	if all.of(attach).due.Sub(now) < time.Minute || all.of(grant).due.Sub(now) > 2*time.Second {
		t.Errorf("attach is due at %v, and grant at %v", all[attach].due, all[grant].due)
	}
	all[attach].err = errors.New("I/O error")
	if all.fault(all[attach].due) == nil || all.fault(now.Add(time.Hour)) != nil {
		t.Error("a fault must last exactly while its operation is retried")
	}
}

func TestDiskIsHungOnlyWithoutProgress(t *testing.T) {
	var stall diskStall
	for _, sample := range []struct {
		second, progress int64
		busy, hung       bool
	}{
		{0, 0, false, false}, {100, 0, false, false}, // idle
		{200, 0, true, false}, {229, 0, true, false}, {240, 4, true, false}, {269, 4, true, false}, // slow
		{270, 4, true, true}, {900, 4, true, true},
		{901, 8, true, false}, {931, 8, true, true}, {932, 8, false, false},
	} {
		stall = stall.next(drbd.Status{DiskBusy: sample.busy, DiskProgress: sample.progress}, time.Unix(sample.second, 0))
		if stall.hung != sample.hung {
			t.Errorf("second %d: hung = %t", sample.second, stall.hung)
		}
	}
}
