package incidents

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/state"
)

func TestOOMKillLastsUntilTheTaskRunsAgain(t *testing.T) {
	c := newTestCluster(t)
	job := c.submit(newJob("db", cluster.JobTypeService, 1))
	a := c.start(job, cluster.Placement{NodeID: nodeA})
	c.expect()
	c.pass(14 * time.Minute)
	c.report(a, oomKilled, restarting)
	c.expect("02:14- oom-kill shop/db down: killed at its memory limit of 512 MiB")
	c.pass(time.Minute)
	c.report(a, started, exited(1), restarting)
	c.pass(time.Minute)
	c.report(a, started)
	const line = "02:14-02:16 oom-kill shop/db down: killed at its memory limit of 512 MiB x2"
	got := c.expect(line)[0]
	if want := "cluster logs -until 2030-01-10T02:14:00.004Z -tail 20 -alloc " + a.String() + " -task main shop/db"; got.LogsCommand != want || got.NodeName != "a" || got.Project != "shop" {
		t.Errorf("got %+v, want the command %s", got, want)
	}
	c.apply(&state.DeregisterJob{At: c.at(), Namespace: job.Namespace, ID: job.ID, Purge: true})
	c.pass(29 * 24 * time.Hour)
	c.expect(line)
	c.pass(2 * 24 * time.Hour)
	c.expect()
}

func TestCrashLoopIsOneIncidentAcrossReschedules(t *testing.T) {
	c := newTestCluster(t)
	job := c.submit(newJob("web", cluster.JobTypeService, 1))
	a := c.start(job, cluster.Placement{NodeID: nodeA})
	for range 20 {
		c.report(a, exited(42), restarting)
		c.record()
		c.pass(time.Minute)
		c.report(a, started)
		c.record()
	}
	c.report(a, exited(42), notRestarting)
	c.expect("02:00- exit shop/web down: exited with code 42 x21")
	c.pass(time.Hour) // longer than mergeWindow
	b := c.start(job, cluster.Placement{NodeID: nodeB, Previous: a})
	c.report(b, exited(43), restarting, started)
	c.expect("02:00-03:20 exit shop/web down: exited with code 43 x22")

	c.pass(time.Hour)
	c.report(b, exited(0), restarting, started)
	c.expect("02:00-03:20 exit shop/web down: exited with code 43 x22", "04:20-04:20 exit shop/web down: exited with code 0")
	for range cluster.MaxTaskEvents { // these displace the start that ended the first incident
		c.report(b, cluster.TaskEvent{Type: cluster.EventSignaling})
	}
	c.expect("02:00-03:20 exit shop/web down: exited with code 43 x22", "04:20-04:20 exit shop/web down: exited with code 0")
}

func TestOnlyUnrequestedExitsAreFailures(t *testing.T) {
	hostStopped := cluster.TaskEvent{Type: cluster.EventRestarting, Details: &cluster.EventDetails{Message: cluster.HostStoppedTask}}
	byCheck := cluster.TaskEvent{Type: cluster.EventRestartSignaled, Details: &cluster.EventDetails{Cause: cluster.CauseCheckFailing}}
	byUser := cluster.TaskEvent{Type: cluster.EventRestartSignaled}
	childKilled := cluster.TaskEvent{Type: cluster.EventHookMessage, Details: &cluster.EventDetails{OOMKilled: true}}
	for name, c := range map[string]struct {
		events []cluster.TaskEvent
		want   int
	}{
		"stopped":                 {[]cluster.TaskEvent{started, killing, exited(143)}, 0},
		"restarted by a user":     {[]cluster.TaskEvent{started, byUser, killing, exited(143), restarting, started}, 0},
		"completed":               {[]cluster.TaskEvent{started, exited(0)}, 0},
		"stopped by its host":     {[]cluster.TaskEvent{started, exited(143), hostStopped}, 0},
		"its request is dropped":  {append([]cluster.TaskEvent{exited(143)}, slices.Repeat([]cluster.TaskEvent{started}, cluster.MaxTaskEvents-1)...), 0},
		"its start is dropped":    {append(slices.Repeat([]cluster.TaskEvent{{Type: cluster.EventSignaling}}, cluster.MaxTaskEvents-2), exited(1), restarting), 1},
		"restarted by a check":    {[]cluster.TaskEvent{started, byCheck, killing, exited(143), restarting}, 1},
		"crashed after a restart": {[]cluster.TaskEvent{started, killing, exited(143), restarting, started, exited(1)}, 1},
		"failed to start":         {[]cluster.TaskEvent{{Type: cluster.EventDriverFailure}, restarting, {Type: cluster.EventSetupFailure}}, 2},
		"lost a process":          {[]cluster.TaskEvent{started, childKilled}, 1},
	} {
		if got := len(failures(&cluster.TaskState{Events: c.events})); got != c.want {
			t.Errorf("%s: %d failures, want %d", name, got, c.want)
		}
	}
}

