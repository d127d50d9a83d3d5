// This file removes each safety rule of the package comment, and requires the model to notice.

package arbiter

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// replacing makes agents take another step instead of one.
func replacing(old, with Step) sabotage {
	return sabotage{step: func(step Step, _ *cluster.Replication, _ cluster.ID, _ Local) Step {
		if step == old {
			return with
		}
		return step
	}}
}

// overlooking lets agents decide on an edited observation, if that leads to a change of that kind.
func overlooking(kind Kind, edit func(*Local)) sabotage {
	return sabotage{step: func(step Step, r *cluster.Replication, id cluster.ID, local Local) Step {
		edit(&local)
		if other := Decide(r, id, local); other.Change == kind {
			return other
		}
		return step
	}}
}

// assuming lets agents and servers work on an edited record, if that leads to a change of that kind.
func assuming(kind Kind, edit func(r *cluster.Replication, self, peer *cluster.Replica)) sabotage {
	edited := func(r *cluster.Replication, id cluster.ID) *cluster.Replication {
		r = r.Clone()
		if self, peer := r.Pair(id); self != nil {
			edit(r, self, peer)
		}
		return r
	}
	return sabotage{
		step: func(step Step, r *cluster.Replication, id cluster.ID, local Local) Step {
			if other := Decide(edited(r, id), id, local); other.Change == kind {
				return other
			}
			return step
		},
		apply: func(r *cluster.Replication, c Change) (*cluster.Replication, error) {
			if c.Kind == kind {
				r = edited(r, c.Replica)
			}
			return Apply(r, c, 0)
		},
	}
}

func takeOverWhenExcluded(r *cluster.Replication, self, _ *cluster.Replica) {
	if self.State == cluster.ReplicaExcluded {
		r.Failover, r.Target, self.State = true, self.NodeID, cluster.ReplicaCurrent
	}
}

func peerInSync(_ *cluster.Replication, _, peer *cluster.Replica) { peer.InSync = true }

func TestEachRuleIsNeeded(t *testing.T) {
	if *deepFaults == 0 {
		t.Skip("needs -faults")
	}
	for name, m := range map[string]*model{
		"1 permit without a claim":        {sabotage: replacing(Step{Claim, Grant}, Step{Action: Grant})},
		"2 no compare-and-set":            {sabotage: sabotage{noCompareAndSet: true}},
		"3 an excluded replica claims":    {sabotage: assuming(Claim, takeOverWhenExcluded)},
		"4 any disk claims":               {sabotage: overlooking(Claim, func(l *Local) { l.Disk = cluster.DiskUpToDate })},
		"5 claim without disconnecting":   {sabotage: overlooking(Claim, func(l *Local) { l.Connection = cluster.ConnectionStandAlone })},
		"7 attach while current":          {sabotage: replacing(Step{Reattach, Attach}, Step{Action: Attach})},
		"6 connect while outdated":        {sabotage: replacing(Step{JoinBehind, Connect}, Step{Join, Connect})},
		"8 readmit with the permit":       {sabotage: overlooking(Readmit, func(l *Local) { l.Permit = false })},
		"9 resume without killing":        {sabotage: sabotage{noKill: true}},
		"10 trust a snapshot":             {sabotage: sabotage{trustSnapshots: true}, restores: true},
		"11 ignore the saved revision":    {sabotage: sabotage{step: forgetSaved}, restores: true},
		"12 report on the primary's view": {sabotage: assuming(ReportPrimary, peerInSync), restores: true},
	} {
		t.Run(name, func(t *testing.T) {
			s, violation := explore(m, *deepFaults+1)
			if !strings.HasPrefix(violation, lostWrite) && !strings.HasPrefix(violation, twoWriters) && !strings.HasPrefix(violation, splitBrain) {
				t.Fatalf("no violation in %d states %s", len(s.worlds), violation)
			}
			t.Log(violation)
		})
	}
}

func forgetSaved(_ Step, r *cluster.Replication, id cluster.ID, local Local) Step {
	local.Saved = nil
	return Decide(r, id, local)
}
