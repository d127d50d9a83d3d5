package problems

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// testCluster is a real state store with the nodes a, b and c, and the rest of an Input.
type testCluster struct {
	Input
	t     *testing.T
	store *state.Store
	index uint64
}

var nodeA, nodeB, nodeC, serverD = cluster.ID{0xa}, cluster.ID{0xb}, cluster.ID{0xc}, cluster.ID{0xd}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, store: state.New()}
	c.Now, c.Members = time.Date(2030, 1, 10, 12, 0, 0, 0, time.UTC), map[cluster.ID]cluster.Member{}
	for name, id := range map[string]cluster.ID{"a": nodeA, "b": nodeB, "c": nodeC} {
		c.register(id, name, func(*cluster.Node) {})
	}
	return c
}

func (c *testCluster) at() int64 { return c.Now.UnixNano() }

func (c *testCluster) apply(command state.Command) state.Result {
	c.t.Helper()
	entry, err := state.EncodeTyped(func() bool { return true }, command)
	if err != nil {
		c.t.Fatal(err)
	}
	c.index++
	results, err := c.store.Apply(c.index, entry)
	if err != nil || results[0].Err != nil {
		c.t.Fatal(err, results)
	}
	c.Snapshot = c.store.Snapshot()
	return results[0]
}

func (c *testCluster) newID() cluster.ID { return cluster.IDFrom([16]byte{1}, uint32(c.index)) }

func (c *testCluster) register(id cluster.ID, name string, edit func(*cluster.Node)) {
	n := &cluster.Node{ID: id, Name: name, Datacenter: "dc1", NodePool: "default", SchedulingEligibility: cluster.NodeEligible}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 8000, 50000
	edit(n)
	c.apply(&state.RegisterNode{At: c.at(), Node: n})
	c.setStatus(id, cluster.NodeStatusReady)
	c.Members[id] = cluster.Member{Record: cluster.Record{Node: id, Name: name}, State: cluster.MemberAlive}
}

func (c *testCluster) setStatus(node cluster.ID, status string) {
	c.apply(&state.NodeStatus{At: c.at(), ID: node, Status: status})
}

func (c *testCluster) setFaults(node cluster.ID, faults ...cluster.NodeFault) {
	m := c.Members[node]
	m.Faults = faults
	c.Members[node] = m
}

func newJob(id, kind string, count int) *cluster.Job {
	job := cluster.DefaultJob(kind)
	job.ID, job.Name, job.Namespace, job.Datacenters = id, id, cluster.DefaultNamespace, []string{"*"}
	group := cluster.DefaultGroup(&job)
	group.Name, group.Count = "app", count
	task := cluster.DefaultTask(&group)
	task.Name, task.Driver = "main", "raw_exec"
	group.Tasks = []cluster.Task{task}
	job.TaskGroups = []cluster.TaskGroup{group}
	return &job
}

// run registers a job, and places it on the nodes.
func (c *testCluster) run(job *cluster.Job, nodes ...cluster.ID) []*cluster.Allocation {
	eval := job.NewEval(c.newID(), cluster.TriggerJobRegister, c.Now)
	c.apply(&state.RegisterJob{At: c.at(), Job: job, Eval: &eval})
	return c.place(eval.ID, nodes...)
}

// place completes an evaluation with running allocations on the nodes. It finds no capacity for the
// rest of the job's count.
func (c *testCluster) place(evalID cluster.ID, nodes ...cluster.ID) []*cluster.Allocation {
	eval := *c.Snapshot.Eval(evalID)
	job := c.Snapshot.Job(eval.Namespace, eval.JobID)
	if eval.Status = cluster.EvalComplete; len(nodes) < job.TaskGroups[0].Count {
		eval.FailedTGAllocs = map[string]cluster.AllocMetric{"app": {NodesEvaluated: 3, NodesInPool: 3, NodesExhausted: 3, DimensionExhausted: map[string]int{"memory": 3}}}
	}
	plan := cluster.Plan{Namespace: job.Namespace, JobID: job.ID, CreateIndex: job.CreateIndex, Version: job.Version, SnapshotIndex: c.Snapshot.Index(), Eval: eval}
	for i, node := range nodes {
		plan.Places = append(plan.Places, cluster.Placement{NodeID: node, TaskGroup: "app", Index: int32(i)})
	}
	c.apply(&state.CommitPlan{At: c.at(), Seed: evalID, Plan: plan})
	allocs := slices.Collect(c.Snapshot.AllocsByEval(evalID))
	for _, a := range allocs {
		c.report(a, cluster.ClientRunning)
	}
	return allocs
}

