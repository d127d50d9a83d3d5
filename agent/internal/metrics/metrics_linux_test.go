package metrics

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
)

func wantLines(t *testing.T, samples []figure.Sample, lines ...string) {
	t.Helper()
	text := string(figure.Text(samples))
	for _, line := range lines {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("%s is missing from:\n%s", line, text)
		}
	}
}

func TestJobSummaryLabelsChildJobs(t *testing.T) {
	job := &cluster.Job{Namespace: "ops", ID: "a-b/periodic-1700", ParentID: "a-b", TaskGroups: []cluster.TaskGroup{
		{Name: "g", Tasks: []cluster.Task{{Resources: cluster.Resources{CPU: 50, MemoryMB: 64}}}},
	}}
	summary := &cluster.JobSummary{Summary: map[string]cluster.GroupSummary{"g": {Queued: 2, Failed: 1}, "removed": {Complete: 3}}}
	const labels = `{host="a",job="a-b/periodic-1700",namespace="ops",parent_id="a-b",periodic_id="1700",task_group=`
	wantLines(t, JobSummary(job, summary, "a"),
		"nomad_nomad_job_summary_failed"+labels+`"g"} 1`,
		"nomad_nomad_job_summary_queued"+labels+`"g"} 2`,
		"nomad_nomad_job_summary_complete"+labels+`"removed"} 3`,
		`nomad_nomad_blocked_evals_job_memory{host="a",job="a-b/periodic-1700",namespace="ops"} 128`)
}

func TestUnallocatedExcludesReservedCapacity(t *testing.T) {
	node := &cluster.Node{}
	node.NodeResources.Memory.MemoryMB, node.ReservedResources.Memory.MemoryMB = 1000, 100
	values := map[string]float64{}
	for _, sample := range allocations(work.AllocCounts{Reserved: cluster.Capacity{MemoryMB: 300}}, node) {
		values[sample.Name] = sample.Value
	}
	if values["nomad_client_allocated_memory"] != 300 || values["nomad_client_unallocated_memory"] != 600 {
		t.Errorf("got %v, want 300 allocated and 600 unallocated", values)
	}
}

func TestLibraryQuantilesCoverRecentValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sink, commit := newLibrarySink(), []string{"raft", "commitTime"}
		sink.AddSampleWithLabels(commit, 5000, nil)
		time.Sleep(2 * recentAge)
		wantLines(t, sink.samples("a", true, time.Now()), `nomad_raft_commitTime{host="a",quantile="0.5"} NaN`)
		for i := range 3 * recentValues {
			sink.AddSampleWithLabels(commit, float32(i%4), nil)
			sink.IncrCounterWithLabels([]string{"raft", "apply"}, 2, nil)
			sink.SetGaugeWithLabels([]string{"raft", "leader", "dispatchNumLogs"}, 7, nil)
			sink.AddSampleWithLabels([]string{"raft", "replication", "heartbeat", "peer"}, 1, nil)
		}
		wantLines(t, sink.samples("a", true, time.Now()),
			`nomad_raft_commitTime{host="a",quantile="0.5"} 1`, `nomad_raft_commitTime{host="a",quantile="0.99"} 3`,
			`nomad_raft_commitTime_count{host="a"} 769`, `nomad_raft_commitTime_sum{host="a"} 6152`,
			`nomad_raft_apply{host="a"} 1536`, `nomad_raft_leader_dispatchNumLogs{host="a"} 7`)
		if onClient := sink.samples("a", false, time.Now()); len(onClient) != 1 || onClient[0].Name != "nomad_memberlist_gossip" {
			t.Errorf("a client reports %v, want only nomad_memberlist_gossip", onClient)
		}
	})
}
