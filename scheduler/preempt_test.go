package scheduler

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"pgregory.net/rapid"
)

// addOther adds a running allocation of another job: "JOB NODE PRIORITY word…". A word is a job
// type, "deploying", "stopping", "slow" for a long shutdown delay, or a key=value of its group.
func (c *clusterSim) addOther(words []string) {
	j := cluster.DefaultJob(cluster.JobTypeService)
	j.ID = words[0]
	j.Priority, _ = strconv.Atoi(words[2])
	node := c.nodes[slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.Name == words[1] })]
	c.index++
	o := Occupant{Priority: j.Priority, Allocation: &cluster.Allocation{ID: c.id('o'), Job: &j, TaskGroup: "app", NodeID: node.ID, NodeName: node.Name,
		ClientStatus: cluster.ClientRunning, CreateIndex: c.index}}
	group := []string{"app"}
	for _, word := range words[3:] {
		switch {
		case word == "deploying":
			o.Deploying = true
		case word == "stopping":
			o.DesiredStatus = cluster.DesiredStop
		case word == "slow":
		case strings.Contains(word, "="):
			group = append(group, word)
		default:
			j.Type = word
		}
	}
	j.TaskGroups = []cluster.TaskGroup{parseGroup(&j, group)}
	if slices.Contains(words[3:], "slow") {
		j.TaskGroups[0].ShutdownDelay = time.Hour
	}
	for _, port := range o.Group().PortRequests() {
		o.Ports = append(o.Ports, cluster.AllocatedPort{Label: port.Label, Value: int32(port.Value)})
	}
	c.others = append(c.others, o)
}

// allowPreemption enables preemption for exactly these job types.
func (c *clusterSim) allowPreemption(types ...string) {
	c.config.PreemptionConfig = cluster.PreemptionConfig{
		ServiceSchedulerEnabled: slices.Contains(types, "service"), BatchSchedulerEnabled: slices.Contains(types, "batch"),
		SystemSchedulerEnabled: slices.Contains(types, "system"), SysBatchSchedulerEnabled: slices.Contains(types, "sysbatch"),
	}
}

// addOthers adds the allocations of other jobs to the input.
func (c *clusterSim) addOthers(in *Input) {
	others, own := slices.Clone(c.others), in.Allocs
	for i := range in.Nodes {
		for _, o := range others {
			if o.NodeID == in.Nodes[i].ID {
				in.Nodes[i] = in.Nodes[i].Plus(o.Allocation)
			}
		}
	}
	in.Config = c.config
	in.Occupants = func(node cluster.ID) (all Occupants) {
		for _, a := range own {
			all.Allocs = append(all.Allocs, Occupant{Allocation: a, Priority: a.Job.Priority})
		}
		all.Allocs = slices.DeleteFunc(append(all.Allocs, others...), func(o Occupant) bool { return o.NodeID != node || !o.Occupies() })
		return all
	}
}

// evictOthers applies a placement's evictions.
func (c *clusterSim) evictOthers(p *cluster.Preemption) {
	for i, o := range c.others {
		if p != nil && slices.Contains(p.Victims, o.ID) {
			next := *o.Allocation
			next.DesiredStatus = cluster.DesiredEvict
			c.others[i].Allocation = &next
		}
	}
}

// awaitsOthers reports whether the allocation's node would not start it yet: it waits for
// the allocations that it preempted, and for stopping ones that hold one of its ports.
func (c *clusterSim) awaitsOthers(a *cluster.Allocation) bool {
	return slices.ContainsFunc(c.others, func(o Occupant) bool {
		return a.Details().Preemption.Includes(o.ID) || o.ServerTerminal() && sharePort(a, o.Allocation)
	})
}

func sharePort(a, b *cluster.Allocation) bool {
	return a.NodeID == b.NodeID && slices.ContainsFunc(a.Ports, func(p cluster.AllocatedPort) bool {
		return slices.ContainsFunc(b.Ports, func(q cluster.AllocatedPort) bool { return p.Value == q.Value })
	})
}

// exitOthers removes the stopping allocations of other jobs.
func (c *clusterSim) exitOthers() {
	c.others = slices.DeleteFunc(c.others, func(o Occupant) bool { return o.ServerTerminal() })
}

func (c *clusterSim) describePreemption(p *cluster.Preemption) (text string) {
	if p == nil {
		return ""
	}
	names := func(ids []cluster.ID) string {
		var all []string
		for _, o := range c.others {
			if slices.Contains(ids, o.ID) {
				all = append(all, o.JobID())
			}
		}
		for _, a := range c.allocs {
			if slices.Contains(ids, a.ID) {
				all = append(all, fmt.Sprintf("%s[%d]", a.TaskGroup, a.Index))
			}
		}
		return strings.Join(all, " and ")
	}
	if len(p.Victims) > 0 {
		text += ", evicts " + names(p.Victims)
	}
	if len(p.Awaited) > 0 {
		text += ", awaits " + names(p.Awaited)
	}
	return text
}