func (c *testCluster) report(a *cluster.Allocation, status cluster.ClientStatus) {
	c.apply(&state.ReportAllocs{At: c.at(), Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: status}}})
}

func (c *testCluster) putVolume(v cluster.Volume) {
	v.Namespace, v.State = cluster.DefaultNamespace, cluster.VolumeReady
	c.apply(&state.UpsertVolume{At: c.at(), Volume: &v})
}

// describe returns one line per problem, indented if it has a cause.
func describe(all []api.Problem) (lines []string) {
	for _, p := range all {
		indent := ""
		if p.CausedBy != "" {
			indent = "  "
		}
		lines = append(lines, fmt.Sprintf("%s%s %s: %s", indent, p.Code, p.Severity, p.Title))
	}
	return lines
}

// expect checks that the lines of the problems start with want, and returns the problems.
func (c *testCluster) expect(want ...string) []api.Problem {
	c.t.Helper()
	found := Find(c.Input)
	if got := describe(found); !slices.EqualFunc(got, want, strings.HasPrefix) {
		c.t.Fatalf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	ids := map[string]bool{}
	for _, p := range found {
		if p.Remedy == "" || ids[p.ID] {
			c.t.Errorf("%+v has no remedy, or its ID is not unique", p)
		}
		ids[p.ID] = true
	}
	return found
}

func TestLostNodeExplainsItsJobsVolumesAndQuorum(t *testing.T) {
	c := newTestCluster(t)
	c.Peers = []api.RaftServer{{ID: nodeA, Voter: true, Leader: true}, {ID: nodeB, Voter: true}, {ID: nodeC, Voter: true}}
	c.run(newJob("db", cluster.JobTypeService, 1), nodeB)
	c.run(newJob("web", cluster.JobTypeService, 2), nodeA, nodeB)
	c.putVolume(cluster.Volume{ID: cluster.ID{1}, Name: "rows", NodeID: nodeB})
	c.expect()

	c.setStatus(nodeB, cluster.NodeStatusDown)
	waiting := newJob("late", cluster.JobTypeService, 1)
	waiting.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Type: "host", Source: "rows"}}
	c.run(waiting)
	c.run(newJob("huge", cluster.JobTypeService, 1))
	found := c.expect("node-down critical: Node b is down",
		"  quorum-at-risk critical", "  volume-unavailable critical: Volume rows is unavailable",
		"  job-unhealthy critical: Job db is down", "  job-blocked critical: Job late is down", "  job-unhealthy warning: Job web is degraded",
		"job-blocked critical: Job huge is down")

	if reason := Removal(c.Input, found[3]); reason != "" {
		t.Errorf("removal reason of an existing job = %q, want none", reason)
	}
	c.apply(&state.DeregisterJob{At: c.at(), Namespace: "default", ID: "db"})
	c.apply(&state.DeleteNode{At: c.at(), ID: nodeB})
	delete(c.Members, nodeB)
	if job, node := Removal(c.Input, found[3]), Removal(c.Input, found[0]); job != "the job was stopped" || node != "the node was removed from the cluster" {
		t.Errorf("got %q and %q, want a stopped job and a removed node", job, node)
	}
}

func TestDownNodeSeverity(t *testing.T) {
	c := newTestCluster(t)
	c.apply(&state.NodeEligibility{At: c.at(), ID: nodeB, Eligibility: cluster.NodeIneligible})
	c.setStatus(nodeB, cluster.NodeStatusDown)
	c.expect("node-down warning")
	c.putVolume(cluster.Volume{ID: cluster.ID{1}, Name: "rows", NodeID: nodeB})
	c.expect("node-down critical", "  volume-unavailable critical")
	c.Members[nodeB] = cluster.Member{State: cluster.MemberLeft}
	c.expect("volume-unavailable critical")
}

func TestReplacedNodeNeedNotBeStarted(t *testing.T) {
	c := newTestCluster(t)
	c.setStatus(nodeB, cluster.NodeStatusDown)
	c.register(cluster.ID{0xf}, "b", func(*cluster.Node) {})
	if got := c.expect("node-down")[0].Remedy; !strings.HasPrefix(got, "Another node with that name") || !strings.Contains(got, "remove "+nodeB.Short()) {
		t.Errorf("remedy = %q, want the removal of the old node", got)
	}
}

