package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"pgregory.net/rapid"
)

// partitionSim tracks which allocations really run on which nodes, whatever the servers believe.
type partitionSim struct {
	*clusterSim
	running map[cluster.ID]bool
	dead    map[cluster.ID]bool      // killed permanently by their node
	cut     map[cluster.ID]bool      // partitioned nodes
	renewed map[cluster.ID]time.Time // last lease renewal by node
}

func newPartitionSim(nodes int) *partitionSim {
	f := &partitionSim{newClusterSim(), map[cluster.ID]bool{}, map[cluster.ID]bool{}, map[cluster.ID]bool{}, map[cluster.ID]time.Time{}}
	for i := range nodes {
		f.addNode([]string{fmt.Sprintf("n%d", i)})
		f.renewed[f.nodes[i].ID] = f.now
	}
	return f
}

// sync lets each connected node act and report: first all stops, then all starts.
func (s *partitionSim) sync() {
	for _, begins := range []bool{false, true} {
		for _, a := range slices.Clone(s.allocs) {
			if s.cut[a.NodeID] || a.ServerTerminal() == begins {
				continue
			}
			switch {
			case s.dead[a.ID]:
				s.reportStatus(a, cluster.ClientFailed)
			case !begins:
				delete(s.running, a.ID)
				s.reportStatus(a, cluster.ClientComplete)
			case s.leaseExpired(a): // the fence refuses the start
				s.dead[a.ID] = true
				s.reportStatus(a, cluster.ClientFailed)
			case !a.ClientStatus.Terminal():
				s.running[a.ID] = true
				s.reportStatus(a, cluster.ClientRunning)
			}
		}
	}
}

// reportStatus applies a node's report as the state store does.
func (s *partitionSim) reportStatus(a *cluster.Allocation, status cluster.ClientStatus) {
	node := s.nodes[slices.IndexFunc(s.nodes, func(n *cluster.Node) bool { return n.ID == a.NodeID })]
	if !a.ClientStatus.Terminal() && a.ClientStatus != status && (node.Alive() || a.ClientStatus != cluster.ClientUnknown || status.Terminal()) {
		s.report(a, status, cluster.HealthUnknown)
	}
}

// advance lets time pass: connected nodes renew their leases, and partitioned ones kill fenced
// allocations.
func (s *partitionSim) advance(span time.Duration) {
	s.now = s.now.Add(span)
	for _, n := range s.nodes {
		if !s.cut[n.ID] && n.Alive() {
			s.renewed[n.ID] = s.now
		}
		for _, a := range s.allocs {
			if a.NodeID == n.ID && s.leaseExpired(a) && s.running[a.ID] {
				delete(s.running, a.ID)
				s.dead[a.ID] = true
			}
		}
	}
}

// leaseExpired reports whether the node's lease is older than the allocation's
// stop_on_client_after.
func (s *partitionSim) leaseExpired(a *cluster.Allocation) bool {
	d := a.Group().Disconnect
	return d != nil && d.StopOnClientAfter > 0 && s.now.Sub(s.renewed[a.NodeID]) >= d.StopOnClientAfter
}

// updateNodeStatus lets the leader notice a node's state. Its timer starts at or after the last
// lease renewal.
func (s *partitionSim) updateNodeStatus(n *cluster.Node, late bool) {
	switch cut := s.cut[n.ID]; {
	case cut && n.Alive():
		s.changeNode(n.Name, func(n *cluster.Node) { n.Status = cluster.AbsentStatus(slices.Values(s.on(n))) })
		if s.lastHeard[n.ID] = s.renewed[n.ID]; late {
			s.lastHeard[n.ID] = s.now
		}
	case !cut && !n.Alive():
		s.renewed[n.ID] = s.now
		s.changeNode(n.Name, func(n *cluster.Node) { n.Status = cluster.NodeStatusReady })
	}
}

func (s *partitionSim) on(n *cluster.Node) []*cluster.Allocation {
	return slices.DeleteFunc(slices.Clone(s.allocs), func(a *cluster.Allocation) bool { return a.NodeID != n.ID })
}