func TestReplicasShareAnIncidentThatEndsWithTheLast(t *testing.T) {
	c := newTestCluster(t)
	job := newJob("web", cluster.JobTypeService, 2)
	job.Meta, job.ID = nil, "it's web"
	job = c.submit(job)
	a, b := c.start(job, cluster.Placement{NodeID: nodeA}), c.start(job, cluster.Placement{NodeID: nodeB, Index: 1})
	c.report(a, exited(1), restarting)
	c.report(b, exited(1), restarting)
	c.pass(time.Minute)
	c.report(b, started)
	if got := c.expect("02:00- exit it's web failed: exited with code 1 x2")[0]; got.Severity != api.SeverityWarning ||
		got.LogsCommand != "cluster job logs -until 2030-01-10T02:00:00.007Z -tail 20 -alloc "+b.String()+" -task main "+cluster.ShellWord("it's web") {
		t.Errorf("got %+v", got)
	}
	c.pass(time.Minute)
	c.commit(job, cluster.Plan{Stops: []cluster.Stop{{ID: a}}})
	c.expect("02:00-02:02 exit it's web failed: exited with code 1 x2")
}

func TestFailedDeploymentHasItsUserAndExplainsItsExits(t *testing.T) {
	c := newTestCluster(t)
	job := c.submit(newJob("web", cluster.JobTypeService, 1))
	d := cluster.Deployment{ID: c.newID(), Namespace: job.Namespace, JobID: job.ID, JobSpecModifyIndex: job.JobModifyIndex, JobCreateIndex: job.CreateIndex,
		Status: cluster.DeploymentRunning, TaskGroups: map[string]cluster.DeploymentGroup{"app": {DesiredTotal: 1}}}
	a := c.commit(job, cluster.Plan{Deployments: []cluster.Deployment{d}, Places: []cluster.Placement{{NodeID: nodeA, DeploymentID: d.ID}}})[0]
	other, _ := acl.AuditCommand(cluster.AuditEntry{Number: c.sn().Index(), Time: c.at(), Who: "user bob", Action: "evaluate job", Namespace: job.Namespace, Object: job.ID})
	c.apply(other)
	c.expect("02:00- deployment shop/web version 0 is being deployed by user ada")
	c.report(a, started, exited(2), notRestarting)
	c.pass(time.Minute)
	d = *c.sn().Deployment(d.ID)
	d.Status, d.StatusDescription = cluster.DeploymentFailed, "Failed due to unhealthy allocations"
	c.commit(job, cluster.Plan{Deployments: []cluster.Deployment{d}})
	all := c.expect("02:00-02:01 deployment shop/web version 0 failed to deploy: Failed due to unhealthy allocations by user ada",
		"  02:00- exit shop/web down: exited with code 2")
	if want := "cluster logs -since 2030-01-10T01:59:00Z -until 2030-01-10T02:02:00Z shop/web"; all[0].LogsCommand != want {
		t.Errorf("got %s, want %s", all[0].LogsCommand, want)
	}
}

