package clitest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// This file simulates scheduling in the fake cluster: what happens to a job after it is registered
// or stopped.

func (f *Cluster) register(body []byte) (any, error) {
	var req api.JobRegisterRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	job, err := cluster.DecodeJob(req.Job)
	if err != nil {
		return nil, err
	}
	key := job.Key()
	old := f.Jobs[key]
	if req.EnforceIndex {
		var have uint64
		if len(old) > 0 {
			have = f.newest(key).JobModifyIndex
		}
		if have != req.JobModifyIndex {
			return nil, cluster.Errorf(cluster.CodeConflict, "Enforcing job modify index %d: job exists with conflicting job modify index: %d", req.JobModifyIndex, have)
		}
	}
	f.Index++
	job.CreateIndex, job.Status = f.Index, cluster.JobStatusRunning
	if len(old) > 0 {
		job.CreateIndex = old[0].CreateIndex
	}
	job.Version, job.JobModifyIndex, job.SubmitTime = uint64(len(old)), f.Index, Now.Add(-time.Minute).UnixNano()
	f.Jobs[key] = append(old, job)
	f.Submissions[job.ID] = req.Submission
	if job.IsTemplate() {
		return api.JobRegisterResponse{JobModifyIndex: f.Index}, nil
	}
	e := f.evaluate(job, cluster.TriggerJobRegister)
	f.Steps = append(f.Steps, f.plan(job, e)...)
	resp := api.JobRegisterResponse{EvalID: e.ID, EvalCreateIndex: f.Index, JobModifyIndex: f.Index}
	if job.Meta["warn"] != "" {
		resp.Warnings = "1 warning:\n\n* " + job.Meta["warn"]
	}
	return resp, nil
}

func (f *Cluster) evaluate(job *cluster.Job, why string) *cluster.Evaluation {
	e := &cluster.Evaluation{ID: f.id(0x50), Namespace: job.Namespace, JobID: job.ID, Type: job.Type, Priority: job.Priority,
		TriggeredBy: why, Status: cluster.EvalPending, CreateTime: Now.Add(-time.Minute).UnixNano(), ModifyTime: Now.UnixNano(), CreateIndex: f.Index}
	f.evals = append(f.evals, e)
	return e
}

// plan returns the steps of a job's lifecycle. The job's "fate" metadata selects a failure.
func (f *Cluster) plan(job *cluster.Job, e *cluster.Evaluation) []func() {
	if job.Meta["fate"] == "no room" {
		return []func(){func() { f.failPlacement(job, e) }}
	}
	if old := len(f.Jobs[job.Key()]) > 1; old && job.Update.Canary > 0 {
		return f.canarySteps(job, e)
	}
	var allocs []*cluster.Allocation
	var d *cluster.Deployment
	steps := []func(){func() {
		e.Status = cluster.EvalComplete
		if job.Type == cluster.JobTypeService && job.Update.MaxParallel > 0 {
			d = f.deploy(job)
		}
		allocs = f.placeAllocs(job, e, d)
	}}
	each := func(change func(a *cluster.Allocation)) {
		steps = append(steps, func() {
			for i, a := range allocs {
				next := *a
				change(&next)
				next.ModifyIndex, next.ModifyTime = f.Index, Now.Add(-3*time.Second).UnixNano()
				for n := range f.Allocs {
					if f.Allocs[n] == a {
						f.Allocs[n] = &next
					}
				}
				allocs[i] = &next
			}
		})
	}
	switch fate := job.Meta["fate"]; {
	case fate == "crash":
		each(func(a *cluster.Allocation) { f.finishAlloc(a, cluster.ClientFailed, 7) })
		if job.Type == cluster.JobTypeService {
			steps = append(steps, func() { f.finishDeployment(d, cluster.DeploymentFailed, "Failed due to unhealthy allocations") })
		}
		return steps
	case job.Type == cluster.JobTypeBatch:
		each(f.startAlloc)
		each(func(a *cluster.Allocation) { f.finishAlloc(a, cluster.ClientComplete, 0) })
		return steps
	}
	each(f.startAlloc)
	if job.Update.HealthCheck == cluster.HealthCheckManual {
		return steps
	}
	if job.Type == cluster.JobTypeService && job.Update.MaxParallel > 0 {
		each(func(a *cluster.Allocation) {
			a.Health, a.HealthTime = cluster.HealthHealthy, Now.UnixNano()
			updateGroup(d, a.TaskGroup, func(g *cluster.DeploymentGroup) { g.HealthyAllocs++ })
		})
		steps = append(steps, func() {
			f.finishDeployment(d, cluster.DeploymentSuccessful, "Deployment completed successfully")
			job.Stable = true
		})
	}
	return steps
}

