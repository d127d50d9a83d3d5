package planner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// partitionedCluster is a cluster in fake time with constant network partitions. Its nodes are cut
// off in turn, each time with a leader change. Clients act on their allocations as soon as they are
// reachable, and tasks with the command "bad" crash.
type partitionedCluster struct {
	*testState
	nodes        []cluster.ID
	cut          cluster.ID // the partitioned node, or zero
	since        time.Time  // start of the partition
	changeLeader func()     // simulates a leader change
	kind         string     // kind of the job's tasks
	maxRunning   int        // highest number of allocations that were meant to run at once
}

const (
	partitionedJobCount = 3
	partitionInterval   = 30 * time.Second
	lostAfter           = 12 * time.Second
)

func newPartitionedCluster(t *testing.T, kind string) *partitionedCluster {
	w := &partitionedCluster{testState: newTestState(t), kind: kind}
	for i := range 4 {
		id := cluster.ID{byte(i + 1), 6: 0x40, 8: 0x80}
		w.nodes = append(w.nodes, id)
		node := newNode(id, fmt.Sprintf("n%d", i))
		node.Drivers["docker"] = cluster.DriverState{Detected: true, Healthy: true}
		w.apply(&state.RegisterNode{At: time.Now().UnixNano(), Node: node})
		w.setStatus(id, cluster.NodeStatusReady)
	}
	end := func() {}
	w.changeLeader = func() {
		end()
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan struct{})
		p, _ := w.planner()
		go func() {
			defer close(ended)
			p.Run(ctx)
		}()
		end = func() {
			cancel()
			<-ended
		}
	}
	t.Cleanup(func() { end() })
	w.changeLeader()
	return w
}

// setStatus sets a node's status and creates evaluations for the jobs.
func (c *partitionedCluster) setStatus(id cluster.ID, status string) {
	c.t.Helper()
	now := time.Now()
	command := &state.NodeStatus{At: now.UnixNano(), ID: id, Status: status}
	for job := range c.Snapshot().Jobs(cluster.AllNamespaces, "") {
		command.Evals = append(command.Evals, job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerNodeUpdate, now))
	}
	c.apply(command)
}

// service returns a version of the job, with auto_revert. A process waits for the old allocation to
// stop, whereas a container or canary runs alongside it.
func (c *partitionedCluster) service(command string) *cluster.Job {
	job := newJob("web", partitionedJobCount, 100)
	group := &job.TaskGroups[0]
	group.Tasks[0].Config["command"] = command
	group.Update.AutoRevert = true
	if c.kind == "process" {
		return job
	}
	group.Tasks[0].Driver, group.Tasks[0].Config["image"] = "docker", "web"
	group.Services = []cluster.Service{{Name: "web", Provider: cluster.ProviderNomad}}
	if c.kind == "canary" {
		group.Update.Canary, group.Update.AutoPromote = 1, true
	}
	return job
}

// advance lets time pass in steps of one second.
func (c *partitionedCluster) advance(span time.Duration, breaking bool) {
	for end := time.Now().Add(span); time.Now().Before(end); {
		<-time.After(time.Second)
		synctest.Wait()
		away := time.Since(c.since)
		switch {
		case !c.cut.IsZero() && (away >= partitionInterval || !breaking):
			c.setStatus(c.cut, cluster.NodeStatusReady)
			c.cut = cluster.ID{}
		case !c.cut.IsZero() && c.Snapshot().Node(c.cut).Alive() && away >= lostAfter:
			c.setStatus(c.cut, cluster.NodeStatusDown)
		case c.cut.IsZero() && breaking:
			at := slices.Index(c.nodes, c.cut) + 1 + int(time.Now().Unix()/int64(partitionInterval/time.Second))
			c.cut, c.since = c.nodes[at%len(c.nodes)], time.Now()
			c.changeLeader()
		}
		c.simulateClients()
		c.recordRunning()
	}
}

