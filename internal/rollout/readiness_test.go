package rollout

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Package cluster cannot import this one, so both state the rule. This test compares them for every
// combination of a job, an allocation's statuses, and the states of its two tasks.
func TestStatusAgreesWithDiagnosis(t *testing.T) {
	exit := func(last cluster.EventType) []cluster.TaskEvent {
		return []cluster.TaskEvent{{Type: cluster.EventKilled}, {Type: cluster.EventStarted}, {Type: last}}
	}
	tasks := []cluster.TaskState{
		{State: cluster.TaskPending},
		{State: cluster.TaskPending, Restarts: 1},
		{State: cluster.TaskRunning, Restarts: 1},
		{State: cluster.TaskRunning, Starting: true},
		{State: cluster.TaskRunning, NotReady: true},
		{State: cluster.TaskDead, Failed: true},
		{State: cluster.TaskDead, Events: exit(cluster.EventTerminated)},
		{State: cluster.TaskDead, Events: exit(cluster.EventKilled)},
	}
	clientStatuses := []cluster.ClientStatus{cluster.ClientPending, cluster.ClientRunning, cluster.ClientComplete,
		cluster.ClientFailed, cluster.ClientLost, cluster.ClientUnknown}
	node := &cluster.Node{ID: cluster.ID{1}, Status: cluster.NodeStatusReady}
	seen := map[Status]bool{}
	compare := func(name string, a *cluster.Allocation) {
		in := cluster.DiagnosisInput{Now: time.Unix(1e9, 0), Job: a.Job,
			Allocs: []*cluster.Allocation{a}, Nodes: []*cluster.Node{node}}
		d, status := in.Diagnose(), StatusOf(a.Job, api.StubWithoutResourcesOf(a))
		seen[status] = true
		if working := d.Running == 1; working != (status >= Ready) {
			t.Fatalf("%s, %s, %s, tasks %+v: the status is %d, but %s",
				name, a.DesiredStatus, a.ClientStatus, a.TaskStates, status, d.Text)
		}
	}
	for name, job := range sampleJobs() {
		for _, desired := range []cluster.DesiredStatus{cluster.DesiredRun, cluster.DesiredStop} {
			for _, client := range clientStatuses {
				for i := range len(tasks) * len(tasks) {
					main, other := tasks[i/len(tasks)], tasks[i%len(tasks)]
					main.Name, other.Name = "main", "other"
					compare(name, &cluster.Allocation{ID: cluster.ID{2}, Job: job, TaskGroup: "g", NodeID: node.ID,
						DesiredStatus: desired, ClientStatus: client, TaskStates: []cluster.TaskState{main, other}})
				}
			}
		}
	}
	if len(seen) != int(Complete)+1 {
		t.Errorf("statuses = %v, want all", seen)
	}
}

func TestOnlyCurrentFailuresDelayReadiness(t *testing.T) {
	now := time.Unix(1e9, 0)
	event := func(kind cluster.EventType, cause cluster.CauseCode) cluster.TaskEvent {
		return cluster.TaskEvent{Type: kind, Time: now.UnixNano(), Details: &cluster.EventDetails{Cause: cause}}
	}
	started, restarted := event(cluster.EventStarted, ""), event(cluster.EventRestartSignaled, cluster.CauseCheckFailing)
	fails, passes := event(cluster.EventHookMessage, cluster.CauseCheckFailing), event(cluster.EventHookMessage, cluster.CauseNone)
	withoutCause := func(message string) cluster.TaskEvent { // from a node of release 0.2.0
		e := event(cluster.EventHookMessage, "")
		e.Details.Message = message
		return e
	}
	crashes := func(run, uptime time.Duration) (events []cluster.TaskEvent) {
		for at := now.Add(-uptime - 3*run); len(events) < 9; at = at.Add(run) {
			end := at.Add(run).UnixNano()
			events = append(events, cluster.TaskEvent{Type: cluster.EventStarted, Time: at.UnixNano()},
				cluster.TaskEvent{Type: cluster.EventTerminated, Time: end, Details: &cluster.EventDetails{ExitCode: 1}},
				cluster.TaskEvent{Type: cluster.EventRestarting, Time: end})
		}
		return append(events, cluster.TaskEvent{Type: cluster.EventStarted, Time: now.Add(-uptime).UnixNano()})
	}
	for name, c := range map[string]struct {
		events []cluster.TaskEvent
		ready  bool
	}{
		"restarted twice by a check": {[]cluster.TaskEvent{started, restarted, started, restarted, started}, true},
		"HEALTHCHECK fails":          {[]cluster.TaskEvent{started, fails}, false},
		"HEALTHCHECK passes again":   {[]cluster.TaskEvent{started, fails, passes}, true},
		"fails on an old node":       {[]cluster.TaskEvent{started, withoutCause(cluster.HealthcheckFails)}, false},
		"passes on an old node":      {[]cluster.TaskEvent{started, fails, withoutCause(cluster.HealthcheckPasses)}, true},
		"in a crash loop":            {crashes(4*time.Second, 3*time.Second), false},
		"after a crash loop":         {crashes(4*time.Second, 10*time.Second), true},
		"long runs that end":         {crashes(time.Hour, 3*time.Second), true},
		"crashes of a future clock":  {crashes(4*time.Second, -time.Hour), true},
		"restarted since":            {[]cluster.TaskEvent{started, fails, started}, true},
	} {
		job, node := sampleJobs()["service plain"], &cluster.Node{ID: cluster.ID{1}, Status: cluster.NodeStatusReady}
		a := &cluster.Allocation{ID: cluster.ID{2}, Job: job, TaskGroup: "g", NodeID: node.ID,
			DesiredStatus: cluster.DesiredRun, ClientStatus: cluster.ClientRunning,
			TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskRunning, Events: c.events}}}
		in := cluster.DiagnosisInput{Now: now, Job: job, Allocs: []*cluster.Allocation{a}, Nodes: []*cluster.Node{node}}
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(in.Diagnose())
		}))
		defer server.Close()
		client, err := api.New(api.Config{Address: server.URL})
		if err != nil {
			t.Fatal(err)
		}
		s := &State{Allocs: []api.AllocListStub{api.StubWithoutResourcesOf(a)}}
		reason, err := ConfirmReady(t.Context(), client, job, s, now)
		if err != nil || (reason == "") != c.ready {
			t.Errorf("%s: %q, %v; want ready = %v", name, reason, err, c.ready)
		}
	}
}

