package doctorchecks

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// placedCluster returns nodes with that much memory, and for each node, services of one allocation and
// services of one volume.
func placedCluster(memoryGB, allocs, volumes []int) Input {
	var in Input
	for i, size := range memoryGB {
		n := api.NodeListStub{ID: cluster.ID{byte(i + 1)}, Name: fmt.Sprint("n", i), NodePool: "default", NodeResources: &cluster.NodeResources{}}
		n.NodeResources.Memory.MemoryMB = size << 10
		load := api.NodeLoad{NodeID: n.ID}
		for k := range allocs[i] + volumes[i] {
			job := &cluster.Job{Namespace: "default", ID: fmt.Sprint(n.Name, "-", k), Type: cluster.JobTypeService,
				TaskGroups: []cluster.TaskGroup{{Count: 1, Tasks: []cluster.Task{{Driver: "docker"}}}}}
			if g := &job.TaskGroups[0]; k < volumes[i] {
				g.Volumes = map[string]*cluster.VolumeRequest{"data": {Type: "host", Source: job.ID}}
				g.Tasks[0].VolumeMounts = []cluster.VolumeMount{{Volume: "data"}}
				in.Volumes = append(in.Volumes, api.VolumeStub{Namespace: "default", Name: job.ID, NodeID: n.ID})
			}
			in.Jobs, load.Jobs = append(in.Jobs, job), append(load.Jobs, api.JobLoad{Namespace: "default", JobID: job.ID, Running: 1})
		}
		in.Placement.Nodes, in.Placement.Loads = append(in.Placement.Nodes, n), append(in.Placement.Loads, load)
	}
	return in
}

func TestLopsidedClusterIsReported(t *testing.T) {
	equal, none, many := []int{4, 4, 4}, []int{0, 0, 0}, []int{8, 1, 0}
	spread := func(in *Input) { in.Placement.Config.SchedulerAlgorithm = cluster.AlgorithmSpread }
	pin := func(in *Input) {
		for _, job := range in.Jobs {
			job.Constraints = []cluster.Constraint{{LTarget: "${node.unique.name}", Operand: "=", RTarget: "n0"}}
		}
	}
	for name, c := range map[string]struct {
		memory, allocs, volumes []int
		edit                    func(*Input)
		want                    []string // for each finding, the start of its detail and remedy
	}{
		"allocations": {equal, many, none, nil, []string{"8 of the 9 movable allocations on 3 nodes: Run `cluster operator scheduler set-config"}},
		"both": {equal, many, []int{0, 5, 0}, nil,
			[]string{"8 of the 9 movable allocations", "5 of the 5 sets of volumes on 3 nodes: Run `cluster operator"}},
		"one node":            {[]int{4}, []int{20}, []int{20}, nil, nil},
		"few":                 {equal, []int{5, 0, 0}, []int{3, 0, 0}, nil, nil},
		"slightly uneven":     {equal, []int{7, 3, 2}, []int{3, 1, 1}, nil, nil},
		"large node":          {[]int{16, 4}, []int{16, 4}, []int{4, 0}, nil, nil},
		"pinned":              {equal, many, many, pin, nil},
		"other pools":         {equal, many, many, func(in *Input) { in.Placement.Nodes[0].NodePool = "web" }, nil},
		"nothing would move":  {equal, many, none, spread, nil},
		"volumes with spread": {equal, none, many, spread, []string{"8 of the 9 sets of volumes on 3 nodes: Move some"}},
		"rebalance would help": {equal, many, none, func(in *Input) {
			spread(in)
			in.Placement.Moves = []cluster.Move{{FromID: cluster.ID{1}}}
		}, []string{"8 of the 9 movable allocations on 3 nodes: Run `cluster job rebalance`"}},
		"pool packs": {equal, many, none, func(in *Input) {
			spread(in)
			in.Placement.Pools = []cluster.NodePool{{Name: "default", SchedulerConfiguration: &cluster.PoolSchedulerConfig{SchedulerAlgorithm: "binpack"}}}
		}, []string{"8 of the 9 movable allocations on 3 nodes: Set scheduler_algorithm"}},
		"volumes used together": {equal, none, []int{8, 0, 0}, func(in *Input) {
			for _, job := range in.Jobs[2:] {
				job.TaskGroups[0].Volumes["common"] = &cluster.VolumeRequest{Type: "host", Source: in.Jobs[1].ID}
			}
		}, nil},
	} {
		in := placedCluster(c.memory, c.allocs, c.volumes)
		if c.edit != nil {
			c.edit(&in)
		}
		var r report
		var got []string
		judgeBalance(&r, in)
		for _, f := range r.findings {
			got = append(got, f.Subjects[0].Detail+": "+f.Remedy)
		}
		if !slices.EqualFunc(got, c.want, strings.HasPrefix) {
			t.Errorf("%s: findings = %q, want %q", name, got, c.want)
		}
	}
}
