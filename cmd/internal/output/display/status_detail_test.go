package display

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func TestAllocStatusDetail(t *testing.T) {
	with := func(state cluster.TaskPhase, restarts uint32, events ...cluster.EventType) func(*api.AllocListStub) {
		task := cluster.TaskStateView{State: state, Restarts: restarts}
		for _, e := range events {
			task.Events = append(task.Events, cluster.TaskEventView{Type: e.String()})
		}
		return func(a *api.AllocListStub) { a.TaskStates = map[string]cluster.TaskStateView{"t": task} }
	}
	stop := func(a *api.AllocListStub) { a.DesiredStatus = cluster.DesiredStop }
	for _, c := range []struct {
		alloc api.AllocListStub
		sick  bool
		want  string
	}{
		{allocStub("g", cluster.ClientPending), false, "pending"},
		{allocStub("g", cluster.ClientRunning), false, "running"},
		{allocStub("g", cluster.ClientRunning), true, "running (unhealthy)"},
		{allocStub("g", cluster.ClientRunning, with(cluster.TaskRunning, 3)), false, "running"},
		{allocStub("g", cluster.ClientRunning, with(cluster.TaskPending, 3)), true, "running (restarting)"},
		{allocStub("g", cluster.ClientRunning, stop), true, "running (stopping)"},
		{allocStub("g", cluster.ClientComplete), false, "complete"},
		{allocStub("g", cluster.ClientComplete, stop), false, "complete"},
		{allocStub("g", cluster.ClientComplete, with(cluster.TaskDead, 0, cluster.EventStarted, cluster.EventKilled), stop), false, "complete (stopped)"},
		{allocStub("g", cluster.ClientFailed, with(cluster.TaskDead, 0, cluster.EventTerminated)), false, "failed"},
		{allocStub("g", cluster.ClientLost, stop), false, "lost"},
		{allocStub("g", cluster.ClientUnknown), true, "unknown"},
	} {
		if got := WithDetail(c.alloc.ClientStatus.String(), AllocStatusDetail(c.alloc, c.sick)); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestNotStartedReason(t *testing.T) {
	type e = cluster.TaskEventView
	received, driver, failure := e{Type: "Received"}, e{Type: "Driver", DisplayMessage: "waiting for x"}, e{Type: "Setup Failure", DisplayMessage: "no y"}
	for _, c := range []struct {
		events []e
		want   string
	}{
		{nil, ""},
		{[]e{received}, ""},
		{[]e{received, driver}, "waiting for x"},
		{[]e{received, driver, failure, {Type: "Not Restarting"}}, "no y"},
		{[]e{received, driver, {Type: "Started"}}, ""},
		{[]e{driver, {Type: "Started"}, {Type: "Terminated"}, {Type: "Restarting"}}, ""},
	} {
		if got := notStartedReason(cluster.TaskStateView{Events: c.events}); got != c.want {
			t.Errorf("%v: got %q, want %q", c.events, got, c.want)
		}
	}
}

func TestJobStatusDetail(t *testing.T) {
	at := func(name string, index uint64, status cluster.ClientStatus) api.AllocListStub {
		return allocStub("g", status, func(a *api.AllocListStub) { a.Name, a.CreateIndex = name, index })
	}
	for _, c := range []struct {
		job     string
		status  string
		stopped bool
		counts  cluster.GroupSummary
		allocs  []api.AllocListStub
		want    string
	}{
		{"service", "running", false, cluster.GroupSummary{Running: 1, Failed: 1}, nil, "running"},
		{"batch", "dead", false, cluster.GroupSummary{Complete: 2}, nil, "dead (complete)"},
		{"sysbatch", "dead", false, cluster.GroupSummary{Failed: 1}, nil, "dead (failed)"},
		{"batch", "dead", false, cluster.GroupSummary{Lost: 1}, nil, "dead (failed)"},
		{"batch", "dead", true, cluster.GroupSummary{Failed: 1}, nil, "dead (stopped)"},
		{"batch", "dead", false, cluster.GroupSummary{}, nil, "dead"},
		{"service", "dead", false, cluster.GroupSummary{Complete: 1}, nil, "dead"},
		// an allocation failed and its replacement succeeded, and the reverse
		{"batch", "dead", false, cluster.GroupSummary{Complete: 1, Failed: 1}, []api.AllocListStub{at("a", 2, cluster.ClientComplete), at("a", 1, cluster.ClientFailed)}, "dead (complete)"},
		{"batch", "dead", false, cluster.GroupSummary{Complete: 1, Failed: 1}, []api.AllocListStub{at("a", 1, cluster.ClientComplete), at("a", 2, cluster.ClientFailed)}, "dead (failed)"},
		{"batch", "dead", false, cluster.GroupSummary{Complete: 1, Failed: 1}, []api.AllocListStub{at("a", 1, cluster.ClientComplete), at("b", 1, cluster.ClientFailed)}, "dead (failed)"},
		{"batch", "dead", false, cluster.GroupSummary{Complete: 1, Failed: 1}, nil, "dead"},
	} {
		j := api.JobListStub{Type: c.job, Status: c.status, Stop: c.stopped, JobSummary: &cluster.JobSummary{Summary: map[string]cluster.GroupSummary{"g": c.counts}}}
		if got := WithDetail(j.Status, JobStatusDetail(j, func() []api.AllocListStub { return c.allocs })); got != c.want {
			t.Errorf("%+v: got %q, want %q", c, got, c.want)
		}
	}
}

func TestStatusColorFollowsDetail(t *testing.T) {
	o := &cli.Output{Printer: termfmt.Printer{Color: true}}
	for text, code := range map[string]string{"dead (complete)": "32", "dead (failed)": "31", "dead (stopped)": "", "dead": "", "running (unhealthy)": "31",
		"running": "32", "running (restarting)": "31", "web (failed)": ""} {
		want := text
		if code != "" {
			want = "\x1b[" + code + "m" + text + "\x1b[0m"
		}
		if got := o.Status(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func allocStub(group string, status cluster.ClientStatus, change ...func(*api.AllocListStub)) api.AllocListStub {
	var a api.AllocListStub
	a.ID, a.TaskGroup, a.ClientStatus = cluster.ID{byte(len(group)), 1}, group, status
	for _, f := range change {
		f(&a)
	}
	return a
}
