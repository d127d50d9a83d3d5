package scheduler

import (
	"fmt"
	"math"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The lookup table matches the formula: 20 - 10^(free CPU) - 10^(free memory), from 0 to 18,
// divided by 18.
func TestBinPackScore(t *testing.T) {
	for used := range 101 {
		total := cluster.Capacity{CPU: 100, MemoryMB: 1000}
		rest := cluster.Capacity{CPU: 100 - used, MemoryMB: 1000 - used*used/10}
		exact := (20 - math.Pow(10, float64(rest.CPU)/100) - math.Pow(10, float64(rest.MemoryMB)/1000)) / 18
		if got := binPackScore(rest, total); math.Abs(got-exact) > 1e-6 {
			t.Errorf("packing(%v) = %v, want %v", rest, got, exact)
		}
	}
	if got := binPackScore(cluster.Capacity{}, cluster.Capacity{}); got != 1 {
		t.Errorf("score of a node without CPU and memory = %v, want 1", got)
	}
}

// The scheduler prefers the fuller node, and avoids nodes with another allocation of the group or a
// previous failure.
func TestBestNode(t *testing.T) {
	for _, row := range []struct {
		name  string
		job   string
		used  []int // MHz, by node
		peer  int   // the node with another allocation, or -1
		avoid []int
		want  int
	}{
		{"equal nodes: the first", "batch / web count=2", []int{0, 0, 0}, -1, nil, 0},
		{"the fullest", "batch / web count=2", []int{0, 2000, 1000}, -1, nil, 1},
		{"the fullest with capacity", "batch / web count=2 cpu=500", []int{0, 3900, 1000}, -1, nil, 2},
		{"not with another allocation of the job", "batch / web count=2", []int{0, 2000, 1000}, 1, nil, 2},
		{"with one of many, if that node is much fuller", "batch / web count=100", []int{0, 3600, 0}, 1, nil, 1},
		{"not where it failed", "batch / web count=2", []int{0, 2000, 1000}, -1, []int{1}, 2},
		{"where it failed, if no other node has capacity", "batch / web count=2 cpu=500", []int{3900, 2000, 3900}, -1, []int{1}, 1},
		{"nowhere", "batch / web cpu=500", []int{3900, 3900, 3900}, -1, nil, -1},
	} {
		w := newClusterSim()
		for i := range row.used {
			w.addNode([]string{fmt.Sprintf("n%d", i)})
		}
		w.setJob(row.job)
		in := w.input(w.newEval())
		for i, mhz := range row.used {
			in.Nodes[i].Used = cluster.Capacity{CPU: mhz, MemoryMB: mhz}
		}
		r := newRanker(newPlanner(in), w.job, &w.job.TaskGroups[0], 1, 0)
		if row.peer >= 0 {
			r.changed(row.peer, 1)
		}
		if got := r.best(row.avoid); got != row.want {
			t.Errorf("%s: node %d, want %d", row.name, got, row.want)
		}
	}
}
