// This file implements the allocation page, with its logs and actions.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// allocPage is the page of one allocation.
type allocPage struct {
	allocRow
	Address  string
	JobID    string
	JobName  string
	Noun     string // what the page calls it
	Why      string // the reason for its status, or ""
	Notice   string
	Stopped  bool
	Runs     bool
	Tasks    []taskSection
	Services []cluster.ServiceRegistration
	Checks   []cluster.CheckStatus
	Next     cluster.ID // its replacement, or zero
	Charts   *chartSet
	Log      logSection
	MayAct   bool
	MayFiles bool
	MayExec  bool
}

// taskSection is a task with its current usage and its events.
type taskSection struct {
	Name, Label string
	State       string
	Condition   cluster.Condition
	CPU         usageBar
	Memory      usageBar
	Measured    bool
	Events      []taskEvent // the newest first
}

type taskEvent struct {
	At        int64
	Title     string
	Text      string
	Condition cluster.Condition
}

// logSection is the tail of a task's log.
type logSection struct {
	Streams []logStream
	Text    string
	Follow  string // the URL that the script follows, or "" if the log is complete
	FullURL string // the URL of the whole log
	Error   string
}

type logStream struct {
	Name, Address string
	Chosen        bool
}

// logTailBytes is how much of a log a page shows initially.
const logTailBytes = 64 << 10

// allocID parses the allocation ID in the path.
func (pr *pageRequest) allocID() (cluster.ID, error) {
	id, err := cluster.ParseID(pr.PathValue("alloc"))
	if err != nil {
		return id, cluster.Errorf(cluster.CodeNotFound, "The URL does not contain a valid allocation ID.")
	}
	return id, nil
}

// Signals returns the signals that the page offers, with their usual meanings.
func (allocPage) Signals() []keyOption {
	return []keyOption{{"SIGHUP", "reload configuration", ""}, {"SIGUSR1", "application-defined", ""}, {"SIGUSR2", "application-defined", ""},
		{"SIGINT", "interrupt (Ctrl+C)", ""}, {"SIGTERM", "terminate", ""}, {"SIGQUIT", "quit with a stack or core dump", ""}, {"SIGKILL", "kill immediately", ""}}
}

// allocation reads the allocation in the path.
func (pr *pageRequest) allocation(ctx context.Context) (*cluster.Allocation, api.Meta, error) {
	id, err := pr.allocID()
	if err != nil {
		return nil, api.Meta{}, err
	}
	a, meta, err := pr.Allocation(ctx, id, api.Query{Stale: true})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		err = cluster.Errorf(cluster.CodeNotFound, "This allocation does not exist. It may have stopped and been garbage collected.")
	}
	return a, meta, err
}

func showAlloc(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	a, meta, err := v.allocation(ctx)
	if err != nil {
		return err
	}
	id := a.ID
	stub := api.StubOf(a)
	p := allocPage{allocRow: newAllocRow(&stub), JobID: a.JobID(), JobName: jobName(a.Job), Noun: "allocation", Address: api.AllocationPage(id), Notice: actionNotices[v.URL.Query().Get("done")], Stopped: a.Terminal(), Runs: a.ClientStatus == cluster.ClientRunning}
	if a.Job.ProjectName() != "" {
		p.Noun = "container"
	}
	if a.Terminal() { // a running allocation can have a successor that failed, and then stays
		p.Next = stub.NextAllocation
	}
	if p.Why = cmp.Or(stub.ClientDescription, stub.DesiredDescription); p.Runs && p.Condition == cluster.ConditionHealthy {
		p.Why = "" // it would repeat the status
	}
	q := api.Query{Stale: true, Namespace: a.Namespace()}
	var usage *cluster.AllocResourceUsage
	var checks map[string]cluster.CheckStatus
	var history *cluster.History
	var wg sync.WaitGroup
	fromNode := func(read func(context.Context)) { // left out if the node does not respond
		wg.Go(func() {
			ctx, done := v.withUsageTimeout(ctx)
			defer done()
			read(ctx)
		})
	}
	if a.ClientStatus == cluster.ClientRunning {
		fromNode(func(ctx context.Context) { usage, _ = v.AllocationStats(ctx, id, q) })
		fromNode(func(ctx context.Context) { checks, _ = v.AllocationChecks(ctx, id, q) })
		wg.Go(func() { p.Services, _, _ = v.AllocationServices(ctx, id, q) })
	}
	fromNode(func(ctx context.Context) { history, _ = v.AllocationHistory(ctx, id, q) })
	var coreMHz float64
	wg.Go(func() { coreMHz = v.coreSpeed(ctx, a.NodeID) })
	wg.Go(func() { p.MayAct, _ = v.May(ctx, api.AllocLifecycle, a.Namespace(), a.JobID()) })
	wg.Go(func() { p.MayExec, _ = v.May(ctx, api.AllocExec, a.Namespace(), a.JobID()) })
	wg.Go(func() { p.MayFiles, _ = v.May(ctx, api.ReadFS, a.Namespace(), a.JobID()) })
	wg.Go(func() { p.Log = v.logTail(a, q) })
	wg.Wait()
	p.Charts = allocCharts(a, coreMHz, history)
	p.Checks = slices.AppendSeq(p.Checks, maps.Values(checks))
	lists.Sort(p.Checks, func(a, b cluster.CheckStatus) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.Check, b.Check))
	})
	for i := range a.TaskStates {
		p.Tasks = append(p.Tasks, newTaskSection(a, &a.TaskStates[i], usage))
	}
	return v.render("alloc", pageInfo{title: p.Name, section: sectionOf(a.Job), topics: []string{api.TopicAllocation + ":" + id.String()}, namespace: a.Namespace(), index: meta.Index}, p)
}