// failPlacement blocks the evaluation: one node lacks memory and the other an attribute.
func (f *Cluster) failPlacement(job *cluster.Job, e *cluster.Evaluation) {
	blocked := f.evaluate(job, cluster.TriggerQueuedAllocs)
	blocked.Status = cluster.EvalBlocked
	blocked.FailedTGAllocs = map[string]cluster.AllocMetric{job.TaskGroups[0].Name: {
		NodesEvaluated: 2, NodesFiltered: 1, NodesExhausted: 1, CoalescedFailures: job.TaskGroups[0].Count - 1,
		NodesAvailable: map[string]int{"dc1": 2}, ConstraintFiltered: map[string]int{"${attr.kernel.name} = plan9": 1},
		ClassExhausted: map[string]int{"big": 1}, DimensionExhausted: map[string]int{"memory": 1}, Asked: cluster.Capacity{CPU: 100, MemoryMB: 4000}, Free: cluster.Capacity{MemoryMB: 812}}}
	e.Status, e.FailedTGAllocs, e.BlockedEval = cluster.EvalComplete, blocked.FailedTGAllocs, blocked.ID
}

func (f *Cluster) deploy(job *cluster.Job) *cluster.Deployment {
	d := &cluster.Deployment{ID: f.id(0x60), Namespace: job.Namespace, JobID: job.ID, JobVersion: job.Version, JobCreateIndex: job.CreateIndex,
		Status: cluster.DeploymentRunning, StatusDescription: "Deployment is running", TaskGroups: map[string]cluster.DeploymentGroup{}}
	for i := range job.TaskGroups {
		d.TaskGroups[job.TaskGroups[i].Name] = cluster.DeploymentGroup{DesiredTotal: job.TaskGroups[i].Count, RequireProgressBy: Now.Add(10 * time.Minute)}
	}
	f.deployments = append(f.deployments, d)
	return d
}

func updateGroup(d *cluster.Deployment, group string, change func(*cluster.DeploymentGroup)) {
	if d != nil {
		g := d.TaskGroups[group]
		change(&g)
		d.TaskGroups[group] = g
	}
}

func (f *Cluster) finishDeployment(d *cluster.Deployment, status, description string) {
	d.Status, d.StatusDescription = status, description
}

// placeAllocs replaces the old allocations with those of a new version, round-robin across the
// nodes.
func (f *Cluster) placeAllocs(job *cluster.Job, e *cluster.Evaluation, d *cluster.Deployment) []*cluster.Allocation {
	var list []*cluster.Allocation
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for n := range g.Count {
			node := f.Nodes[n%len(f.Nodes)]
			a := &cluster.Allocation{ID: f.id(0x80), EvalID: e.ID, Job: job, NodeID: node.ID, NodeName: node.Name, TaskGroup: g.Name, Index: int32(n),
				CreateIndex: f.Index, ModifyIndex: f.Index, CreateTime: Now.Add(-30 * time.Second).UnixNano(), ModifyTime: Now.Add(-30 * time.Second).UnixNano()}
			for _, network := range g.Networks {
				for p, port := range network.DynamicPorts {
					a.Ports = append(a.Ports, cluster.AllocatedPort{Label: port.Label, HostIP: "192.0.2.7", Value: int32(20000 + n + 10*p)})
				}
			}
			if d != nil {
				a.DeploymentID = d.ID
				updateGroup(d, g.Name, func(g *cluster.DeploymentGroup) { g.PlacedAllocs++ })
			}
			list = append(list, a)
		}
	}
	for i, old := range f.Allocs {
		if old.Job.Key() == job.Key() && !old.Terminal() {
			f.Allocs[i] = f.stoppedCopy(old, "alloc is being updated due to job update")
		}
	}
	f.Allocs = append(f.Allocs, list...)
	return list
}

func (f *Cluster) startAlloc(a *cluster.Allocation) {
	a.ClientStatus, a.TaskStates = cluster.ClientRunning, nil
	for _, t := range a.Group().Tasks {
		at := Now.Add(-10 * time.Second).UnixNano()
		a.TaskStates = append(a.TaskStates, cluster.TaskState{Name: t.Name, State: cluster.TaskRunning, StartedAt: at, Events: []cluster.TaskEvent{
			{Type: cluster.EventReceived, Time: at - 3e9}, {Type: cluster.EventDriver, Time: at - 2e9, Details: &cluster.EventDetails{Message: "Downloading image"}},
			{Type: cluster.EventStarted, Time: at}}})
	}
}