func TestDeploymentOfATestRestoreIsNotAnIncident(t *testing.T) {
	c := newTestCluster(t)
	job := newJob("db", cluster.JobTypeService, 1)
	job.ID, job.ParentID = job.BackupTestID(c.newID()), job.ID
	job = c.submit(job)
	c.commit(job, cluster.Plan{Deployments: []cluster.Deployment{{ID: c.newID(), Namespace: job.Namespace, JobID: job.ID,
		JobCreateIndex: job.CreateIndex, Status: cluster.DeploymentRunning}}})
	c.expect()
}

func TestFailingCronJobIsOneIncidentUntilALaunchSucceeds(t *testing.T) {
	c := newTestCluster(t)
	job := newJob("report", cluster.JobTypeBatch, 1)
	job.Periodic = &cluster.PeriodicConfig{Enabled: true, Specs: []string{"0 * * * *"}, SpecType: "cron"}
	job = c.submit(job)
	launch := func(events ...cluster.TaskEvent) {
		c.now = c.now.Truncate(time.Hour).Add(time.Hour)
		slots, err := job.Periodic.Schedule()
		if err != nil {
			t.Fatal(err)
		}
		action := c.sn().Launches(job.Namespace, job.ID).NextAction(slots, c.now)
		child := job.PeriodicLaunch(action.Slot)
		c.apply(&state.LaunchJob{At: c.at(), Namespace: job.Namespace, ParentID: job.ID, CreateIndex: job.CreateIndex, Job: child, Launches: action.After})
		c.report(c.start(c.sn().Job(job.Namespace, child.ID), cluster.Placement{NodeID: nodeA}), events...)
		c.record()
	}
	launch(exited(0))
	c.expect()
	launch(exited(1), notRestarting)
	launch(exited(1), notRestarting)
	if got := c.expect("04:00- exit shop/report failed: exited with code 1 x2")[0]; got.JobID != job.ID {
		t.Errorf("got job %q, want the parent", got.JobID)
	}
	for child := range c.sn().Launched(job.Namespace, job.ID) {
		if got := c.list(api.IncidentFilter{Namespace: job.Namespace, JobID: child.ID}).Incidents; len(got) != 1 {
			t.Errorf("launch %s: got %+v, want the incident of its parent", child.ID, got)
		}
	}
	launch(exited(0))
	c.expect("04:00-06:00 exit shop/report failed: exited with code 1 x2")
	launch(exited(2), notRestarting)
	c.apply(&state.DeregisterJob{At: c.at(), Namespace: job.Namespace, ID: job.ID})
	c.expect("04:00-06:00 exit shop/report failed: exited with code 1 x2", "07:00-07:00 exit shop/report failed: exited with code 2")
}

func TestLostNodeExplainsItsFailoversAndOutages(t *testing.T) {
	c := newTestCluster(t)
	web := c.submit(newJob("web", cluster.JobTypeService, 1))
	lost := c.start(web, cluster.Placement{NodeID: nodeB})
	c.start(c.submit(newJob("db", cluster.JobTypeService, 1)), cluster.Placement{NodeID: nodeB})
	c.pass(time.Minute)
	c.setStatus(nodeB, cluster.NodeStatusDown)
	c.pass(time.Second)
	next := c.commit(web, cluster.Plan{Stops: []cluster.Stop{{ID: lost, Lost: true}}, Places: []cluster.Placement{{NodeID: nodeA, Previous: lost}}})[0]
	c.pass(time.Minute)
	c.report(next, started)
	c.record()
	c.pass(time.Hour)
	c.setStatus(nodeB, cluster.NodeStatusReady)
	c.record()
	all := c.list(api.IncidentFilter{}).Incidents
	c.expect("02:01-03:02 problem Node b is down: its host is off, its network is disconnected, or its agent has stopped",
		"  02:01-03:02 problem "+all[1].Title+": "+all[1].Cause,
		"  02:01-02:02 failover shop/web failed over to node a: node b was lost")
	if want := "journalctl -u cluster --since '2030-01-10 02:00:00 UTC' --until '2030-01-10 03:03:01 UTC'"; all[0].LogsCommand != want || all[1].Object != "shop/db" {
		t.Errorf("got %+v, want the command %s, and the outage of shop/db", all, want)
	}

	for name, one := range map[string]struct {
		filter api.IncidentFilter
		want   int
	}{
		"a job, with its cause": {api.IncidentFilter{JobID: "shop-web"}, 2},
		"a project":             {api.IncidentFilter{Namespace: "default", Project: "shop"}, 3},
		"another project":       {api.IncidentFilter{Project: "blog"}, 0},
		"another namespace":     {api.IncidentFilter{Namespace: "prod"}, 0},
		"a node":                {api.IncidentFilter{NodeID: nodeB}, 1},
		"after the failover":    {api.IncidentFilter{Since: c.now.Add(-time.Minute)}, 2},
		"before":                {api.IncidentFilter{Until: all[0].Start}, 0},
	} {
		if got := c.list(one.filter).Incidents; len(got) != one.want {
			t.Errorf("%s: %+v, want %d incidents", name, got, one.want)
		}
	}
	jobsOnly := List(c.sn(), api.IncidentFilter{}, c.now, func(i api.Incident) bool { return i.JobID != "" })
	if len(jobsOnly.Incidents) != 2 || jobsOnly.Hidden != 1 || jobsOnly.Incidents[0].CausedBy != "" {
		t.Errorf("without permission for nodes: %+v, want two incidents without a cause", jobsOnly)
	}
}