// taskLabel returns a container's name in its project, or else the task's name.
func taskLabel(a *cluster.Allocation, task string) string {
	if a.Job.ProjectName() == "" {
		return task
	}
	return a.ContainerName(task)
}

func newTaskSection(a *cluster.Allocation, t *cluster.TaskState, usage *cluster.AllocResourceUsage) taskSection {
	part := taskSection{Name: t.Name, Label: taskLabel(a, t.Name), State: "running", Condition: cluster.ConditionHealthy}
	switch {
	case t.Failed:
		part.State, part.Condition = "failed", cluster.ConditionUnhealthy
	case t.State == cluster.TaskPending && t.Restarts > 0:
		part.State, part.Condition = "waiting to restart", cluster.ConditionChanging
	case t.State == cluster.TaskPending:
		part.State, part.Condition = "starting", cluster.ConditionChanging
	case t.State == cluster.TaskDead:
		part.State = "exited"
	}
	for _, e := range slices.Backward(t.Events) {
		part.Events = append(part.Events, taskEvent{At: e.Time, Title: e.Type.String(), Text: e.DisplayMessage(), Condition: eventCondition(e)})
	}
	g := a.Group()
	if usage == nil || g == nil {
		return part
	}
	used, measured := usage.Tasks[t.Name]
	for i := range g.Tasks {
		if r := g.Tasks[i].Resources; measured && g.Tasks[i].Name == t.Name {
			memory, cpu := int(max(used.ResourceUsage.MemoryStats.RSS, used.ResourceUsage.MemoryStats.Usage)>>20), int(used.ResourceUsage.CpuStats.TotalTicks)
			part.Measured = true
			part.CPU = newUsageBar(cpu, r.CPU, fmt.Sprintf("%s used, %s reserved", megahertz(cpu), megahertz(r.CPU)))
			part.Memory = newUsageBar(memory, r.MemoryMB, fmt.Sprintf("%s used, %s reserved", megabytes(memory), megabytes(r.MemoryMB)))
		}
	}
	return part
}

// eventCondition classifies a task event as healthy, unhealthy or in progress.
func eventCondition(e cluster.TaskEvent) cluster.Condition {
	switch e.Type {
	case cluster.EventDriverFailure, cluster.EventSetupFailure, cluster.EventFailedValidation, cluster.EventNotRestarting, cluster.EventSiblingFailed, cluster.EventFailedRestoring:
		return cluster.ConditionUnhealthy
	case cluster.EventStarted, cluster.EventReady, cluster.EventReconnected:
		return cluster.ConditionHealthy
	case cluster.EventTerminated:
		if e.Details != nil && (e.Details.ExitCode != 0 || e.Details.OOMKilled) {
			return cluster.ConditionUnhealthy
		}
	}
	return cluster.ConditionChanging
}

