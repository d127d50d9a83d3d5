package state

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the golden files instead of comparing with them")

// baseLog returns a log that uses every command. Later releases must read what any release has
// written.
func baseLog(t testing.TB) []Command {
	job, other := testJob("web"), testJob("api")
	changed := testJob("web")
	changed.TaskGroups[0].Tasks[0].Env = map[string]string{"A": "1"}
	done := func(n uint32, job *cluster.Job) cluster.Evaluation {
		eval := *testEval(n, job)
		eval.Status, eval.QueuedAllocations = cluster.EvalComplete, map[string]int{"web": 0}
		return eval
	}
	blocked := *testEval(104, job)
	blocked.Status = cluster.EvalBlocked
	blocked.FailedTGAllocs = map[string]cluster.AllocMetric{"web": {NodesEvaluated: 2, NodesExhausted: 1, DimensionExhausted: map[string]int{"cpu": 1}}}
	deployment := cluster.Deployment{ID: id(200), Namespace: "default", JobID: "web", JobVersion: 1, JobCreateIndex: 14, Status: cluster.DeploymentRunning,
		TaskGroups: map[string]cluster.DeploymentGroup{"web": {DesiredTotal: 1, ProgressDeadline: 600e9}}}
	finished := deployment
	finished.Status = cluster.DeploymentSuccessful
	port := []cluster.AllocatedPort{{Label: "http", Value: 20000, To: 80}}
	first := cluster.IDFrom([16]byte{15: 1}, 0).WithSlot(0)
	second := cluster.IDFrom([16]byte{15: 2}, 0).WithSlot(1)
	third := cluster.IDFrom([16]byte{15: 3}, 0).WithSlot(2)
	return []Command{
		&SetMeta{At: 1e18, Key: "cluster_id", Value: []byte("0123456789abcdef"), Create: true},
		&UpsertNamespace{At: 1e18, Namespace: &cluster.Namespace{Name: "prod", Description: "real"}},
		&RegisterNode{At: 1e18, Node: testNode(1), Event: &cluster.NodeEvent{Message: "registered", Timestamp: "2026-01-02T03:04:05Z"}},
		&RegisterNode{At: 1e18, Node: testNode(2)},
		&RegisterJob{At: 1e18, RequestID: "first", Job: job, Eval: testEval(101, job), Source: &Submission{Source: "job \"web\" {}", Format: "hcl2"}},
		&CommitPlan{At: 1e18 + 1, Seed: [16]byte{15: 1}, Plan: cluster.Plan{Namespace: "default", JobID: "web", CreateIndex: 14, SnapshotIndex: 14,
			Eval: done(101, job), Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web", Ports: port}}}},
		&ReportAllocs{At: 1e18 + 2, Updates: []cluster.AllocUpdate{{ID: first, ClientStatus: cluster.ClientRunning, Passing: 1,
			TaskStates: benchUpdate(&cluster.Allocation{}, 1e18).TaskStates}}},
		&RegisterJob{At: 1e18 + 3, Job: changed, Eval: testEval(102, job)},
		&CommitPlan{At: 1e18 + 4, Seed: [16]byte{15: 2}, Plan: cluster.Plan{Namespace: "default", JobID: "web", CreateIndex: 14, Version: 1, SnapshotIndex: 17,
			Eval: done(102, job), Deployments: []cluster.Deployment{deployment}, Evals: []cluster.Evaluation{blocked},
			Stops:  []cluster.Stop{{ID: first, Description: "updated"}},
			Places: []cluster.Placement{{NodeID: id(2), TaskGroup: "web", Previous: first, DeploymentID: id(200), Ports: port}}}},
		&ReportAllocs{At: 1e18 + 5, Updates: []cluster.AllocUpdate{
			{ID: first, ClientStatus: cluster.ClientComplete, TaskStates: deadTaskStates(143)},
			{ID: second, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy, HealthTime: 1e18 + 5, Passing: 1}}},
		&UpsertDeployments{At: 1e18 + 6, Deployments: []cluster.Deployment{finished}, StableJob: &JobVersion{"default", "web", 14, 1}},
		&RegisterJob{At: 1e18 + 7, Job: other, Eval: testEval(103, other)},
		&CommitPlan{At: 1e18 + 8, Seed: [16]byte{15: 3}, Plan: cluster.Plan{Namespace: "default", JobID: "api", CreateIndex: 21, SnapshotIndex: 21,
			Eval: done(103, other), Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web"}}}},
		&StopAllocs{At: 1e18 + 9, Stops: []cluster.Stop{{ID: third, Description: "asked"}}, Evals: []cluster.Evaluation{*testEval(105, other)}},
		&NodeEligibility{At: 1e18 + 10, ID: id(2), Eligibility: cluster.NodeIneligible},
		&NodeStatus{At: 1e18 + 11, ID: id(1), Status: cluster.NodeStatusDown, Evals: []cluster.Evaluation{*testEval(106, job)}},
		&DeregisterJob{At: 1e18 + 12, Namespace: "default", ID: "api", Purge: true},
		&UpsertEvals{At: 1e18 + 13, Evals: []cluster.Evaluation{done(106, job)}},
		&GC{At: 1e18 + 14, Allocs: []cluster.ID{first}, Evals: []cluster.ID{id(101)}},
		&DeleteNode{At: 1e18 + 15, ID: id(1)},
		&DeleteNamespace{At: 1e18 + 16, Name: "prod"},
	}
}

// versionLog returns a log of the commands for job versions and scaling, which format 3 added.
func versionLog(t testing.TB) []Command {
	job, changed := testJob("web"), testJob("web")
	changed.Meta = map[string]string{"release": "2"}
	first := JobVersion{"default", "web", 10, 0}
	return []Command{
		&RegisterJob{At: 1e18, Job: job, Source: &Submission{Source: "job \"web\" {}", Format: "hcl2"}},
		&RegisterJob{At: 1e18 + 1, Job: changed},
		&MarkVersion{At: 1e18 + 2, RequestID: "tag", Version: first, Tag: &cluster.JobVersionTag{Name: "good", Description: "as it was"}},
		&MarkVersion{At: 1e18 + 3, Version: first, Stable: new(true)},
		&ScaleJob{At: 1e18 + 4, RequestID: "scale", Namespace: "default", ID: "web", Group: "web", JobModifyIndex: 11, Eval: testEval(101, job),
			Event: cluster.ScalingEvent{Count: new(int64(3)), Message: "busy", Meta: map[string]any{"by": "hand"}}},
		&ScaleJob{At: 1e18 + 5, Namespace: "default", ID: "web", Group: "web", JobModifyIndex: 14, Event: cluster.ScalingEvent{Message: "cannot tell", Error: true}},
		&SetMeta{At: 1e18 + 6, Key: MetaTrackedVersions, Value: []byte("2")},
		&DeregisterJob{At: 1e18 + 7, Namespace: "default", ID: "web"},
	}
}

// slotLog returns a log that enables monotonic slots, which format 4 added.
func slotLog(t testing.TB) []Command {
	place := func(job string, index uint64, n uint32, nodes ...uint32) Command {
		eval := *testEval(n, testJob(job))
		eval.Status = cluster.EvalComplete
		plan := cluster.Plan{Namespace: "default", JobID: job, CreateIndex: index, SnapshotIndex: index, Eval: eval}
		for i, node := range nodes {
			plan.Places = append(plan.Places, cluster.Placement{NodeID: id(node), TaskGroup: "web", Index: int32(i)})
		}
		return &CommitPlan{At: 1e18 + int64(n), Seed: [16]byte{15: byte(n)}, Plan: plan}
	}
	web, api := testJob("web"), testJob("api")
	first := cluster.IDFrom([16]byte{15: 101}, 0).WithSlot(0)
	return []Command{
		&RegisterNode{At: 1e18, Node: testNode(1)},
		&RegisterJob{At: 1e18, Job: web, Eval: testEval(101, web)},
		place("web", 11, 101, 1, 1),
		&NumberAllocs{At: 1e18, Key: testKey},
		&ReportAllocs{At: 1e18 + 1, Updates: []cluster.AllocUpdate{{ID: first, ClientStatus: cluster.ClientComplete}}},
		&GC{At: 1e18 + 2, Allocs: []cluster.ID{first}},
		&RegisterJob{At: 1e18, Job: api, Eval: testEval(102, api)},
		place("api", 16, 102, 1, 1),
		&NumberAllocs{At: 1e18, Key: testKey, Epoch: 1},
		&UpsertEvals{At: 1e18, Evals: []cluster.Evaluation{*testEval(103, api)}},
		place("api", 16, 103, 1),
	}
}

// rulesLog returns a log with namespace rules, which format 5 added.
func rulesLog(testing.TB) []Command {
	web, api := testJob("web"), testJob("api")
	web.Namespace, api.Namespace = "shop", "shop"
	return []Command{
		&SwapMeta{At: 1e18, Swaps: []MetaSwap{{Key: "quota/small", New: []byte(`{"Name":"small","Limits":[{"Region":"global","RegionLimit":{"Instances":5}}]}`)}}},
		&UpsertNamespace{At: 1e18 + 1, Namespace: &cluster.Namespace{Name: "shop", Quota: "small",
			Capabilities:          &cluster.NamespaceCapabilities{DisabledTaskDrivers: []string{"exec"}},
			NodePoolConfiguration: &cluster.NamespaceNodePools{Allowed: []string{}}}},
		&WithAdmission{&RegisterJob{At: 1e18 + 2, RequestID: "first", Job: web, Eval: testEval(101, web)}},
		&WithAdmission{&ScaleJob{At: 1e18 + 3, Namespace: "shop", ID: "web", Group: "web", JobModifyIndex: 12, Event: cluster.ScalingEvent{Count: new(int64(4))}}},
		&RegisterJob{At: 1e18 + 4, Job: api},
	}
}

// volumeLog returns a log with volumes and claims, which format 6 added.
func volumeLog(t testing.TB) []Command {
	db := testJob("db")
	done := *testEval(101, db)
	done.Status = cluster.EvalComplete
	volume := func(n uint32, name string) *cluster.Volume {
		return &cluster.Volume{ID: id(n), Namespace: "default", Name: name, PluginID: cluster.VolumeFolder, NodePool: "default", NodeID: id(1),
			Constraints: []cluster.Constraint{{LTarget: "${attr.kernel.name}", RTarget: "linux", Operand: "="}}, RequestedCapacityMinBytes: 1e9,
			RequestedCapabilities: []cluster.VolumeCapability{{AttachmentMode: "file-system", AccessMode: "single-node-writer"}},
			Parameters:            map[string]string{"mode": "0700"}, State: cluster.VolumePending}
	}
	ready, logs := volume(300, "data"), volume(301, "logs")
	logs.State = cluster.VolumeReady
	ready.State, ready.HostPath, ready.CapacityBytes = cluster.VolumeReady, "/var/lib/cluster/volumes/data", 1e9
	return []Command{
		&RegisterNode{At: 1e18, Node: testNode(1)},
		&UpsertVolume{At: 1e18 + 1, RequestID: "first", Volume: volume(300, "data")},
		&UpsertVolume{At: 1e18 + 2, Volume: logs},
		&UpsertVolume{At: 1e18 + 3, Volume: ready, Seen: 11},
		&RegisterJob{At: 1e18 + 4, Job: db, Eval: testEval(101, db)},
		&CommitPlan{At: 1e18 + 5, Seed: [16]byte{15: 1}, Plan: cluster.Plan{Namespace: "default", JobID: "db", CreateIndex: 14, SnapshotIndex: 14, Eval: done,
			Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web", Claims: map[string]cluster.ID{"data": id(300), "logs": id(301), "disk": {}}}}}},
		&ReportAllocs{At: 1e18 + 6, Updates: []cluster.AllocUpdate{{ID: cluster.IDFrom([16]byte{15: 1}, 0).WithSlot(0), ClientStatus: cluster.ClientRunning}}},
		&DeleteVolume{At: 1e18 + 7, ID: id(301)},
	}
}

// grantLog returns a log with task grants, which format 7 added.
func grantLog(t testing.TB) []Command {
	web := testJob("web")
	eval := *testEval(101, web)
	eval.Status = cluster.EvalComplete
	return []Command{
		&RegisterNode{At: 1e18, Node: testNode(1)},
		&RegisterJob{At: 1e18, Job: web, Eval: testEval(101, web)},
		&CommitPlan{At: 1e18 + 1, Seed: [16]byte{15: 1}, Plan: cluster.Plan{Namespace: "default", JobID: "web", CreateIndex: 11, SnapshotIndex: 11, Eval: eval,
			Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web", Grants: grants}, {NodeID: id(1), TaskGroup: "web", Index: 1}}}},
	}
}

// networkLog returns a log with an allocation on a bridge network, which format 8 added.
func networkLog(t testing.TB) []Command {
	return append(grantLog(t), &ReportAllocs{At: 1e18 + 2, Updates: []cluster.AllocUpdate{
		{ID: cluster.IDFrom([16]byte{15: 1}, 0).WithSlot(0), ClientStatus: cluster.ClientRunning, NetworkStatus: &cluster.AllocNetwork{
			InterfaceName: "eth0", Address: "10.1.2.3", AddressIPv6: "fd00::3", DNS: &cluster.DNSConfig{Servers: []string{"10.1.2.1"}}}},
		{ID: cluster.IDFrom([16]byte{15: 1}, 1).WithSlot(1), ClientStatus: cluster.ClientRunning}}})
}

// roleLog returns a log with a canary and an allocation whose role is cleared, which format 9
// added.
func roleLog(t testing.TB) []Command {
	web := testJob("web")
	plan := func(n uint32) cluster.Plan {
		eval := *testEval(n, web)
		eval.Status = cluster.EvalComplete
		return cluster.Plan{Namespace: "default", JobID: "web", CreateIndex: 11, SnapshotIndex: 12, Eval: eval}
	}
	first, second := plan(101), plan(102)
	first.Places = []cluster.Placement{{NodeID: id(1), TaskGroup: "web", Role: cluster.RoleCanary}, {NodeID: id(1), TaskGroup: "web", Index: 1, Role: cluster.RoleSurge, Grants: grants}}
	second.Updates = []cluster.Update{{ID: cluster.IDFrom([16]byte{15: 1}, 1).WithSlot(1), Settled: true}}
	return []Command{
		&RegisterNode{At: 1e18, Node: testNode(1)},
		&RegisterJob{At: 1e18, Job: web, Eval: testEval(101, web)},
		&UpsertEvals{At: 1e18, Evals: []cluster.Evaluation{*testEval(102, web)}},
		&CommitPlan{At: 1e18 + 1, Seed: [16]byte{15: 1}, Plan: first},
		&CommitPlan{At: 1e18 + 2, Seed: [16]byte{15: 2}, Plan: second},
	}
}

// pausedDeploymentLog returns a log in which an operator pauses a deployment, which format 9 added.
func pausedDeploymentLog(t testing.TB) []Command {
	web := testJob("web")
	d := cluster.Deployment{ID: id(200), Namespace: "default", JobID: "web", JobCreateIndex: 10, Status: cluster.DeploymentRunning, ModifyIndex: 11,
		TaskGroups: map[string]cluster.DeploymentGroup{"web": {DesiredTotal: 1, DesiredCanaries: 1}}}
	paused := d
	paused.Status, paused.StatusDescription = cluster.DeploymentPaused, "Deployment is paused"
	return []Command{
		&RegisterJob{At: 1e18, Job: web},
		&UpsertDeployments{At: 1e18 + 1, Deployments: []cluster.Deployment{d}},
		&UpdateDeployment{At: 1e18 + 2, RequestID: "pause", Deployment: paused, Healthy: []cluster.ID{id(1)}, Unhealthy: []cluster.ID{id(2)}, Eval: testEval(101, web)},
		&UpsertDeployments{At: 1e18 + 3, Deployments: []cluster.Deployment{d}}, // based on the state before the pause
	}
}

// deregisterLog returns a log in which a user deletes a service registration, which format 10 added.
func deregisterLog(t testing.TB) []Command {
	alloc := cluster.IDFrom([16]byte{15: 1}, 0).WithSlot(0)
	return append(grantLog(t),
		&ReportAllocs{At: 1e18 + 2, Updates: []cluster.AllocUpdate{{ID: alloc, ClientStatus: cluster.ClientRunning, Passing: 1}}},
		&DeregisterService{At: 1e18 + 3, RequestID: "delete", Alloc: alloc})
}

var grants = []cluster.Grant{{Task: "web", MemoryMaxMB: 1024}, {Task: "log", MemoryMaxMB: -1}}

// describe renders the state as lines of text.
func describe(sn *Snapshot) string {
	var b strings.Builder
	fmt.Fprintf(&b, "index %d\n", sn.Index())
	for ns := range sn.Namespaces() {
		fmt.Fprintf(&b, "namespace %s\n", ns.Name)
		if ns.HasRules() {
			used := sn.namespaceUsage(ns.Name)
			fmt.Fprintf(&b, "  quota %q, %+v, %+v, claimed {Capacity:%+v Instances:%d}\n",
				ns.Quota, ns.Capabilities, ns.NodePoolConfiguration, used.Capacity, used.Instances)
		}
	}
	for n, usage := range sn.Usages() {
		fmt.Fprintf(&b, "node %s %s %s, %d MHz, ports %q\n", n.ID.Short(), n.Status, n.SchedulingEligibility, usage.Capacity.CPU, usage.Ports)
	}
	for job := range sn.Jobs("*", "") {
		fmt.Fprintf(&b, "job %s/%s version %d, %s, stable %v, running %d\n", job.Namespace, job.ID, job.Version, job.Status, job.Stable,
			sn.JobSummary(job.Namespace, job.ID).Summary["web"].Running)
		for _, v := range sn.JobVersions(job.Namespace, job.ID) {
			if v.VersionTag != nil {
				fmt.Fprintf(&b, "  version %d is %+v, stable %v\n", v.Version, *v.VersionTag, v.Stable)
			}
		}
		for _, e := range sn.ScalingEvents(job.Namespace, job.ID)["web"] {
			fmt.Fprintf(&b, "  scaled from %d at %d: %q, error %v, %v\n", e.PreviousCount, e.CreateIndex, e.Message, e.Error, e.Meta)
		}
	}
	for a := range sn.Allocs() {
		fmt.Fprintf(&b, "allocation %s %s version %d, desired %d, client %d, health %d, ports %s, changed %d by servers %d\n", a.ID, a.Name(), a.Job.Version,
			a.DesiredStatus, a.ClientStatus, a.Health, describePorts(a.Ports), a.ModifyIndex, a.AllocModifyIndex)
		if a.Role != cluster.RoleOrdinary {
			fmt.Fprintf(&b, "  has the role %d\n", a.Role)
		}
		if bits := a.Details().Deregistered; bits != 0 {
			fmt.Fprintf(&b, "  has the deregistered services %b\n", bits)
		}
		if len(a.Grants()) > 0 {
			text, _ := json.Marshal(a.Grants())
			fmt.Fprintf(&b, "  granted %s\n", text)
		}
		if a.NetworkStatus != nil {
			text, _ := json.Marshal(a.NetworkStatus)
			fmt.Fprintf(&b, "  has the network %s\n", text)
		}
	}
	for eval := range sn.Evals() {
		fmt.Fprintf(&b, "evaluation %s %s of %s, lacking %v\n", eval.ID.Short(), eval.Status, eval.JobID, eval.FailedTGAllocs["web"].DimensionExhausted)
	}
	for d := range sn.Deployments() {
		g := d.TaskGroups["web"]
		fmt.Fprintf(&b, "deployment %s %s placed %d, healthy %d, unhealthy %d\n", d.ID.Short(), d.Status, g.PlacedAllocs, g.HealthyAllocs, g.UnhealthyAllocs)
	}
	for v := range sn.Volumes("*") {
		fmt.Fprintf(&b, "volume %s %s/%s %s on node %s since %d, changed %d\n", v.ID.Short(), v.Namespace, v.Name, v.State, v.NodeID.Short(), v.CreateIndex, v.ModifyIndex)
	}
	for c := range sn.VolumeClaims() {
		fmt.Fprintf(&b, "claim %s of %s/%s %s[%d] on %s: volume %q, node %q\n", c.ID.Short(), c.Namespace, c.JobID, c.TaskGroupName, c.Index, c.VolumeName, c.VolumeID.Short(), c.NodeID.Short())
	}
	for service := range sn.Services("*") {
		fmt.Fprintf(&b, "service %s/%s: %d endpoints since %d\n", service.Namespace, service.Name, service.endpoints.Len(), service.Index)
	}
	return b.String()
}

// describePorts formats ports as the first release did, followed by the newer fields.
func describePorts(ports []cluster.AllocatedPort) string {
	all := make([]string, len(ports))
	for i, p := range ports {
		all[i] = fmt.Sprintf("{Label:%s HostIP:%s Value:%d To:%d}", p.Label, p.HostIP, p.Value, p.To)
		if p.IgnoreCollision || p.Named {
			all[i] += fmt.Sprintf(" ignores collisions: %v, named: %v", p.IgnoreCollision, p.Named)
		}
	}
	return "[" + strings.Join(all, " ") + "]"
}

// golden returns the file's content, after rewriting it if -rewrite is set.
func golden(t *testing.T, name string, content []byte) []byte {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.MkdirAll("testdata", 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// The golden logs and snapshots of a format never change. A new format gets its own files.
func TestOldLogsAndSnapshotsAreRead(t *testing.T) {
	for name, commands := range map[string]func(testing.TB) []Command{"v1": baseLog, "v3": versionLog, "v4": slotLog, "v5": rulesLog, "v6": volumeLog, "v7": grantLog, "v8": networkLog, "v9": roleLog, "v9-steered": pausedDeploymentLog, "v10": deregisterLog} {
		t.Run(name, func(t *testing.T) { testGolden(t, name, commands(t)) })
	}
}

func testGolden(t *testing.T, name string, commands []Command) {
	testGoldenLog(t, name, encodeLog(t, commands, false))
}

func encodeLog(t *testing.T, commands []Command, typed bool) (log []byte) {
	for i, c := range commands {
		entry, err := EncodeTyped(func() bool { return typed }, c)
		if err != nil {
			t.Fatal(err)
		}
		log = binary.AppendUvarint(log, uint64(10+i))
		log = binary.AppendUvarint(log, uint64(len(entry)))
		log = append(log, entry...)
	}
	return log
}

// testGoldenLog returns the states that the golden log and the golden snapshot lead to.
func testGoldenLog(t *testing.T, name string, log []byte) (applied, next *Store) {
	log = golden(t, name+".log", log)

	applied = New()
	for len(log) > 0 {
		index, n := binary.Uvarint(log)
		length, m := binary.Uvarint(log[n:])
		entry := log[n+m : n+m+int(length)]
		log = log[n+m+int(length):]
		results, err := applied.Apply(index, entry)
		if err != nil || results[0].Err != nil || results[0].Plan.Stale != "" || len(results[0].Plan.Dropped) > 0 {
			t.Fatalf("entry %d: %v %+v, want it applied in full", index, err, results)
		}
	}
	description := golden(t, name+".txt", []byte(describe(applied.Snapshot())))
	if got := describe(applied.Snapshot()); got != string(description) {
		t.Errorf("the log leads to\n%s\nwant\n%s", got, description)
	}

	saved := golden(t, name+".snapshot", save(t, applied).Bytes())
	next = New()
	if err := next.Restore(bytes.NewReader(saved)); err != nil {
		t.Fatal(err)
	}
	if got, want := dump(t, next.Snapshot()), dump(t, applied.Snapshot()); got != want {
		t.Errorf("the snapshot holds\n%s\nthe log led to\n%s", got, want)
	}
	return applied, next
}