func TestFlappingProblemIsOneIncidentAndItsTextIsNotRewritten(t *testing.T) {
	c := newTestCluster(t)
	since := c.now
	fill := func(severity api.Severity, detail string) {
		c.pass(time.Minute)
		c.extra = []api.Problem{{ID: "disk", Code: api.ProblemDiskFilling, Severity: severity, Title: "The disk\nis filling", Detail: detail, Since: since}}
		c.record()
	}
	end := func() {
		c.pass(time.Minute)
		c.extra = nil
		c.record()
	}
	fill(api.SeverityWarning, "9 % free")
	fill(api.SeverityWarning, "8 % free")
	c.expect("02:00- problem The disk is filling: 9 % free")
	end()
	fill(api.SeverityCritical, "2 % free")
	end()
	c.pass(time.Hour)
	fill(api.SeverityWarning, "7 % free")
	c.expect("02:00-02:05 problem The disk is filling: 2 % free x2", "03:06- problem The disk is filling: 7 % free")
}

func TestUpgradesRebootsAndElectionsAreRecorded(t *testing.T) {
	c := newTestCluster(t)
	job := c.submit(newJob("web", cluster.JobTypeService, 2))
	allocs := []cluster.ID{c.start(job, cluster.Placement{NodeID: nodeB}), c.start(job, cluster.Placement{NodeID: nodeB, Index: 1})}
	c.apply(c.audit("install program on node", "", nodeB.String()))
	c.register(nodeB, "1.1")
	c.record()
	c.pass(time.Hour)
	for _, a := range allocs {
		c.report(a, cluster.TaskEvent{Type: cluster.EventRestarting, Details: &cluster.EventDetails{Message: cluster.HostRebooted}}, started)
	}
	for _, term := range []struct {
		id  cluster.ID
		gap time.Duration
	}{{nodeB, time.Second}, {nodeB, time.Second}, {nodeB, 20 * time.Minute}} {
		c.pass(time.Hour)
		c.leader = Leadership{ID: term.id, Term: c.leader.Term + 1, Since: c.now, LastContact: c.now.Add(-term.gap)}
		c.record()
	}
	c.pass(time.Hour)
	c.leader.Since = c.now // the leader's loop starts again after a restore
	c.expect("02:00-02:00 upgrade Node b was upgraded from 1.0 to 1.1 by user ada",
		"03:00-03:00 reboot Node b rebooted or was shut down",
		"04:00-04:00 failover Server b became the leader in place of a",
		"05:40-06:00 failover Server b became the leader: until then, it had no contact with a leader")

	c.apply(&state.DeleteNode{At: c.at(), ID: nodeB})
	c.record()
	if seen := readHistory(c.sn()).lastSeen; seen["version/"+nodeB.String()] != "" || seen["version/"+nodeA.String()] != "1.0" {
		t.Errorf("after the removal of node b: %v", seen)
	}
}