// logTail returns the end of the selected log. It defaults to a failed task or else the first, and
// to stdout unless that is empty or the allocation failed and stderr has output.
func (pr *pageRequest) logTail(a *cluster.Allocation, q api.Query) (part logSection) {
	ctx, cancel := pr.withTimeout()
	defer cancel()
	query := pr.URL.Query()
	task, kind := query.Get("task"), query.Get("type")
	if len(a.TaskStates) == 0 {
		return part
	}
	if a.Task(task) == nil {
		task = a.TaskStates[0].Name
		for _, t := range a.TaskStates {
			if t.Failed {
				task = t.Name
			}
		}
	}
	read := func(kind string) (string, error) {
		frames, err := pr.Logs(ctx, a.ID, api.LogOptions{Task: task, Type: kind, Origin: "end", Offset: logTailBytes}, q)
		if err != nil {
			return "", err
		}
		defer frames.Close()
		text, err := io.ReadAll(frames)
		return string(text), err
	}
	var err error
	if kind != "stdout" && kind != "stderr" {
		kind = "stdout"
		if part.Text, err = read("stdout"); err == nil && (part.Text == "" || a.ClientStatus == cluster.ClientFailed) {
			if text, failed := read("stderr"); failed == nil && text != "" {
				kind, part.Text = "stderr", text
			}
		}
	} else {
		part.Text, err = read(kind)
	}
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return logSection{}
	}
	if err != nil {
		part.Error = err.Error()
	}
	at := api.AllocationPage(a.ID)
	for _, t := range a.TaskStates {
		for _, one := range []string{"stdout", "stderr"} {
			name := one
			if len(a.TaskStates) > 1 {
				name = taskLabel(a, t.Name) + ": " + one
			}
			part.Streams = append(part.Streams, logStream{Name: name, Address: at + "?" + url.Values{"task": {t.Name}, "type": {one}}.Encode() + "#log", Chosen: t.Name == task && one == kind})
		}
	}
	from := url.Values{"task": {task}, "type": {kind}, "namespace": {a.Namespace()}}
	part.FullURL = at + "/log?" + from.Encode()
	if !a.ClientStatus.Terminal() {
		from.Set("follow", "true")
		part.Follow = at + "/log?" + from.Encode()
	}
	return part
}

// streamLog sends a task's log as text: all of it, or its tail followed by new output.
func streamLog(v *pageRequest) error {
	id, err := v.allocID()
	if err != nil {
		return err
	}
	query := v.URL.Query()
	q := url.Values{"task": query["task"], "type": query["type"], "namespace": query["namespace"], "plain": {"true"}, "follow": {"false"}, "origin": {"start"}}
	if query.Get("follow") == "true" {
		q.Set("follow", "true")
		q.Set("origin", "end")
		q.Set("offset", strconv.Itoa(logTailBytes))
	}
	v.stream(v.Context(), v.w, api.FSLogs.URL(id.String()), q)
	return nil
}

// changeAlloc handles the page's actions.
func changeAlloc(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	id, err := v.allocID()
	if err != nil {
		return err
	}
	a, _, err := v.Allocation(ctx, id, api.Query{})
	if err != nil {
		return err
	}
	q, done := api.Query{Namespace: a.Namespace()}, ""
	switch v.PathValue("action") {
	case "restart":
		done, err = "restarted", v.RestartAllocation(ctx, id, cluster.AllocRestartRequest{TaskName: v.PostFormValue("task")}, q)
	case "signal":
		done, err = "signalled", v.SignalAllocation(ctx, id, cluster.AllocSignalRequest{Task: v.PostFormValue("task"), Signal: v.PostFormValue("signal")}, q)
	case "replace":
		done = "replaced"
		_, err = v.StopAllocation(ctx, id, q)
	default:
		err = errUnknownAction
	}
	if err != nil {
		return err
	}
	if project := a.Job.ProjectName(); project != "" && v.PostFormValue("from") == "project" {
		return v.redirect(api.ProjectPage(a.Namespace(), project) + "?done=" + done)
	}
	return v.redirect(api.AllocationPage(id) + "?done=" + done)
}

func (h *handler) allocRoutes() {
	h.terminalRoutes()
	h.pages.Handle("GET /ui/allocations/{alloc}", h.pageHandler(showAlloc))
	h.pages.Handle("GET /ui/allocations/{alloc}/log", h.pageHandler(streamLog))
	h.pages.Handle("GET /ui/allocations/{alloc}/curves", h.pageHandler(showAllocCharts))
	h.fileRoutes()
	h.pages.Handle("POST /ui/allocations/{alloc}/{action}", h.pageHandler(changeAlloc))
}