func TestVolumeDeletionIsNotDataLoss(t *testing.T) {
	c := newTestCluster(t)
	c.putVolume(cluster.Volume{ID: cluster.ID{1}, Name: "rows", NodeID: nodeB})
	deleting := *c.Snapshot.Volume(cluster.ID{1})
	deleting.State = cluster.VolumeUnavailable
	c.apply(&state.UpsertVolume{At: c.at(), Volume: &deleting, Seen: deleting.ModifyIndex})
	c.expect()
	c.Now = c.Now.Add(deletionTolerance)
	if p := c.expect("volume-unavailable warning")[0]; p.Command != "cluster volume delete 01000000" {
		t.Errorf("command: %q, want \"cluster volume delete 01000000\"", p.Command)
	}
}

func TestQuorum(t *testing.T) {
	c := newTestCluster(t)
	c.Peers = []api.RaftServer{{ID: nodeA, Voter: true, Leader: true}, {ID: nodeB, Voter: true}}
	c.expect() // two servers tolerate no failure, but none has failed

	serverE := cluster.ID{0xe}
	c.Peers = append(c.Peers, api.RaftServer{ID: nodeC, Voter: true}, api.RaftServer{ID: serverD, Voter: true}, api.RaftServer{ID: serverE, Voter: true})
	c.Members[serverE] = cluster.Member{State: cluster.MemberAlive}
	c.Members[serverD] = cluster.Member{Record: cluster.Record{Name: "d"}, State: cluster.MemberDead, Since: c.Now}
	c.expect("node-down critical: Node d is down")

	c.Now = c.Now.Add(time.Minute)
	c.setStatus(nodeB, cluster.NodeStatusDown)
	c.expect("node-down critical: Node b", "  quorum-at-risk", "node-down critical: Node d")

	c.setStatus(nodeB, cluster.NodeStatusReady)
	c.Members[serverD] = cluster.Member{Record: cluster.Record{Name: "d"}, State: cluster.MemberAlive}
	c.setFaults(serverD, cluster.NodeFault{Kind: cluster.FaultRaftLog})
	c.setFaults(nodeC, cluster.NodeFault{Kind: cluster.FaultRaftDataLost, Critical: true})
	c.expect("quorum-at-risk critical", "raft-data-lost critical: Server c", "disk-unwritable critical: Node d")
	c.setFaults(nodeC, cluster.NodeFault{Kind: cluster.FaultRaftLog})
	c.expect("quorum-at-risk critical", "disk-unwritable critical: Node c", "disk-unwritable critical: Node d")

	c.Leaderless = true
	c.expect("no-leader critical", "disk-unwritable", "disk-unwritable")
}

// Autopilot drops a server from Raft after a day, but its host is as dead as before.
func TestDeadServerIsAProblemUntilItIsRemoved(t *testing.T) {
	c := newTestCluster(t)
	c.Peers = []api.RaftServer{{ID: nodeA, Voter: true, Leader: true}, {ID: nodeB, Voter: true}}
	c.Servers = []api.Trusted{{ID: nodeA}, {ID: nodeB}, {ID: serverD, Name: "d", Joined: c.Now}}
	c.expect() // it has just joined

	c.Now = c.Now.AddDate(1, 0, 0)
	if p := c.expect("node-down critical: Node d is down", "  quorum-at-risk critical")[1]; !strings.Contains(p.Detail, "2 of 3 voting servers work (failed: d)") {
		t.Errorf("detail: %q", p.Detail)
	}

	c.Peers = append(c.Peers, api.RaftServer{ID: nodeC, Voter: true})
	c.expect("node-down critical: Node d is down") // it was replaced

	c.Peers, c.Servers = c.Peers[:2], c.Servers[:2]
	c.expect()
}