func TestVolumeFailoverIsRecorded(t *testing.T) {
	c := newTestCluster(t)
	setPrimary := func(node cluster.ID) {
		v := cluster.Volume{ID: cluster.ID{1}, Name: "rows", Namespace: "default", NodeID: node, State: cluster.VolumeReady,
			Replication: &cluster.Replication{Primary: node, Replicas: []cluster.Replica{{NodeID: nodeA}, {NodeID: nodeB}}}}
		if old := c.sn().Volume(v.ID); old != nil {
			v.ModifyIndex = old.ModifyIndex
		}
		c.apply(&state.SwapVolumes{At: c.at(), Volumes: []*cluster.Volume{&v}})
		c.record()
		c.pass(time.Hour)
	}
	setPrimary(nodeA)
	setPrimary(nodeB)
	c.setStatus(nodeB, cluster.NodeStatusDown)
	setPrimary(nodeA)
	var got []string
	for _, i := range c.list(api.IncidentFilter{}).Incidents {
		if i.Kind == api.IncidentFailover {
			got = append(got, describe(i))
		}
	}
	if want := []string{"03:00-03:00 failover Volume rows moved from node a to b", "  04:00-04:00 failover Volume rows failed over from node b to a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNoisyObjectDoesNotPushOutOthersInAYear(t *testing.T) {
	c := newTestCluster(t)
	h, in := readHistory(c.sn()), c.input()
	look := func(after time.Duration, objects ...string) {
		in.Now, in.Problems = in.Now.Add(after), nil
		for _, name := range objects {
			in.Problems = append(in.Problems, api.Problem{ID: name, Object: name, Title: name})
		}
		in.ClusterTime = in.Now
		if h = observe(h, in); len(h.records) > maxIncidents {
			t.Fatalf("%d incidents are stored", len(h.records))
		}
	}
	for day := range 365 {
		look(time.Hour, fmt.Sprint("quiet", day))
		flaps := 1
		if day >= 340 {
			flaps = 45
		}
		for range flaps {
			look(23*time.Hour/time.Duration(2*flaps), "noisy")
			look(23 * time.Hour / time.Duration(2*flaps))
		}
	}
	list := h.list(api.IncidentFilter{}, nil, in.Now, func(i api.Incident) bool { return i.Object != "noisy" })
	if len(list.Incidents) != 30 || len(h.records) != maxIncidents {
		t.Errorf("%d of %d incidents are of quiet objects, want those of 30 days", len(list.Incidents), len(h.records))
	}
	if age := in.Now.Sub(list.CompleteSince); age > 22*24*time.Hour || age < 21*24*time.Hour {
		t.Errorf("the list claims to be complete for %s, want the 21 days of the noisy object", age)
	}

	var many []string
	for i := range 2 * maxIncidents {
		many = append(many, fmt.Sprint(i))
	}
	look(time.Minute, many...)
	before := h
	if look(time.Minute, many...); len(before.swapsTo(h, c.sn())) > 0 {
		t.Error("with more problems than the history holds, each look writes")
	}
}

func TestWrongClocksNeitherEraseNorInventIncidents(t *testing.T) {
	c := newTestCluster(t)
	a := c.start(c.submit(newJob("web", cluster.JobTypeService, 1)), cluster.Placement{NodeID: nodeA})
	c.report(a, exited(1), restarting, started)
	c.record()
	in := c.input()
	in.Now = in.Now.AddDate(1, 0, 0)
	if h := observe(readHistory(c.sn()), in); len(h.records) != 1 {
		t.Errorf("a leader whose clock is a year ahead keeps %d incidents, want 1", len(h.records))
	}
	now := c.now
	for _, nodeTime := range []time.Time{time.Unix(60, 0), now.AddDate(1, 0, 0)} {
		c.now = nodeTime
		c.report(a, exited(2), restarting, started)
	}
	c.now = now
	if c.record(); slices.ContainsFunc(c.list(api.IncidentFilter{}).Incidents, func(i api.Incident) bool { return i.Start.Year() != now.Year() }) {
		t.Errorf("got %+v, want none in 1970 or next year", c.list(api.IncidentFilter{}).Incidents)
	}
}

func TestRecorderWaitsForOldServersIgnoresBlipsAndThenWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, store: state.New(), now: time.Now()}
		var supported atomic.Bool
		var current atomic.Pointer[[]api.Problem]
		current.Store(new([]api.Problem))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			done <- Run(ctx, Config{Store: c.store, Supported: supported.Load,
				Apply: func(_ context.Context, command state.Command) (state.Result, error) { return c.apply(command), nil },
				Input: func() (Input, bool) {
					return Input{Now: time.Now(), ClusterTime: time.Now(), Snapshot: c.sn(), Problems: *current.Load()}, true
				}})
		}()
		last := func(d time.Duration, ids ...string) {
			var all []api.Problem
			for _, id := range ids {
				all = append(all, api.Problem{ID: id, Title: id})
			}
			current.Store(&all)
			timeutil.Sleep(ctx, d)
			synctest.Wait()
		}
		if last(time.Hour, "before the upgrade"); c.sn().Index() != 0 {
			t.Error("something was stored while a server does not know incidents")
		}
		supported.Store(true)
		last(time.Minute)
		for range 30 { // each offset from the poll
			last(4*time.Second, "blip")
			last(13 * time.Second)
		}
		last(time.Minute, "outage")
		index := c.sn().Index()
		if last(24*time.Hour, "outage"); c.sn().Index() != index {
			t.Errorf("%d writes in a day without a change", c.sn().Index()-index)
		}
		last(time.Minute)
		if got := c.list(api.IncidentFilter{}).Incidents; len(got) != 1 || got[0].Title != "outage" || got[0].End.IsZero() {
			t.Errorf("got %+v, want only the outage, with its end", got)
		}
		if cancel(); <-done != nil {
			t.Error("Run failed")
		}
	})
}