// drawFullCluster returns nodes that are mostly full with allocations of other jobs.
func drawFullCluster(t *rapid.T) *clusterSim {
	w := newClusterSim()
	w.allowPreemption("service", "batch", "system", "sysbatch")
	for i := range rapid.IntRange(1, 4).Draw(t, "nodes") {
		name, port := fmt.Sprintf("n%d", i), " static=http:8080"
		w.addNode([]string{name, "cpu=2000", "memory=2000"})
		for cpu, memory := 2000, 2000; cpu >= 100 && memory >= 100; {
			c, m := 100*rapid.IntRange(1, min(10, cpu/100)).Draw(t, "cpu"), 100*rapid.IntRange(1, min(10, memory/100)).Draw(t, "memory")
			cpu, memory = cpu-c, memory-m
			extra := rapid.SampledFrom([]string{"", "", "", " stopping", " system", " deploying", port}).Draw(t, "extra")
			if extra == port {
				port = ""
			}
			text := fmt.Sprintf("o%d %s %d cpu=%d memory=%d%s", len(w.others), name, rapid.SampledFrom([]int{10, 20, 40, 41, 50, 90}).Draw(t, "priority"), c, m, extra)
			t.Logf("> other %s", text)
			w.addOther(strings.Fields(text))
		}
	}
	return w
}

func drawSize(t *rapid.T) string {
	return fmt.Sprintf(" cpu=%d memory=%d%s", 100*rapid.IntRange(1, 21).Draw(t, "cpu"), 100*rapid.IntRange(1, 12).Draw(t, "memory"),
		rapid.SampledFrom([]string{"", "", " static=http:8080"}).Draw(t, "port"))
}

// fitsWithout reports whether the group's first allocation fits on the node without the other
// jobs' allocations that match.
func (c *clusterSim) fitsWithout(n *cluster.Node, gone func(Occupant) bool) bool {
	node, g := Node{Node: n}, &c.job.TaskGroups[0]
	for _, o := range c.others {
		if o.NodeID == n.ID && !gone(o) {
			node = node.Plus(o.Allocation)
		}
	}
	place := Placement{Needs: g.Resources()}
	for _, port := range g.PortRequests() {
		place.Ports = append(place.Ports, cluster.AllocatedPort{Value: int32(port.Value)})
	}
	return node.Lacks(&place) == ""
}

// One placement is compared with an exhaustive search: it is placed if and only if some evictions
// allow that, no victim is unnecessary, and no other choice has a lower highest priority.
func TestPreemptionDoesTheLeastHarm(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawFullCluster(t)
		w.setJob("batch priority=50 / web" + drawSize(t))
		lowest := slices.IndexFunc([]int{0, 10, 20, 40}, func(limit int) bool {
			return slices.ContainsFunc(w.nodes, func(n *cluster.Node) bool {
				return w.fitsWithout(n, func(o Occupant) bool { return o.ServerTerminal() || o.Priority <= limit })
			})
		})
		plan := Schedule(w.input(w.newEval()))
		if placed := len(plan.Places) > 0; placed != (lowest >= 0) {
			t.Fatalf("placed: %t, but the search found limit number %d", placed, lowest)
		}
		if lowest < 0 {
			return
		}
		place, highest := plan.Places[0], 0
		node := w.nodes[slices.IndexFunc(w.nodes, func(n *cluster.Node) bool { return n.ID == place.NodeID })]
		if !w.fitsWithout(node, func(o Occupant) bool { return place.Preemption.Includes(o.ID) }) {
			t.Fatalf("the placement does not fit on %s%s", node.Name, w.describePreemption(place.Preemption))
		}
		for _, victim := range w.others {
			if place.Preemption == nil || !slices.Contains(place.Preemption.Victims, victim.ID) {
				continue
			}
			highest = max(highest, victim.Priority)
			if w.fitsWithout(node, func(o Occupant) bool {
				return o.ID != victim.ID && (o.ServerTerminal() || place.Preemption.Includes(o.ID))
			}) {
				t.Fatalf("%s need not be evicted: %s", victim.JobID(), w.describePreemption(place.Preemption))
			}
		}
		if want := []int{0, 10, 20, 40}[lowest]; highest != want {
			t.Fatalf("the highest priority among the victims is %d, want %d", highest, want)
		}
	})
}