// runEvals schedules the evaluations that are due.
func (s *partitionSim) runEvals(t *rapid.T) {
	for _, e := range slices.Clone(s.evals) {
		if e.Status == cluster.EvalPending && e.WaitUntil <= s.now.UnixNano() || e.Status == cluster.EvalBlocked {
			checkedPlan(t, s.clusterSim, e)
		}
	}
	eval := s.newEval()
	eval.TriggeredBy = cluster.TriggerNodeUpdate // unlike a user's request, it is rate limited
	checkedPlan(t, s.clusterSim, eval)
}

// check counts the copies of each allocation that really run, and those that the servers want on
// reachable nodes.
func (s *partitionSim) check(t *rapid.T, alone, planned bool) {
	runs, wanted := map[string]int{}, map[string]int{}
	for _, a := range s.allocs {
		if s.running[a.ID] {
			runs[a.Name()]++
		}
		if !a.Terminal() && a.ClientStatus != cluster.ClientUnknown {
			wanted[a.Name()]++
		}
	}
	for name, n := range runs {
		if alone && n > 1 {
			t.Fatalf("%d allocations of %s run, want at most 1:\n%s", n, name, s.show())
		}
	}
	for name, n := range wanted {
		if planned && n > 1 {
			t.Fatalf("%d of %s are wanted:\n%s", n, name, s.show())
		}
	}
}

// In any order of partitions, down decisions and reconnects: a unique allocation never runs twice,
// others have extra copies only on unreachable nodes, and finally exactly the desired ones run.
func TestPartitionsNeverCauseSurplusAllocations(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f := newPartitionSim(rapid.IntRange(1, 4).Draw(t, "nodes"))
		kind := rapid.SampledFrom([]string{"service", "batch"}).Draw(t, "kind")
		how := rapid.SampledFrom([]string{"", "lost_after=30m", "lost_after=2m reconcile=keep_original", "lost_after=30m reconcile=keep_replacement",
			"lost_after=30m reconcile=longest_running", "replace=false", "stop_on_client_after=1m", "stop_on_client_after=1m replace=false"}).Draw(t, "how")
		count := rapid.IntRange(1, 3).Draw(t, "count")
		text := fmt.Sprintf("%s / web count=%d %s", kind, count, how)
		if kind == "service" {
			text += " max_parallel=0"
		}
		f.setJob(text)
		alone := strings.Contains(how, "replace=false") || strings.Contains(how, "stop_on_client_after")
		for range rapid.IntRange(40, 80).Draw(t, "steps") { // shorter runs rarely reach a timeout
			n := f.nodes[rapid.IntRange(0, len(f.nodes)-1).Draw(t, "node")]
			event := rapid.SampledFrom([]string{"cut", "heal", "decide", "decide", "sync", "sync", "work", "work", "pass", "new-leader"}).Draw(t, "event")
			switch event {
			case "cut":
				f.cut[n.ID] = true
			case "heal":
				delete(f.cut, n.ID)
			case "decide":
				f.updateNodeStatus(n, rapid.Bool().Draw(t, "late"))
			case "sync":
				f.sync()
			case "work":
				f.runEvals(t)
			case "pass":
				f.advance(rapid.SampledFrom([]time.Duration{time.Second, 20 * time.Second, 5 * time.Minute}).Draw(t, "span"))
			case "new-leader":
				for id := range f.lastHeard {
					f.lastHeard[id] = f.now
				}
			}
			f.check(t, alone, event == "work")
		}
		f.cut = map[cluster.ID]bool{}
		for range 20 {
			for _, n := range f.nodes {
				f.updateNodeStatus(n, false)
			}
			f.sync()
			f.runEvals(t)
			f.sync()
			f.advance(10 * time.Minute)
			f.check(t, alone, false)
		}
		for i := range count {
			name := cluster.AllocationName("job", "web", i)
			runs := 0
			for _, a := range f.allocs {
				if a.Name() == name && f.running[a.ID] {
					runs++
				}
			}
			if runs != 1 && kind == "service" {
				t.Fatalf("%d allocations of %s run in the end, want 1:\n%s", runs, name, f.show())
			}
		}
	})
}