func TestProjectHasTheUpgradesOfItsNodes(t *testing.T) {
	c := newTestCluster(t)
	job := newJob("web", cluster.JobTypeService, 1)
	job.ID, job.Meta[cluster.MetaComposeProject] = "web", "kube.shop"
	c.report(c.start(c.submit(job), cluster.Placement{NodeID: nodeB}), exited(1), restarting, started)
	c.pass(time.Hour)
	c.register(nodeA, "1.1")
	c.register(nodeB, "1.1")
	c.record()
	for _, f := range []api.IncidentFilter{{Project: "shop"}, {JobID: "web"}} {
		var got []string
		for _, i := range c.list(f).Incidents {
			got = append(got, i.Title)
		}
		if want := []string{"shop/web down", "Node b was upgraded from 1.0 to 1.1"}; !slices.Equal(got, want) {
			t.Errorf("%+v: got %q, want %q", f, got, want)
		}
		if got := List(c.sn(), f, c.now, func(i api.Incident) bool { return i.JobID == "" }).Incidents; len(got) > 0 {
			t.Errorf("%+v: a caller who may not read the job learns its nodes: %+v", f, got)
		}
	}
}

func TestRecreatedNamespaceHasNoIncidents(t *testing.T) {
	c := newTestCluster(t)
	create := func() { c.apply(&state.UpsertNamespace{At: c.at(), Namespace: &cluster.Namespace{Name: "prod"}}) }
	create()
	c.extra = []api.Problem{{ID: "sync", Title: "The sync failed", Namespace: "prod", Project: "shop"}}
	c.expect("02:00- problem The sync failed")
	c.extra = nil
	c.apply(&state.DeleteNamespace{At: c.at(), Name: "prod"})
	create()
	if got := c.list(api.IncidentFilter{}).Incidents; len(got) > 0 {
		t.Errorf("before the leader has looked: %+v", got)
	}
	if c.record(); len(readRecords(c.sn()).records) > 0 {
		t.Error("the incident is still stored")
	}
}

