package api

import (
	"cmp"
	"context"
	"io"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of allocations.
var (
	AllocsList        = Route{Method: "GET", Path: "/v1/allocations", Needs: ReadJob}
	AllocRead         = Route{Method: "GET", Path: "/v1/allocation/{alloc}", Needs: ReadJob}
	AllocStop         = Route{Method: "PUT", Path: "/v1/allocation/{alloc}/stop", Needs: AllocLifecycle, Kind: Write}
	AllocServicesList = Route{Method: "GET", Path: "/v1/allocation/{alloc}/services", Needs: ReadJob}
	AllocChecks       = Route{Method: "GET", Path: "/v1/allocation/{alloc}/checks", Needs: ReadJob, Kind: OnNode}
	AllocNodeChecks   = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/checks", Needs: ReadJob, Kind: OnNode}
	AllocStats        = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/stats", Needs: ReadJob, Kind: OnNode}
	AllocHistory      = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/history", Needs: ReadJob, Kind: OnNode}
	AllocRestart      = Route{Method: "PUT", Path: "/v1/client/allocation/{alloc}/restart", Needs: AllocLifecycle, Kind: OnNode}
	AllocSignal       = Route{Method: "PUT", Path: "/v1/client/allocation/{alloc}/signal", Needs: AllocLifecycle, Kind: OnNode}
	AllocGC           = Route{Method: Any, Path: "/v1/client/allocation/{alloc}/gc", Needs: SubmitJob, Kind: OnNode}
	AllocCommand      = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/exec", Needs: AllocExec, Kind: OnNode} // a WebSocket
	// AllocSnapshot returns a tar file of the data that a stopped allocation leaves to its
	// replacement, for the replacement's node.
	AllocSnapshot = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/snapshot", Needs: ReadFS, Kind: OnNode}
	FSList        = Route{Method: "GET", Path: "/v1/client/fs/ls/{alloc}", Needs: ReadFS, Kind: OnNode}
	FSStat        = Route{Method: "GET", Path: "/v1/client/fs/stat/{alloc}", Needs: ReadFS, Kind: OnNode}
	FSCat         = Route{Method: "GET", Path: "/v1/client/fs/cat/{alloc}", Needs: ReadFS, Kind: OnNode}
	FSReadAt      = Route{Method: "GET", Path: "/v1/client/fs/readat/{alloc}", Needs: ReadFS, Kind: OnNode}
	FSStream      = Route{Method: "GET", Path: "/v1/client/fs/stream/{alloc}", Needs: ReadFS, Kind: OnNode}
	FSLogs        = Route{Method: "GET", Path: "/v1/client/fs/logs/{alloc}", Needs: ReadLogs, Kind: OnNode}
)

func allocRoutes() []Route {
	return []Route{
		AllocsList, AllocRead, AllocStop, AllocServicesList, AllocChecks, AllocNodeChecks, AllocStats, AllocHistory, AllocRestart, AllocSignal,
		AllocGC, AllocCommand, AllocSnapshot, FSList, FSStat, FSCat, FSReadAt, FSStream, FSLogs,
	}
}

// AllocListStub is an allocation in a list. It matches cluster.Allocation.Stub, but encodes every
// field.
type AllocListStub struct {
	AllocFields
	DesiredTransition     DesiredTransition
	PreemptedAllocations  []cluster.ID
	PreemptedByAllocation cluster.ID
	// ContainerName is the replica's name in its project, such as shop/web-2. ContainerNames has the name
	// of each task if there are several. Both are empty outside a project; see Container.
	ContainerName  string            `json:",omitempty"`
	ContainerNames map[string]string `json:",omitempty"`
}

// Container returns the name under which people see a task, or with "" the whole replica; see
// cluster.Allocation.ContainerName. It is Name if the server is too old to know that.
func (a AllocListStub) Container(task string) string {
	return cmp.Or(a.ContainerNames[task], a.ContainerName, a.Name)
}

// AllocFields is cluster.AllocationStub without omitted empty fields. A type conversion keeps the
// two in sync.
type AllocFields struct {
	ID                 cluster.ID
	EvalID             cluster.ID
	Name               string
	Namespace          string
	NodeID             cluster.ID
	NodeName           string
	JobID              string
	JobType            string
	JobVersion         uint64
	TaskGroup          string
	AllocatedResources *cluster.AllocatedResources
	DesiredStatus      cluster.DesiredStatus
	DesiredDescription string
	ClientStatus       cluster.ClientStatus
	ClientDescription  string
	TaskStates         map[string]cluster.TaskStateView
	DeploymentID       cluster.ID
	DeploymentStatus   *cluster.AllocationHealth
	FollowupEvalID     cluster.ID
	PreviousAllocation cluster.ID
	NextAllocation     cluster.ID
	RescheduleTracker  *cluster.RescheduleTracker
	CreateIndex        uint64
	ModifyIndex        uint64
	CreateTime         int64
	ModifyTime         int64
}

// DesiredTransition holds the options with which a user stopped an allocation. Only Reschedule and
// NoShutdownDelay are ever set: migrations are derived from the node's drain.
type DesiredTransition struct {
	Migrate         *bool
	Reschedule      *bool
	ForceReschedule *bool
	NoShutdownDelay *bool

	MigrateDisablePlacement *bool
}

// TransitionOf returns the DesiredTransition of an allocation.
func TransitionOf(a *cluster.Allocation) (t DesiredTransition) {
	if a.IsRescheduledByUser() {
		t.Reschedule = new(true)
	}
	if a.SkipsShutdownDelay() {
		t.NoShutdownDelay = new(true)
	}
	return t
}

// WithoutShutdownDelay makes a request that stops a job, or stops or restarts an allocation, skip
// the shutdown delay.
func (q Query) WithoutShutdownDelay() Query { return q.with("no_shutdown_delay", "true") }

// StubOf returns the list form of an allocation.
func StubOf(a *cluster.Allocation) AllocListStub {
	return listStub(a, a.Stub())
}

// StubWithoutResourcesOf is like StubOf but omits AllocatedResources.
func StubWithoutResourcesOf(a *cluster.Allocation) AllocListStub {
	return listStub(a, a.StubWithoutResources())
}

func listStub(a *cluster.Allocation, fields cluster.AllocationStub) AllocListStub {
	stub := AllocListStub{AllocFields: AllocFields(fields), DesiredTransition: TransitionOf(a),
		PreemptedAllocations: a.PreemptedAllocations(), PreemptedByAllocation: a.Details().PreemptedBy}
	if a.Job.ProjectName() == "" {
		return stub
	}
	stub.ContainerName = a.ContainerName("")
	if g := a.Group(); g != nil && len(g.Tasks) > 1 {
		stub.ContainerNames = make(map[string]string, len(g.Tasks))
		for i := range g.Tasks {
			stub.ContainerNames[g.Tasks[i].Name] = a.ContainerName(g.Tasks[i].Name)
		}
	}
	return stub
}

// AllocView is the full API form of an allocation.
type AllocView struct {
	cluster.AllocationView
	DesiredTransition DesiredTransition
	ContainerName     string `json:",omitempty"` // as in AllocListStub
}

// AllocViewOf returns the full API form of an allocation. n is nil if the node is unknown.
func AllocViewOf(a *cluster.Allocation, n *cluster.Node) AllocView {
	view := AllocView{AllocationView: a.View(n), DesiredTransition: TransitionOf(a)}
	if a.Job.ProjectName() != "" {
		view.ContainerName = a.ContainerName("")
	}
	return view
}

// AllocStopResponse names the evaluation that replaces a stopped allocation.
type AllocStopResponse struct {
	EvalID cluster.ID
	Meta
}

// Allocations lists allocations.
func (c *Client) Allocations(ctx context.Context, q Query) ([]AllocListStub, Meta, error) {
	return read[[]AllocListStub](ctx, c, AllocsList.Path, q)
}

// Allocation reads an allocation, with the version of the job that it runs.
func (c *Client) Allocation(ctx context.Context, id cluster.ID, q Query) (*cluster.Allocation, Meta, error) {
	return read[*cluster.Allocation](ctx, c, AllocRead.URL(id.String()), q)
}

// StopAllocation stops an allocation. The scheduler then replaces it.
func (c *Client) StopAllocation(ctx context.Context, id cluster.ID, q Query) (*AllocStopResponse, error) {
	return put[AllocStopResponse](ctx, c, AllocStop.URL(id.String()), q, nil)
}

// RestartAllocation restarts an allocation's tasks in place.
func (c *Client) RestartAllocation(ctx context.Context, id cluster.ID, req cluster.AllocRestartRequest, q Query) error {
	return c.write(ctx, AllocRestart.URL(id.String()), q, req)
}

// SignalAllocation sends a signal to an allocation's tasks.
func (c *Client) SignalAllocation(ctx context.Context, id cluster.ID, req cluster.AllocSignalRequest, q Query) error {
	return c.write(ctx, AllocSignal.URL(id.String()), q, req)
}

// AllocationServices lists an allocation's service registrations.
func (c *Client) AllocationServices(ctx context.Context, id cluster.ID, q Query) ([]cluster.ServiceRegistration, Meta, error) {
	return read[[]cluster.ServiceRegistration](ctx, c, AllocServicesList.URL(id.String()), q)
}

// AllocationChecks returns the latest results of an allocation's health checks, by check ID.
func (c *Client) AllocationChecks(ctx context.Context, id cluster.ID, q Query) (map[string]cluster.CheckStatus, error) {
	out, _, err := read[map[string]cluster.CheckStatus](ctx, c, AllocNodeChecks.URL(id.String()), q)
	return out, err
}

// AllocationStats returns an allocation's current resource usage.
func (c *Client) AllocationStats(ctx context.Context, id cluster.ID, q Query) (*cluster.AllocResourceUsage, error) {
	out, _, err := read[*cluster.AllocResourceUsage](ctx, c, AllocStats.URL(id.String()), q)
	return out, err
}

// AllocationHistory returns an allocation's resource usage over the last hours.
func (c *Client) AllocationHistory(ctx context.Context, id cluster.ID, q Query) (*cluster.History, error) {
	out, _, err := read[*cluster.History](ctx, c, AllocHistory.URL(id.String()), q)
	return out, err
}

// LogOptions selects the part of a task's log to read.
type LogOptions struct {
	Task   string
	Type   string // stdout (also "") or stderr
	Origin string // "start" (also "") or "end", from which Offset counts
	Offset int64  // bytes
	Follow bool   // wait for more

	// Nodes of version 0.2.0 ignore the remaining options.

	// File is the File of an earlier frame. Offset then counts from the start of that file. If it was
	// rotated away, the log starts with the next one.
	File string
	// Timestamps starts a new frame wherever the time of the output changes, and sets its Written.
	Timestamps bool
	// Since skips the lines that are known to be older, in unix nanoseconds.
	Since int64
}

// Logs reads a task's output. The caller closes the Frames; cancelling ctx ends them too.
func (c *Client) Logs(ctx context.Context, id cluster.ID, o LogOptions, q Query) (*Frames, error) {
	o.Type = cmp.Or(o.Type, "stdout")
	o.Origin = cmp.Or(o.Origin, "start")
	q = q.with("task", o.Task).with("type", o.Type).with("origin", o.Origin).
		with("offset", strconv.FormatInt(o.Offset, 10)).with("follow", strconv.FormatBool(o.Follow))
	if o.Follow && o.Origin == "end" && o.Offset == 0 {
		q = q.with("backlog", "false") // only new output
	}
	if o.File != "" {
		q = q.with("file", o.File)
	}
	q = q.withFlag("timestamps", o.Timestamps)
	if o.Since > 0 {
		q = q.with("since", strconv.FormatInt(o.Since, 10))
	}
	body, err := c.Stream(ctx, FSLogs.URL(id.String()), q)
	if err != nil {
		return nil, err
	}
	return NewFrames(body), nil
}

// ListFiles lists a directory of an allocation; "/" is its root.
func (c *Client) ListFiles(ctx context.Context, id cluster.ID, path string, q Query) ([]cluster.FileEntry, error) {
	out, _, err := read[[]cluster.FileEntry](ctx, c, FSList.URL(id.String()), q.with("path", path))
	return out, err
}

// StatFile describes one file of an allocation.
func (c *Client) StatFile(ctx context.Context, id cluster.ID, path string, q Query) (*cluster.FileEntry, error) {
	out, _, err := read[*cluster.FileEntry](ctx, c, FSStat.URL(id.String()), q.with("path", path))
	return out, err
}

// Follow reads a file of an allocation from offset bytes after its start, or before its end if
// origin is "end"; with follow it waits for more. The caller closes the Frames; cancelling ctx ends
// them too.
func (c *Client) Follow(ctx context.Context, id cluster.ID, path, origin string, offset int64, follow bool, q Query) (*Frames, error) {
	q = q.with("path", path).with("origin", origin).with("offset", strconv.FormatInt(offset, 10)).with("follow", strconv.FormatBool(follow))
	body, err := c.Stream(ctx, FSStream.URL(id.String()), q)
	if err != nil {
		return nil, err
	}
	return NewFrames(body), nil
}

// ReadFile returns the content of an allocation's file. The caller closes the body.
func (c *Client) ReadFile(ctx context.Context, id cluster.ID, path string, q Query) (io.ReadCloser, error) {
	return c.Stream(ctx, FSCat.URL(id.String()), q.with("path", path))
}