func TestHostFaults(t *testing.T) {
	c := newTestCluster(t)
	c.putVolume(cluster.Volume{ID: cluster.ID{1}, Name: "late", NodeID: nodeA})
	c.putVolume(cluster.Volume{ID: cluster.ID{2}, Name: "broken", NodeID: nodeB, Backup: &cluster.VolumeBackup{Failed: c.at(), Fault: "no bucket"}})
	c.register(nodeB, "b", func(n *cluster.Node) { n.Impediment = "journal cannot be written" })
	c.register(nodeC, "c", func(n *cluster.Node) {
		n.Attributes = map[string]string{cluster.AttributeFirewallWarning: "firewalld rejects traffic"}
	})
	overdue := cluster.NodeFault{Kind: cluster.FaultBackupOverdue, Volume: cluster.ID{1}}
	c.setFaults(nodeA, overdue, cluster.NodeFault{Kind: cluster.FaultBackupOverdue}, cluster.NodeFault{Kind: "of a newer version"})
	c.setFaults(nodeB, cluster.NodeFault{Kind: cluster.FaultDiskSpace})
	c.setFaults(nodeC, overdue, cluster.NodeFault{Kind: cluster.FaultBackupFailed, Critical: true})
	c.Channels = []api.Channel{{Name: "works"}, {Name: "mail", Error: "secret text"}}
	found := c.expect("disk-filling critical: The disk of node b", "  disk-unwritable critical: Node b", "network-blocked critical: Bridge networks are blocked on node c",
		"backup-failed critical: The cluster backup on server c", "backup-failed critical: The backup of volume broken",
		"backup-overdue warning: The cluster backup on server a", "notification-failed warning: Notification channel mail", "backup-overdue warning: The backup of volume late")
	if text := fmt.Sprint(found); strings.Contains(text, "secret text") {
		t.Error("a channel's error is shown")
	}
	fixed := Removal(c.Input, found[6])
	if removed := Removal(Input{Snapshot: c.Snapshot}, found[6]); fixed != "" || removed != "the channel was removed" {
		t.Errorf("got %q and %q, want \"\" and \"the channel was removed\"", fixed, removed)
	}
}

func TestFailedComposeRunIsNotAProblem(t *testing.T) {
	for _, oneOff := range []bool{false, true} {
		c, job := newTestCluster(t), newJob("migrate", cluster.JobTypeBatch, 1)
		if oneOff {
			job.Meta = map[string]string{cluster.MetaComposeOneOff: "true"}
		}
		c.report(c.run(job, nodeA)[0], cluster.ClientFailed)
		c.Now = c.Now.Add(time.Hour)
		if got := describe(Find(c.Input)); (len(got) == 0) != oneOff {
			t.Errorf("one-off %v: problems = %q", oneOff, got)
		}
	}
}

func TestFailedDeployment(t *testing.T) {
	c := newTestCluster(t)
	alloc := c.run(newJob("web", cluster.JobTypeService, 1), nodeA)[0]
	update := func(release string) {
		job := newJob("web", cluster.JobTypeService, 1)
		job.Meta = map[string]string{"release": release}
		c.apply(&state.RegisterJob{At: c.at(), Job: job})
	}
	fail := func(description string) {
		job := c.Snapshot.Job("default", "web")
		c.apply(&state.UpsertDeployments{At: c.at(), Deployments: []cluster.Deployment{{ID: c.newID(), Namespace: "default", JobID: "web",
			JobCreateIndex: job.CreateIndex, JobVersion: job.Version, Status: cluster.DeploymentFailed, StatusDescription: description}}})
	}
	update("broken")
	fail("unhealthy")
	c.expect("deployment-failed warning: The deployment of job web, version 1, failed")

	update("broken again")
	fail("unhealthy" + cluster.RollingBack + "0")
	update("rolled back")
	c.expect("deployment-failed warning: The deployment of job web, version 2, failed")
	c.Now = c.Now.Add(rollbackNotice)
	c.expect()

	fail("unhealthy")
	c.report(alloc, cluster.ClientFailed)
	c.expect("deployment-failed critical: The deployment of job web, version 3", "  job-unhealthy critical: Job web is down")
}

// launch handles the periodic job's due slot, as the leader does, and returns its allocation.
func (c *testCluster) launch(id string, skip bool) *cluster.Allocation {
	job := c.Snapshot.Job("default", id)
	slots, err := job.Periodic.Schedule()
	if err != nil {
		c.t.Fatal(err)
	}
	action := c.Snapshot.Launches("default", id).NextAction(slots, c.Now)
	command := &state.LaunchJob{At: c.at(), Namespace: "default", ParentID: id, CreateIndex: job.CreateIndex, Launches: action.Skip()}
	if skip {
		c.apply(command)
		return nil
	}
	command.Job, command.Launches = job.PeriodicLaunch(action.Slot), action.After
	command.Job.SubmitTime = c.at()
	eval := command.Job.NewEval(c.newID(), cluster.TriggerPeriodicJob, c.Now)
	command.Eval = &eval
	return c.place(c.apply(command).EvalID, nodeA)[0]
}