func TestProblemWithAnotherCauseAndLaterRebootAreIncidentsOfTheirOwn(t *testing.T) {
	c := newTestCluster(t)
	a := c.start(c.submit(newJob("web", cluster.JobTypeService, 1)), cluster.Placement{NodeID: nodeA})
	for _, node := range []cluster.ID{nodeB, nodeA} {
		down := api.Problem{ID: problems.NodeDownID(node), Title: "down"}
		for _, c.extra = range [][]api.Problem{{down, {ID: "quorum", Title: "at risk without " + node.Short(), CausedBy: down.ID}}, nil} {
			c.pass(time.Minute)
			c.record()
		}
	}
	c.pass(2 * time.Minute)
	c.report(a, cluster.TaskEvent{Type: cluster.EventRestarting, Details: &cluster.EventDetails{Message: cluster.HostRebooted}}, started)
	c.expect("02:01-02:02 problem down", "  02:01-02:02 problem at risk without 0b000000",
		"02:03-02:04 problem down", "  02:03-02:04 problem at risk without 0a000000",
		"02:06-02:06 reboot Node a rebooted or was shut down")
}

func TestRecorderResumesSoonAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, store: state.New(), now: time.Now()}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		stall := 30 * time.Second
		err := Run(ctx, Config{Store: c.store, Supported: func() bool { return true },
			Apply: func(_ context.Context, command state.Command) (state.Result, error) { return c.apply(command), nil },
			Input: func() (Input, bool) {
				timeutil.Sleep(ctx, stall)
				stall = 0
				return Input{Now: time.Now(), ClusterTime: time.Now(), Snapshot: c.sn(), Problems: []api.Problem{{ID: "outage"}}}, true
			}})
		if got := c.list(api.IncidentFilter{}).Incidents; err != nil || len(got) != 1 {
			t.Errorf("got %+v, %v; want the outage", got, err)
		}
	})
}

func TestFailureEndsWhenItsAllocationIsNoLongerWanted(t *testing.T) {
	for name, one := range map[string]struct {
		kind   string
		role   cluster.Role
		change func(*testCluster, *cluster.Job, cluster.Deployment)
	}{
		"stopped": {change: func(c *testCluster, job *cluster.Job, _ cluster.Deployment) {
			c.apply(&state.DeregisterJob{At: c.at(), Namespace: job.Namespace, ID: job.ID})
		}},
		"scaled down": {change: func(c *testCluster, job *cluster.Job, _ cluster.Deployment) { c.submit(newJob("web", job.Type, 1)) }},
		"group removed": {change: func(c *testCluster, job *cluster.Job, _ cluster.Deployment) {
			next := newJob("web", job.Type, 2)
			next.TaskGroups[0].Name = "other"
			c.submit(next)
		}},
		"canary of a failed deployment": {role: cluster.RoleCanary, change: func(c *testCluster, job *cluster.Job, d cluster.Deployment) {
			d.Status = cluster.DeploymentFailed
			c.commit(job, cluster.Plan{Deployments: []cluster.Deployment{d}})
		}},
		"node removed": {kind: cluster.JobTypeSystem, change: func(c *testCluster, _ *cluster.Job, _ cluster.Deployment) {
			c.apply(&state.DeleteNode{At: c.at(), ID: nodeB})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t)
			job := c.submit(newJob("web", cmp.Or(one.kind, cluster.JobTypeService), 2))
			d := cluster.Deployment{ID: c.newID(), Namespace: job.Namespace, JobID: job.ID, JobSpecModifyIndex: job.JobModifyIndex, JobCreateIndex: job.CreateIndex,
				Status: cluster.DeploymentRunning, TaskGroups: map[string]cluster.DeploymentGroup{"app": {DesiredTotal: 2}}}
			a := c.commit(job, cluster.Plan{Deployments: []cluster.Deployment{d}, Places: []cluster.Placement{{NodeID: nodeB, Index: 1, DeploymentID: d.ID, Role: one.role}}})[0]
			c.report(a, started, exited(1), notRestarting)
			expectEnd := func(want time.Time) {
				t.Helper()
				c.record()
				all := c.list(api.IncidentFilter{}).Incidents
				if at := slices.IndexFunc(all, func(i api.Incident) bool { return i.Kind == api.IncidentExit }); at < 0 || !all[at].End.Equal(want) {
					t.Fatalf("got %+v, want an exit with the end %s", all, want)
				}
			}
			expectEnd(time.Time{})
			c.pass(time.Hour)
			end := c.now
			one.change(c, job, *c.sn().Deployment(d.ID))
			expectEnd(end)
			c.pass(time.Hour)
			expectEnd(end)
		})
	}
}

