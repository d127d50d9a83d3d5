package cluster

import (
	"fmt"
	"math"
	"slices"
)

// DesiredStatus is what the servers want of an allocation.
type DesiredStatus uint8

// The wishes. They move forward alone.
const (
	DesiredRun   DesiredStatus = iota // it should run
	DesiredStop                       // it should stop; a replacement may exist
	DesiredEvict                      // it should stop, making room for more important work
)

// ClientStatus is what an allocation's node last said of it (or, for lost, what the leader decided).
type ClientStatus uint8

// The states. They move forward alone: pending, running, then one of the terminal ones. The only way back leads out of
// unknown, which the servers alone decide: what the node says when it is heard of again takes its place.
const (
	ClientPending ClientStatus = iota
	ClientRunning
	ClientComplete // terminal: every task ended as it should, or was stopped
	ClientFailed   // terminal: a task failed for good
	ClientLost     // terminal: the node was lost
	ClientUnknown  // the node cannot be reached and is waited for, see TaskGroup.Disconnect and Allocation.Tied
)

// Terminal reports whether the allocation's tasks have ended for good.
func (s ClientStatus) Terminal() bool { return s >= ClientComplete && s != ClientUnknown }

// HealthStatus is what a deployment thinks of an allocation.
type HealthStatus uint8

// An allocation's health becomes known once and, within its deployment, may still turn unhealthy.
const (
	HealthUnknown HealthStatus = iota
	HealthHealthy
	HealthUnhealthy
)

// Allocation is one instance of a task group on one node. A stored allocation is never modified; what changes is
// replaced by a copy. Its size matters: a million of them, with task states and events, must fit into half a gigabyte.
// What follows from the job (resources, name) is computed, not stored; what is rare stands behind one pointer.
//
// On the wire it has the shape of the reference (see allocationWire), with times in unix nanoseconds.
type Allocation struct {
	ID           ID
	EvalID       ID // the evaluation that placed it
	NodeID       ID
	DeploymentID ID     // zero outside deployments
	Job          *Job   // the version that it runs, shared by all its allocations
	NodeName     string // for people
	TaskGroup    string
	Ports        []AllocatedPort
	TaskStates   []TaskState // in the order of the group's tasks; empty until the node's first report
	Rare         *AllocationRare
	// NetworkStatus is the network that the allocation has of its own; nil if it has none, and until its node has reported it.
	NetworkStatus *AllocNetwork
	CreateIndex   uint64
	ModifyIndex   uint64 // last change of any kind
	// AllocModifyIndex is the index of the last change by the servers: a node's reports leave it alone.
	AllocModifyIndex uint64
	CreateTime       int64
	ModifyTime       int64
	HealthTime       int64  // when Health was decided; 0 while unknown
	Passing          uint64 // bit i: service i of TaskGroup.AllServices is registered, its checks passing
	Index            int32  // the instance of the group, 0..Count-1
	DesiredStatus    DesiredStatus
	ClientStatus     ClientStatus
	Health           HealthStatus
	Role             Role
}

// Role is the part of an allocation in the rollout that brings the newest version, beside its place in the group.
type Role uint8

// The roles. All but RoleOrdinary end when the allocation has the place of the older one for itself.
const (
	RoleOrdinary Role = iota
	RoleBeside        // the older instance of its place runs on until this one is healthy, and is stopped then
	RoleCanary        // the same, but it has to be promoted, too
	RoleFirst         // a canary that has taken the place of the older instance: of jobs that have one instance on each node
)

// Canary reports whether the allocation tries the newest version until somebody promotes it.
func (r Role) Canary() bool { return r >= RoleCanary }

// Beside reports whether the allocation runs while the older instance of its place does.
func (r Role) Beside() bool { return r == RoleBeside || r == RoleCanary }

// Canary reports whether the allocation tries the newest version until somebody promotes it.
func (a *Allocation) Canary() bool { return a.Role.Canary() }

