package web

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestColocationChoosesNodeForAllJobsAndTheirVolume(t *testing.T) {
	w := newTestAPI(t)
	one, two := newNode(nodeID, "one"), newNode(otherID, "two")
	one.Attributes, two.Attributes = map[string]string{}, map[string]string{cluster.AttributeDynamicVolumes: "1"}
	if err := errors.Join(w.Register(t.Context(), one), w.Register(t.Context(), two)); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		nodes        []string // for each job, a pattern for the names of the nodes that can run it
		volume       string
		prefer, want cluster.ID
		code         cluster.Code
	}{
		"second job needs one":   {nodes: []string{".", "one"}, prefer: otherID, want: nodeID},
		"second job needs two":   {nodes: []string{".", "two"}, want: otherID},
		"one is preferred":       {nodes: []string{"."}, prefer: nodeID, want: nodeID},
		"two is preferred":       {nodes: []string{"."}, prefer: otherID, want: otherID},
		"unknown preference":     {nodes: []string{"two"}, prefer: cluster.ID{99}, want: otherID},
		"only two holds volumes": {nodes: []string{"."}, volume: "data", prefer: nodeID, want: otherID},
		"no common node":         {nodes: []string{"one", "two"}},
		"no node for the volume": {nodes: []string{"one"}, volume: "data", code: cluster.CodeRejected},
		"invalid second job":     {nodes: []string{".", "("}, code: cluster.CodeRejected},
		"too many jobs":          {nodes: slices.Repeat([]string{"."}, api.MaxColocatedJobs+1), code: cluster.CodeTooLarge},
	} {
		var jobs []*cluster.Job
		colocation := api.Colocation{Groups: map[string][]string{}, Volume: c.volume, Prefer: c.prefer}
		for i, pattern := range c.nodes {
			job, err := cluster.DecodeJob([]byte(jobText(fmt.Sprint("job", i))))
			if err != nil {
				t.Fatal(err)
			}
			job.Constraints = []cluster.Constraint{{LTarget: "${node.unique.name}", Operand: "regexp", RTarget: pattern}}
			jobs, colocation.Groups[job.ID] = append(jobs, job), []string{"app"}
		}
		got, err := w.client.ColocateJobs(t.Context(), jobs, colocation)
		if (err != nil || c.code != "") && cluster.CodeOf(err) != c.code {
			t.Errorf("%s: error = %v, want code %q", name, err, c.code)
		}
		if got != c.want {
			t.Errorf("%s: node = %s, want %s", name, got, c.want)
		}
	}
}

func TestColocationSpreadsPlannedVolumesOnlyWithSpread(t *testing.T) {
	for algorithm, want := range map[string]int{cluster.AlgorithmBinpack: 1, cluster.AlgorithmSpread: 2} {
		w := newTestAPI(t)
		job, err := cluster.DecodeJob([]byte(jobText("db")))
		if err := errors.Join(err, w.Register(t.Context(), newNode(nodeID, "one")), w.Register(t.Context(), newNode(otherID, "two"))); err != nil {
			t.Fatal(err)
		}
		w.mustDo("PUT", api.SchedulerWrite.Path, `{"SchedulerAlgorithm": "`+algorithm+`"}`)
		colocation, counts := api.Colocation{Groups: map[string][]string{"db": {"app"}}}, map[cluster.ID]int{}
		for range 4 {
			node, err := w.client.ColocateJobs(t.Context(), []*cluster.Job{job}, colocation)
			if err != nil {
				t.Fatal(err)
			}
			colocation.PlannedVolumes = append(colocation.PlannedVolumes, node)
			counts[node]++
		}
		if len(counts) != want || counts[colocation.PlannedVolumes[0]] != 4/want {
			t.Errorf("%s: volumes by node = %v, want them evenly on %d nodes", algorithm, counts, want)
		}
	}
}