func sampleJobs() map[string]*cluster.Job {
	jobs := map[string]*cluster.Job{}
	probe := &cluster.Probe{}
	for _, kind := range []string{cluster.JobTypeService, cluster.JobTypeBatch, cluster.JobTypeSystem} {
		for name, change := range map[string]func(main, other *cluster.Task){
			"plain": func(_, _ *cluster.Task) {},
			"probe": func(main, _ *cluster.Task) { main.ReadinessProbe = probe },
			"prestart": func(main, other *cluster.Task) {
				main.ReadinessProbe, other.Lifecycle = probe, &cluster.Lifecycle{Hook: cluster.HookPrestart}
			},
			"only_on_failure": func(main, other *cluster.Task) {
				main.ReadinessProbe, main.RestartPolicy.OnlyOnFailure, other.RestartPolicy.OnlyOnFailure = probe, true, true
			},
		} {
			tasks := []cluster.Task{{Name: "main"}, {Name: "other"}}
			change(&tasks[0], &tasks[1])
			jobs[kind+" "+name] = &cluster.Job{ID: "j", Type: kind,
				TaskGroups: []cluster.TaskGroup{{Name: "g", Count: 1, Tasks: tasks}}}
		}
	}
	return jobs
}

func TestRequestedRestartsAreNotACrashLoop(t *testing.T) {
	now := time.Unix(1e9, 0)
	for before, want := range map[cluster.EventType]bool{cluster.EventRestartSignaled: false, cluster.EventDriver: true} {
		task := cluster.TaskState{State: cluster.TaskRunning}
		for _, kind := range []cluster.EventType{cluster.EventStarted, before, cluster.EventTerminated,
			cluster.EventStarted, before, cluster.EventTerminated, cluster.EventStarted} {
			task.Events = append(task.Events, cluster.TaskEvent{Type: kind, Time: now.UnixNano()})
		}
		allocs := []api.AllocListStub{{AllocFields: api.AllocFields{TaskStates: map[string]cluster.TaskStateView{"main": task.View()}}}}
		if got := HasCrashLoop(allocs, now); got != want {
			t.Errorf("exits after %q: crash loop = %v, want %v", before, got, want)
		}
	}
}

func TestWorkerThatExitsRegularlyIsNotInACrashLoop(t *testing.T) {
	for _, c := range []struct {
		run      time.Duration
		exitCode int
		want     bool
	}{{30 * time.Second, 0, false}, {30 * time.Second, 1, true}, {time.Second, 0, true}} {
		task, now := cluster.TaskState{State: cluster.TaskRunning}, time.Unix(1e9, 0)
		for range 2 {
			task.Events = append(task.Events, cluster.TaskEvent{Type: cluster.EventStarted, Time: now.UnixNano()})
			now = now.Add(c.run)
			task.Events = append(task.Events, cluster.TaskEvent{Type: cluster.EventTerminated, Time: now.UnixNano(),
				Details: &cluster.EventDetails{ExitCode: c.exitCode}})
		}
		task.Events = append(task.Events, cluster.TaskEvent{Type: cluster.EventStarted, Time: now.UnixNano()})
		allocs := []api.AllocListStub{{AllocFields: api.AllocFields{TaskStates: map[string]cluster.TaskStateView{"main": task.View()}}}}
		if got := HasCrashLoop(allocs, now); got != c.want {
			t.Errorf("exit code %d after %v: crash loop = %v, want %v", c.exitCode, c.run, got, c.want)
		}
	}
}

func TestSystemJobAwaitsANodeAfterItsOnlyNodeWasDrained(t *testing.T) {
	job := sampleJobs()["system plain"]
	for desired, want := range map[cluster.DesiredStatus]bool{cluster.DesiredRun: false, cluster.DesiredStop: true} {
		a := &cluster.Allocation{Job: job, TaskGroup: "g", DesiredStatus: desired, ClientStatus: cluster.ClientComplete}
		if got := AwaitsNode(job, []api.AllocListStub{api.StubWithoutResourcesOf(a)}); got != want {
			t.Errorf("desired status %v: awaits a node = %v, want %v", desired, got, want)
		}
	}
}