// AllocationRare holds what most allocations never have.
type AllocationRare struct {
	DesiredDescription string // why it should stop
	ClientDescription  string // why it is in its client status
	PreviousAllocation ID     // the one that it replaces
	NextAllocation     ID     // the one that replaces it
	FollowupEvalID     ID     // the evaluation that will replace it after a delay
	Reschedules        []RescheduleEvent
	Grants             []Grant // of tasks that have some, in the order of the group's
}

// RescheduleEvent is one replacement in the line of allocations that led to this one, oldest first.
type RescheduleEvent struct {
	RescheduleTime int64 // unix nanoseconds
	PrevAllocID    ID
	PrevNodeID     ID
	Delay          int64 // nanoseconds
}

// AllocatedPort is a port that an allocation holds on its node.
type AllocatedPort struct {
	Label  string
	HostIP string
	Value  int32 // on the host
	To     int32 // what the task listens on
	// IgnoreCollision says that it may be taken though others have it.
	IgnoreCollision bool `json:",omitempty"`
	// Named says that it is on a host network that the job names, at HostIP alone: the same number may be taken at other addresses.
	Named bool `json:",omitempty"`
}

// Name is "job.group[index]", the same for an instance and its replacements.
func (a *Allocation) Name() string { return AllocationName(a.JobID(), a.TaskGroup, int(a.Index)) }

// AllocationName is the name of an instance of a group.
func AllocationName(job, group string, index int) string {
	return fmt.Sprintf("%s.%s[%d]", job, group, index)
}

// JobID is the ID of the allocation's job.
func (a *Allocation) JobID() string { return a.Job.ID }

// Namespace is the namespace of the allocation's job.
func (a *Allocation) Namespace() string { return a.Job.Namespace }

// Group is the allocation's task group in the version of the job that it runs.
func (a *Allocation) Group() *TaskGroup { return a.Job.Group(a.TaskGroup) }

// Terminal reports whether the allocation needs nothing more: its tasks ended, or it should stop.
// (While it should stop its tasks may still be running: then ServerTerminal is true and ClientStatus is not terminal.)
func (a *Allocation) Terminal() bool { return a.ServerTerminal() || a.ClientStatus.Terminal() }

// ServerTerminal reports whether the servers want the allocation gone.
func (a *Allocation) ServerTerminal() bool { return a.DesiredStatus != DesiredRun }

// Occupies reports whether the allocation still takes its share of the node: its tasks may be running.
func (a *Allocation) Occupies() bool { return !a.ClientStatus.Terminal() }

// StandsBy reports whether the allocation is to make ready, and to start nothing yet: an older version that it takes the place of is still
// wanted and has not ended, or was so until a moment ago and the allocation's node has not been told. previous is
// Details().PreviousAllocation, nil if that is gone.
func (a *Allocation) StandsBy(previous *Allocation) bool {
	if previous == nil || a.ServerTerminal() || a.ClientStatus != ClientPending || a.Job.Key() != previous.Job.Key() || a.Role.Beside() {
		return false
	}
	if previous.Job.CreateIndex != a.Job.CreateIndex || previous.Job.Version >= a.Job.Version {
		return false
	}
	switch {
	case previous.ClientStatus == ClientUnknown || previous.ClientStatus == ClientLost:
		return false
	case previous.ServerTerminal():
		return previous.AllocModifyIndex > a.AllocModifyIndex
	case previous.ClientStatus.Terminal():
		return previous.ModifyIndex > a.AllocModifyIndex
	}
	return true
}

// Shared is what of their node's room the allocation has in common with the one that it replaces, whose end it waits for there: of the two the
// larger counts. It is zero where it waits for nothing. previous may be any allocation, or nil.
func (a *Allocation) Shared(previous *Allocation) Capacity {
	if previous == nil || a.ClientStatus != ClientPending || a.Role.Beside() || a.NodeID != previous.NodeID || a.Details().PreviousAllocation != previous.ID || !previous.Occupies() {
		return Capacity{}
	}
	return a.Group().Resources().Common(previous.Group().Resources())
}