func TestTimesFromAClockThatWasAheadAreCorrected(t *testing.T) {
	c := &testCluster{t: t, store: state.New(), now: time.Date(2031, 1, 10, 2, 0, 0, 0, time.UTC)}
	c.extra = []api.Problem{{ID: "ended", Title: "ended"}, {ID: "lasts", Title: "lasts"}}
	c.record()
	c.pass(time.Minute)
	c.extra = c.extra[1:]
	c.record()
	before := c.input()
	c.now = c.now.AddDate(-1, 0, 0)
	behind, h := c.input(), readHistory(c.sn())
	behind.ClusterTime = before.Now
	for id, r := range observe(h, behind).records {
		if old, existed := h.records[id]; existed && r.Start != old.Start {
			t.Errorf("a leader whose clock is behind the cluster's has moved %+v", r)
		}
	}
	c.record()
	c.pass(time.Hour)
	list := c.list(api.IncidentFilter{Since: c.now})
	if len(list.Incidents) != 1 || describe(list.Incidents[0]) != "02:01- problem lasts" || list.CompleteSince.After(c.now) {
		t.Errorf("got %+v, want only the lasting problem, and no time in the future", list)
	}
}

func TestFailuresWithoutAnOutageEndAtOnce(t *testing.T) {
	c := newTestCluster(t)
	c.apply(&state.UpsertNamespace{At: c.at(), Namespace: &cluster.Namespace{Name: "prod"}})
	oneOff, batch := newJob("run", cluster.JobTypeBatch, 1), newJob("import", cluster.JobTypeBatch, 1)
	oneOff.Meta[cluster.MetaComposeOneOff], batch.Namespace = "web", "prod"
	for _, job := range []*cluster.Job{oneOff, batch} {
		c.report(c.start(c.submit(job), cluster.Placement{NodeID: nodeA}), exited(1), notRestarting)
	}
	web := c.start(c.submit(newJob("web", cluster.JobTypeService, 1)), cluster.Placement{NodeID: nodeA})
	c.report(web, cluster.TaskEvent{Type: cluster.EventHookMessage, Details: &cluster.EventDetails{OOMKilled: true}})
	all := c.expect("02:00-02:00 exit shop/import (namespace prod) failed: exited with code 1",
		"02:00-02:00 oom-kill shop/web ran out of memory: a process was killed at its memory limit of 512 MiB")
	if !strings.HasPrefix(all[0].LogsCommand, "cluster logs -namespace=prod ") {
		t.Errorf("%s lacks the namespace", all[0].LogsCommand)
	}
}

func TestOldFailureStartsNoIncident(t *testing.T) {
	c := newTestCluster(t)
	c.report(c.start(c.submit(newJob("web", cluster.JobTypeService, 1)), cluster.Placement{NodeID: nodeA}), exited(1), restarting, started)
	c.pass(lookback + time.Minute)
	c.expect()
}

func TestNewLeaderContinuesAnOpenProblemAtOnce(t *testing.T) {
	c := newTestCluster(t)
	c.extra = []api.Problem{{ID: "open"}}
	c.record()
	if got, _ := readHistory(c.sn()).settledProblems([]api.Problem{{ID: "new"}, {ID: "open"}}, nil, c.now); len(got) != 1 || got[0].ID != "open" {
		t.Errorf("got %+v, want only the problem that has an open incident", got)
	}
}