func (f *Cluster) finishAlloc(a *cluster.Allocation, status cluster.ClientStatus, exit int) {
	if len(a.TaskStates) == 0 {
		f.startAlloc(a)
	}
	a.ClientStatus = status
	next := *a
	next.TaskStates = nil
	for _, t := range a.TaskStates {
		t.State, t.Failed, t.FinishedAt = cluster.TaskDead, exit != 0, Now.Add(-5*time.Second).UnixNano()
		t.Events = t.AddEvent(cluster.TaskEvent{Type: cluster.EventTerminated, Time: t.FinishedAt, Details: &cluster.EventDetails{ExitCode: exit}})
		next.TaskStates = append(next.TaskStates, t)
	}
	if exit != 0 {
		next = *next.WithDetails(func(r *cluster.AllocationExtra) { r.ClientDescription = "Failed tasks" })
	}
	*a = next
}

// stoppedCopy returns a stopped copy of the allocation.
func (f *Cluster) stoppedCopy(a *cluster.Allocation, why string) *cluster.Allocation {
	next := a.WithDetails(func(r *cluster.AllocationExtra) { r.DesiredDescription = why })
	next.DesiredStatus, next.ClientStatus, next.ModifyIndex = cluster.DesiredStop, cluster.ClientComplete, f.Index
	return next
}

func (f *Cluster) deregister(key cluster.JobKey, purge bool) (any, error) {
	if len(f.Jobs[key]) == 0 {
		return api.JobDeregisterResponse{}, nil
	}
	f.Index++
	job := f.newest(key)
	if job.IsTemplate() {
		job.Stop, job.Status = true, cluster.JobStatusDead
		return api.JobDeregisterResponse{}, nil
	}
	e := f.evaluate(job, cluster.TriggerJobDeregister)
	stop := func() {
		e.Status = cluster.EvalComplete
		for i, a := range f.Allocs {
			if a.Job.Key() == key && !a.ClientStatus.Terminal() {
				f.Allocs[i] = f.stoppedCopy(a, "alloc not needed as job is stopped")
			}
		}
	}
	stopped := *job
	stopped.Stop, stopped.Status, stopped.Version = true, cluster.JobStatusDead, job.Version+1
	f.Jobs[key] = append(f.Jobs[key], &stopped)
	if purge {
		delete(f.Jobs, key)
	}
	f.Steps = append(f.Steps, stop)
	return api.JobDeregisterResponse{EvalID: e.ID, EvalCreateIndex: f.Index}, nil
}

func (f *Cluster) stopAlloc(id string) (any, error) {
	a, err := f.alloc(id)
	if err != nil {
		return nil, err
	}
	f.Index++
	e := f.evaluate(a.Job, cluster.TriggerAllocStop)
	f.Steps = append(f.Steps, func() {
		e.Status = cluster.EvalComplete
		next := *a
		next.ID, next.EvalID, next.CreateIndex, next.ClientStatus, next.TaskStates = f.id(0x80), e.ID, f.Index, cluster.ClientPending, nil
		old := f.stoppedCopy(a, "alloc was stopped by user").WithDetails(func(r *cluster.AllocationExtra) { r.NextAllocation = next.ID })
		for i := range f.Allocs {
			if f.Allocs[i].ID == a.ID {
				f.Allocs[i] = old
			}
		}
		f.Allocs = append(f.Allocs, &next)
	})
	return api.AllocStopResponse{EvalID: e.ID}, nil
}

// logFileSize is the size at which task logs rotate.
const logFileSize = 64

func (f *Cluster) files() []cluster.FileEntry {
	var list []cluster.FileEntry
	f.eachFile(func(name, text string) { list = append(list, cluster.FileEntry{Name: name, Size: int64(len(text))}) })
	return list
}

func (f *Cluster) eachFile(visit func(name, text string)) {
	for stream, text := range f.Output {
		for n := 0; ; n++ {
			end := min(len(text), (n+1)*logFileSize)
			visit(stream+"."+strconv.Itoa(n), text[n*logFileSize:end])
			if end == len(text) {
				break
			}
		}
	}
}