// Until is when an allocation that began at a time is to end, whatever it does; 0 if it may run for ever. Both are in unix nanoseconds.
func (a *Allocation) Until(start int64) int64 {
	g := a.Group()
	if g == nil || g.MaxRunDuration <= 0 || !a.Job.RunsToEnd() {
		return 0
	}
	return start + min(int64(g.MaxRunDuration), math.MaxInt64-start)
}

// Ready reports whether the node has everything there that the tasks need to start.
func (a *Allocation) Ready() bool {
	return len(a.TaskStates) > 0 && !slices.ContainsFunc(a.TaskStates, func(t TaskState) bool { return !t.Ready() })
}

// Details is Rare, or its zero value if there is none. It is a copy.
func (a *Allocation) Details() AllocationRare {
	if a.Rare == nil {
		return AllocationRare{}
	}
	return *a.Rare
}

// WithDetails is a copy of the allocation with its rare fields changed by edit.
func (a *Allocation) WithDetails(edit func(*AllocationRare)) *Allocation {
	next, extra := *a, a.Details()
	edit(&extra)
	next.Rare = &extra
	return &next
}

// Task is the state of the named task, nil if its node has not reported it. Do not modify it.
func (a *Allocation) Task(name string) *TaskState {
	for i := range a.TaskStates {
		if a.TaskStates[i].Name == name {
			return &a.TaskStates[i]
		}
	}
	return nil
}

// TaskPhase is where a task is in its life.
type TaskPhase uint8

// A task's phases. A task that is started again is running (or pending while it waits), not dead.
const (
	TaskPending TaskPhase = iota
	TaskRunning
	TaskDead
)

// TaskState is what a node knows of one task of an allocation.
type TaskState struct {
	Name        string
	Events      []TaskEvent // oldest first, the MaxTaskEvents newest
	StartedAt   int64       // unix nanoseconds of the first start; 0 before
	FinishedAt  int64       // unix nanoseconds of the final end; 0 before
	LastRestart int64
	Restarts    uint32
	State       TaskPhase
	Failed      bool
}

// Ready reports whether all is there that the task needs to start; it may have been started since.
func (t TaskState) Ready() bool {
	return slices.ContainsFunc(t.Events, func(e TaskEvent) bool { return e.Type == EventReady })
}

// MaxTaskEvents bounds TaskState.Events.
const MaxTaskEvents = 10

// AddEvent is the events with one more, the oldest dropped where there would be too many. The receiver's slice is not touched.
func (t TaskState) AddEvent(e TaskEvent) []TaskEvent {
	old := t.Events
	if len(old) >= MaxTaskEvents {
		old = old[len(old)-MaxTaskEvents+1:]
	}
	return append(append(make([]TaskEvent, 0, len(old)+1), old...), e)
}

// Resources is what the tasks of the group ask for together. Those that have ended before the main ones begin, and those that begin
// after them, share their room.
func (g *TaskGroup) Resources() Capacity {
	var before, main, after Capacity
	for i := range g.Tasks {
		t := &g.Tasks[i]
		c := Capacity{CPU: t.Resources.CPU, MemoryMB: t.Resources.MemoryMB}
		hook := t.Hook()
		if hook == HookPrestart {
			before = before.Plus(c)
		}
		if hook == HookPoststop {
			after = after.Plus(c)
		} else if hook != HookPrestart || t.Lasts() {
			main = main.Plus(c)
		}
	}
	return Capacity{CPU: max(before.CPU, main.CPU, after.CPU), MemoryMB: max(before.MemoryMB, main.MemoryMB, after.MemoryMB), DiskMB: g.EphemeralDisk.SizeMB}
}
