package scheduler

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
)

// unhealthyCount returns how many of the group's desired allocations are not healthy.
func (c *clusterSim) unhealthyCount(g *cluster.TaskGroup) int {
	succeeded := map[int32]bool{}
	for _, a := range c.allocs {
		if a.TaskGroup == g.Name && !a.Terminal() && healthy(a) {
			succeeded[a.Index] = true
		}
	}
	return g.Count - len(succeeded)
}

// on returns the live allocations on the node.
func (c *clusterSim) on(node *cluster.Node) []*cluster.Allocation {
	return slices.DeleteFunc(slices.Clone(c.allocs), func(a *cluster.Allocation) bool { return a.Terminal() || a.NodeID != node.ID })
}

// runDrains applies drain evaluations until there are no more, for at most the given number of
// steps.
func (c *clusterSim) runDrains(t *rapid.T, steps int, look func()) {
	for range steps {
		eval := Drain(c.input(nil))
		if eval == nil {
			return
		}
		checkedPlan(t, c, eval)
		look()
		c.runAgents()
	}
	t.Fatalf("the drain never ends:\n%s", c.show())
}

// A drain never takes down more of a service's allocations than its group allows. Before the
// deadline, allocations without a target stay, and with enough capacity all leave. The deadline
// stops everything.
func TestDrainRespectsMaxParallel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		ample := rapid.Bool().Draw(t, "ample")
		for i := range rapid.IntRange(2, 5).Draw(t, "nodes") {
			w.addNode([]string{fmt.Sprintf("n%d", i), fmt.Sprintf("cpu=%d", 1000*rapid.IntRange(1, 2).Draw(t, "cpu"))})
			if ample {
				w.nodes[i].NodeResources.Cpu.CpuShares = 10_000
			}
		}
		kind := rapid.SampledFrom([]string{"service", "service", "batch"}).Draw(t, "kind")
		text := kind
		for _, group := range []string{"web", "api"}[:rapid.IntRange(1, 2).Draw(t, "groups")] {
			text += fmt.Sprintf(" / %s cpu=300 count=%d", group, rapid.IntRange(0, 5).Draw(t, "count"))
			if kind == "service" {
				text += fmt.Sprintf(" migrate=%d", rapid.IntRange(0, 3).Draw(t, "migrate"))
			}
		}
		w.setJob(text)
		converge(t, w, kind)
		missing := map[string]int{}
		for i := range w.job.TaskGroups {
			missing[w.job.TaskGroups[i].Name] = w.unhealthyCount(&w.job.TaskGroups[i])
		}
		leaving := rapid.SliceOfNDistinct(rapid.IntRange(0, len(w.nodes)-1), 1, 2, rapid.ID[int]).Draw(t, "leaving")
		for _, i := range leaving {
			w.changeNode(w.nodes[i].Name, func(n *cluster.Node) { setNode(n, "drain-all=1h", w.now) })
		}
		w.runDrains(t, 50, func() {
			for i := range w.job.TaskGroups {
				g := &w.job.TaskGroups[i]
				if n := w.unhealthyCount(g); kind == "service" && n > max(missing[g.Name], g.Migrate.MaxParallel) {
					t.Fatalf("%d of group %s are down at once, want at most %d:\n%s", n, g.Name, g.Migrate.MaxParallel, w.show())
				}
			}
		})
		for _, i := range leaving {
			for _, a := range w.on(w.nodes[i]) {
				switch {
				case kind == "service" && ample && len(leaving) < len(w.nodes) && a.Group().Migrate.MaxParallel > 0:
					t.Fatalf("%s has not left %s:\n%s", a.Name(), a.NodeName, w.show())
				case !healthy(a):
					t.Fatalf("%s stayed on %s needlessly:\n%s", a.Name(), a.NodeName, w.show())
				}
			}
		}
		w.now = w.now.Add(time.Hour)
		w.runDrains(t, 2, func() {})
		for _, i := range leaving {
			if left := w.on(w.nodes[i]); len(left) > 0 {
				t.Fatalf("%s is on %s after the deadline", left[0].Name(), left[0].NodeName)
			}
		}
	})
}

// In any state, Drain requests no evaluation that would change nothing.
func TestDrainRequestsNoUselessEvaluation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		for i := range rapid.IntRange(1, 4).Draw(t, "nodes") {
			w.addNode([]string{fmt.Sprintf("n%d", i), "cpu=1500", "meta.rack=r0", "dynamic=20000-20003"})
		}
		kind := rapid.SampledFrom([]string{"service", "batch", "system"}).Draw(t, "kind")
		w.setJob(drawJob(t, kind))
		checkedPlan(t, w, w.newEval())
		for range rapid.IntRange(1, 10).Draw(t, "steps") {
			disturb(t, w, kind)
			checkedPlan(t, w, w.newEval())
			if eval := Drain(w.input(nil)); eval != nil {
				t.Fatalf("the drain requests another evaluation after a plan:\n%s", w.show())
			}
		}
	})
}

func TestSystemJobsDrainLast(t *testing.T) {
	w := newClusterSim()
	w.addNode([]string{"n1"})
	w.setJob("system / agent")
	w.schedule()
	w.runAgents()
	w.changeNode("n1", func(n *cluster.Node) { setNode(n, "drain-all=1h", w.now) })
	in := w.input(nil)
	in.Nodes[0].Emptied = false // another job runs there
	if Drain(in) != nil {
		t.Error("the system job is drained first")
	}
	in.Nodes[0].Emptied = true
	if Drain(in) == nil {
		t.Error("the system job is not drained when it is the last")
	}
	in.Nodes[0].Emptied, in.Now = false, w.now.Add(time.Hour)
	if Drain(in) == nil {
		t.Error("the system job is not drained at the deadline")
	}
}

// Drain requests no evaluation while another is pending.
func TestDrainWaitsForPendingEvaluations(t *testing.T) {
	w := newClusterSim()
	w.addNode([]string{"n1"})
	w.setJob("service / web")
	w.schedule()
	w.runAgents()
	w.addNode([]string{"n2"})
	w.changeNode("n1", func(n *cluster.Node) { setNode(n, "drain-all=1h", w.now) })
	in := w.input(nil)
	if eval := Drain(in); eval == nil || eval.TriggeredBy != cluster.TriggerNodeDrain || eval.NodeID != w.nodes[0].ID {
		t.Fatalf("evaluation = %+v, want a drain of the first node", eval)
	}
	in.Evals = append(in.Evals, w.newEval())
	if Drain(in) != nil {
		t.Error("a second evaluation was requested")
	}
	stopped := *w.job
	stopped.Stop = true
	for _, job := range []*cluster.Job{nil, &stopped} {
		in := w.input(nil)
		in.Job = job
		if Drain(in) != nil {
			t.Errorf("an evaluation was requested for job %+v", job)
		}
	}
}