func (c *testCluster) registerHourly(id string) {
	job := newJob(id, cluster.JobTypeBatch, 1)
	job.Periodic = &cluster.PeriodicConfig{Enabled: true, Specs: []string{"@hourly"}}
	c.apply(&state.RegisterJob{At: c.at(), Job: job})
}

func TestFailedLaunchLastsUntilOneSucceeds(t *testing.T) {
	c := newTestCluster(t)
	c.registerHourly("dump")
	c.Now = c.Now.Add(time.Hour)
	c.report(c.launch("dump", false), cluster.ClientFailed)
	first := c.expect("periodic-failed critical: The last launch of periodic job dump failed")[0]

	c.Now = c.Now.Add(time.Hour)
	next := c.launch("dump", false)
	if still := c.expect("periodic-failed")[0]; still.ID != first.ID {
		t.Errorf("the ID changed from %q to %q", first.ID, still.ID)
	}
	c.report(next, cluster.ClientComplete)
	c.expect()

	c.Now = c.Now.Add(time.Hour)
	dismissed := c.launch("dump", false)
	c.report(dismissed, cluster.ClientFailed)
	c.expect("periodic-failed")
	c.apply(&state.DeregisterJob{At: c.at(), Namespace: "default", ID: dismissed.JobID()})
	c.expect()
}

func TestMissedLaunches(t *testing.T) {
	c := newTestCluster(t)
	c.registerHourly("dump")
	c.Now = c.Now.Add(3*time.Hour + 30*time.Minute)
	c.report(c.launch("dump", false), cluster.ClientComplete)
	if p := c.expect("periodic-missed warning")[0]; p.Detail != "no leader was available at 2030-01-10 13:00 UTC" {
		t.Errorf("detail: %q, want no leader at 13:00", p.Detail)
	}

	c.Now = c.Now.Add(30 * time.Minute)
	hanging := c.launch("dump", false)
	c.expect()
	c.Now = c.Now.Add(time.Hour + time.Second)
	c.launch("dump", true)
	if p := c.expect("periodic-missed warning")[0]; !strings.HasPrefix(p.Detail, "prohibit_overlap") || p.Command != "cluster job why "+hanging.JobID() {
		t.Errorf("detail %q, command %q; want prohibit_overlap and job why for the hanging launch", p.Detail, p.Command)
	}
	c.report(hanging, cluster.ClientComplete)
	c.expect()
}

func TestLaunchThatWaitsForANodeBlocksLaterOnes(t *testing.T) {
	c := newTestCluster(t)
	c.registerHourly("dump")
	job := c.Snapshot.Job("default", "dump")
	waiting := job.PeriodicLaunch(c.Now.Unix())
	waiting.SubmitTime = c.at()
	eval := waiting.NewEval(c.newID(), cluster.TriggerPeriodicJob, c.Now)
	c.apply(&state.LaunchJob{At: c.at(), Namespace: "default", ParentID: job.ID, CreateIndex: job.CreateIndex, Job: waiting, Eval: &eval})
	c.Now = c.Now.Add(time.Hour + time.Second)
	c.launch("dump", true)
	if p := c.expect("periodic-missed warning")[0]; !strings.Contains(p.Detail, "waiting for a node") || p.Command != "cluster job why "+waiting.ID {
		t.Errorf("detail %q, command %q; want the waiting launch", p.Detail, p.Command)
	}
}

func TestPanicInOneCheckIsReportedWithTheOtherProblems(t *testing.T) {
	c := newTestCluster(t)
	c.Channels = []api.Channel{{Name: "phone", Error: "connection refused"}}
	broken := findStep{"broken", func(*finder) { panic("job secret-name") }}
	found := find(c.Input, append([]findStep{broken}, findSteps...))
	got := describe(found)
	slices.Sort(got)
	if want := []string{"internal-error warning", "notification-failed warning"}; !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got %q, want %q", got, want)
	}
	if text := fmt.Sprint(found); !strings.Contains(text, `"broken"`) || strings.Contains(text, "secret-name") {
		t.Errorf("got %s, want the name of the check, and not the panic's value", text)
	}
}