// simulateClients has each reachable node report the next status of each of its allocations.
func (c *partitionedCluster) simulateClients() {
	sn, now := c.Snapshot(), time.Now()
	report := &state.ReportAllocs{At: now.UnixNano()}
	for a := range sn.AllocsByJob("default", "web") {
		if a.NodeID == c.cut || a.ClientStatus.Terminal() {
			continue
		}
		next := cluster.AllocUpdate{ID: a.ID, ClientStatus: a.ClientStatus, Health: a.Health, HealthTime: a.HealthTime, TaskStates: a.TaskStates}
		running := now.Sub(time.Unix(0, a.CreateTime))
		switch bad := a.Job.TaskGroups[0].Tasks[0].Config["command"] == "bad"; {
		case a.ServerTerminal():
			next.ClientStatus = cluster.ClientComplete
		case a.IsPrestaged(sn.Alloc(a.Details().PreviousAllocation)):
			next.TaskStates = []cluster.TaskState{{Name: "main", Events: []cluster.TaskEvent{{Type: cluster.EventReady, Time: now.UnixNano()}}}}
		case a.ClientStatus == cluster.ClientPending:
			next.ClientStatus = cluster.ClientRunning
		case bad && running > 5*time.Second:
			next.ClientStatus, next.Health, next.HealthTime = cluster.ClientFailed, cluster.HealthUnhealthy, now.UnixNano()
			report.Evals = append(report.Evals, a.Job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerAllocFailure, now))
		case !bad && running > 12*time.Second && a.Health == cluster.HealthUnknown:
			next.Health, next.HealthTime = cluster.HealthHealthy, now.UnixNano()
		}
		if next.ClientStatus != a.ClientStatus || next.Health != a.Health || len(next.TaskStates) != len(a.TaskStates) {
			report.Updates = append(report.Updates, next)
		}
	}
	if len(report.Updates) > 0 {
		c.apply(report)
	}
}

// recordRunning updates maxRunning.
func (c *partitionedCluster) recordRunning() {
	sn, n := c.Snapshot(), 0
	for a := range sn.AllocsByJob("default", "web") {
		if !a.Terminal() && !a.IsPrestaged(sn.Alloc(a.Details().PreviousAllocation)) {
			n++
		}
	}
	c.maxRunning = max(c.maxRunning, n)
}

// Every 30 seconds another node is partitioned and the leader changes. The job must be reverted
// once, for one reason.
func TestBadVersionRevertsOnceDuringPartitions(t *testing.T) {
	for _, kind := range []string{"process", "container", "canary"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { breakNetwork(t, newPartitionedCluster(t, kind)) })
		})
	}
}

func breakNetwork(t *testing.T, w *partitionedCluster) {
	w.register(w.service("good"))
	w.advance(3*time.Minute, false)
	if job := w.Snapshot().Job("default", "web"); !job.Stable {
		t.Fatalf("the first version is not stable: %+v", w.Snapshot().LatestDeployment("default", "web"))
	}
	w.register(w.service("bad"))
	w.advance(20*time.Minute, true)
	w.advance(15*time.Minute, false)

	sn := w.Snapshot()
	if job := sn.Job("default", "web"); job.Version != 2 || job.TaskGroups[0].Tasks[0].Config["command"] != "good" {
		t.Errorf("the job has version %d, which runs %v; want version 2 with the good command", job.Version, job.TaskGroups[0].Tasks[0].Config)
	}
	if u := w.service("").TaskGroups[0].Update; w.maxRunning > partitionedJobCount+u.MaxParallel+u.Canary {
		t.Errorf("%d allocations were desired at once, want at most %d", w.maxRunning, partitionedJobCount+u.MaxParallel+u.Canary)
	}
	var reasons []string
	for d := range sn.DeploymentsByJob("default", "web") {
		if d.Status == cluster.DeploymentFailed {
			reasons = append(reasons, d.StatusDescription)
		}
	}
	if len(reasons) != 1 || !strings.HasSuffix(reasons[0], cluster.RollingBack+"0") {
		t.Errorf("the reasons are %q, want one rollback to version 0", reasons)
	}
	good := 0
	for a := range sn.AllocsByJob("default", "web") {
		if !a.Terminal() && a.Health == cluster.HealthHealthy && a.Job.Version == 2 {
			good++
		}
	}
	if good != partitionedJobCount {
		t.Errorf("%d allocations of the stable version, want %d", good, partitionedJobCount)
	}
	evals := 0
	for range sn.EvalsByJob("default", "web") {
		evals++
	}
	t.Logf("at most %d allocations, %d evaluations: %s", w.maxRunning, evals, reasons)
}