// Through updates, failures and slow exits, only allocations of lower priority are evicted, each
// once, and the allocations that a node may start always fit on it.
func TestPreemptionNeverOvercommits(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawFullCluster(t)
		kind := rapid.SampledFrom([]string{"service", "batch", "system", "sysbatch"}).Draw(t, "kind")
		register := func() {
			text := kind + " priority=50"
			for _, group := range []string{"web", "api"} {
				text += " / " + group + drawSize(t)
				if kind == "service" || kind == "batch" {
					text += fmt.Sprintf(" count=%d", rapid.IntRange(1, 4).Draw(t, "count"))
				}
			}
			t.Logf("> job %s", text)
			w.setJob(text)
		}
		register()
		for range rapid.IntRange(1, 8).Draw(t, "steps") {
			in := w.input(w.newEval())
			plan := Schedule(in)
			if again := Schedule(in); !reflect.DeepEqual(plan, again) {
				t.Fatalf("equal inputs gave\n%+v\nand\n%+v", plan, again)
			}
			checkVictims(t, w, &plan)
			w.apply(&plan)
			t.Logf("> plan\n%s", w.describe(&plan))
			checkStartableAllocsFit(t, w)
			switch rapid.SampledFrom([]string{"job", "agents", "agents", "exit"}).Draw(t, "event") {
			case "job":
				register()
			case "agents":
				t.Log("> agents")
				w.runAgents()
			case "exit":
				t.Log("> others-exit")
				w.exitOthers()
			}
		}
	})
}

func checkVictims(t *rapid.T, w *clusterSim, plan *Plan) {
	evicted := map[cluster.ID]bool{}
	for _, place := range plan.Places {
		if place.Preemption == nil {
			continue
		}
		for _, id := range place.Preemption.Victims {
			i := slices.IndexFunc(w.others, func(o Occupant) bool { return o.ID == id })
			if i < 0 || evicted[id] || w.others[i].ServerTerminal() || w.others[i].Priority > 40 || w.others[i].NodeID != place.NodeID {
				t.Fatalf("%s[%d] may not evict %s: %s", place.TaskGroup, place.Index, id, w.describePreemption(place.Preemption))
			}
			evicted[id] = true
		}
	}
}

// checkStartableAllocsFit checks each node now, and once its stopping allocations have exited. The
// job's own stopping allocations are left out, because the job takes over their capacity at once.
func checkStartableAllocsFit(t *rapid.T, w *clusterSim) {
	for _, n := range w.nodes {
		for _, exited := range []bool{false, true} {
			node := Node{Node: n}
			add := func(a *cluster.Allocation) {
				if lack := node.Lacks(&Placement{Needs: a.Group().Resources(), Ports: a.Ports}); lack != "" {
					t.Fatalf("%s lacks %s for %s (after the exits: %t)", n.Name, lack, a.Name(), exited)
				}
				node = node.Plus(a)
			}
			for _, o := range w.others {
				if o.NodeID == n.ID && !(exited && o.ServerTerminal()) {
					add(o.Allocation)
				}
			}
			for _, a := range w.allocs {
				if a.NodeID == n.ID && !a.Terminal() && (exited || !w.awaitsOthers(a)) {
					add(a)
				}
			}
		}
	}
}

// Cores are taken from the victim that holds them.
func TestPreemptionFreesCores(t *testing.T) {
	w := newClusterSim()
	w.allowPreemption("batch")
	w.addNode([]string{"n1"})
	w.nodes[0].NodeResources.Cpu.TotalCpuCores, w.nodes[0].NodeResources.Cpu.ReservableCpuCores = 4, []int{0, 1}
	w.nodes[0].Attributes[cluster.AttributeLimits] = "1"
	for core, priority := range []string{"90", "10"} {
		w.addOther([]string{"pinned", "n1", priority})
		w.others[core].Rare = &cluster.AllocationExtra{Grants: []cluster.Grant{{Task: "main", Cores: []int{core}}}}
	}
	w.setJob("batch / web count=2")
	w.job.TaskGroups[0].Tasks[0].Resources.Cores = 1
	plan := w.schedule()
	if len(plan.Places) != 1 || !slices.Equal(plan.Places[0].Grants[0].Cores, []int{1}) || !slices.Equal(plan.Places[0].Preemption.Victims, []cluster.ID{w.others[1].ID}) {
		t.Errorf("want one allocation on core 1:\n%s", w.describe(&plan))
	}
}

// BenchmarkPreemption places 1,000 allocations on 5,000 nodes that are full with 20 allocations
// each.
func BenchmarkPreemption(b *testing.B) {
	w := newClusterSim()
	w.allowPreemption("batch")
	for i := range 5000 {
		w.addNode([]string{fmt.Sprint("n", i)})
	}
	w.addOther(strings.Fields("low n0 10 cpu=200 memory=200"))
	model := w.others[0]
	w.others = nil
	w.setJob("batch / web count=1000 cpu=500 memory=500")
	in, occupants := w.input(w.newEval()), map[cluster.ID][]Occupant{}
	for i := range in.Nodes {
		for k := range 20 {
			a := *model.Allocation
			a.ID, a.NodeID = cluster.IDFrom(in.Seed, uint32(20*i+k)), in.Nodes[i].ID
			in.Nodes[i], occupants[a.NodeID] = in.Nodes[i].Plus(&a), append(occupants[a.NodeID], Occupant{Allocation: &a, Priority: 10})
		}
	}
	in.Occupants = func(node cluster.ID) Occupants { return Occupants{Allocs: occupants[node]} }
	for b.Loop() {
		if plan := Schedule(in); len(plan.Places) != 1000 {
			b.Fatalf("got %d placements, want 1000", len(plan.Places))
		}
	}
}