// logs streams a task's log in small frames. When following, it waits until the allocation is
// terminal.
func (f *Cluster) logs(reply http.ResponseWriter, id string, q url.Values) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if a, err := f.alloc(id); err == nil && a.ClientStatus.Terminal() && f.logsCollected {
		http.Error(reply, fmt.Sprintf("Unknown allocation %q", id), http.StatusNotFound)
		return
	}
	name := q.Get("task") + "." + q.Get("type")
	text := f.Output[name]
	at, _ := strconv.Atoi(q.Get("offset"))
	if q.Get("origin") == "end" {
		at = max(0, len(text)-at)
	}
	if n, err := strconv.Atoi(strings.TrimPrefix(path.Base(q.Get("file")), name+".")); err == nil {
		at += n * logFileSize
	}
	encoder := json.NewEncoder(reply)
	file := ""
	for {
		for text = f.Output[name]; at < len(text); {
			end := min(at+10, len(text), (at/logFileSize+1)*logFileSize)
			var written int64
			if q.Get("timestamps") == "true" {
				end, written = fakeLineTime(text, at, end)
			}
			frame := cluster.FileFrame{Data: []byte(text[at:end]), Offset: int64(end - at/logFileSize*logFileSize), Written: written}
			if now := "alloc/logs/" + name + "." + strconv.Itoa(at/logFileSize); now != file {
				file, frame.File = now, now
			}
			_ = encoder.Encode(frame)
			at = end
			if f.cutAfter > 0 && at >= f.cutAfter {
				f.cutAfter = 0
				reply.(http.Flusher).Flush()
				panic(http.ErrAbortHandler)
			}
		}
		reply.(http.Flusher).Flush()
		a, err := f.alloc(id)
		if q.Get("follow") != "true" || err != nil || a.ClientStatus.Terminal() || f.closed {
			return
		}
		f.Changed.Wait()
	}
}

// fakeLineTime limits text[at:end] to one line, and returns its time: a line that starts with a
// duration such as -5m was written then. Others have no time.
func fakeLineTime(text string, at, end int) (lineEnd int, written int64) {
	if i := strings.IndexByte(text[at:end], '\n'); i >= 0 {
		end = at + i + 1
	}
	word, _, _ := strings.Cut(text[strings.LastIndexByte(text[:at], '\n')+1:], " ")
	if d, err := time.ParseDuration(word); err == nil {
		written = Now.Add(d).UnixNano()
	}
	return end, written
}

// Apply runs a script directive that changes the fake cluster.
func (f *Cluster) Apply(what string) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	verb, rest, _ := strings.Cut(what, " ")
	switch verb {
	case "settle": // run all pending steps
		for len(f.Steps) > 0 {
			step := f.Steps[0]
			f.Steps = f.Steps[1:]
			f.Index++
			step()
		}
	case "lopsided": // predict outages
		f.lopsided = true
	case "refuse":
		f.ValidationError = rest
	case "https": // set the server's HTTPS address
		f.https = rest
	case "impede": // mark the named node as unschedulable, with a reason
		name, why, _ := strings.Cut(rest, " ")
		for i, n := range f.Nodes {
			if n.Name == name {
				next := *n
				next.Impediment = why
				f.Nodes[i] = &next
			}
		}
	case "write":
		stream, text, _ := strings.Cut(rest, " ")
		f.Output[stream] += strings.ReplaceAll(text, `\n`, "\n")
	case "tidy": // garbage collect the logs of terminal allocations
		f.logsCollected = true
	case "cut":
		f.cutAfter, _ = strconv.Atoi(rest)
	default:
		f.t.Errorf("unknown fake cluster command %q", what)
	}
	f.Changed.Broadcast()
}

// dispatch launches a parameterized job.
func (f *Cluster) dispatch(key cluster.JobKey, token string, body []byte) (any, error) {
	var req api.JobDispatchRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	parent, err := f.job(key)
	if err != nil {
		return nil, err
	}
	launch, err := parent.DispatchLaunch(cluster.Dispatch{Payload: req.Payload, Meta: req.Meta, Prefix: req.IdPrefixTemplate, Token: token, Priority: req.Priority}, Now, 0xabcd)
	if err != nil {
		return nil, err
	}
	if len(f.Jobs[launch.Key()]) > 0 {
		return api.JobDispatchResponse{DispatchedJobID: launch.ID}, nil
	}
	return api.JobDispatchResponse{DispatchedJobID: launch.ID, EvalID: f.launch(launch), EvalCreateIndex: f.Index}, nil
}

// force launches a periodic job.
func (f *Cluster) force(key cluster.JobKey) (any, error) {
	parent, err := f.job(key)
	if err != nil {
		return nil, err
	}
	launch := parent.PeriodicLaunch(Now.Unix() + 7)
	return api.PeriodicForceResponse{EvalID: f.launch(launch), LaunchedJobID: launch.ID}, nil
}

func (f *Cluster) launch(job *cluster.Job) cluster.ID {
	f.Index++
	job.CreateIndex, job.JobModifyIndex, job.Status, job.SubmitTime = f.Index, f.Index, cluster.JobStatusRunning, Now.UnixNano()
	f.Jobs[job.Key()] = []*cluster.Job{job}
	e := f.evaluate(job, cluster.TriggerPeriodicJob)
	f.Steps = append(f.Steps, f.plan(job, e)...)
	return e.ID
}
