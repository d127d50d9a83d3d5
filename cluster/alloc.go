// This file defines allocations and their task states.

package cluster

import (
	"fmt"
	"math"
	"slices"
)

// DesiredStatus is the status that the servers want an allocation to have.
type DesiredStatus uint8

// Desired statuses. An allocation only moves forward through them.
const (
	DesiredRun   DesiredStatus = iota // it should run
	DesiredStop                       // it should stop; a replacement may exist
	DesiredEvict                      // it should stop to free capacity for higher-priority work
)

// ClientStatus is an allocation's status as last reported by its node. The leader sets lost and
// unknown.
type ClientStatus uint8

// Client statuses. An allocation only moves forward: pending, running, then a terminal status. The
// exception is unknown, which only the servers set, and which the node's report replaces when it
// reconnects.
const (
	ClientPending ClientStatus = iota
	ClientRunning
	ClientComplete // terminal: every task succeeded or was stopped
	ClientFailed   // terminal: a task failed permanently
	ClientLost     // terminal: the node was lost
	ClientUnknown  // the node is unreachable but may return; see TaskGroup.Disconnect and Allocation.WaitsForVolume
)

// Terminal reports whether the allocation's tasks have stopped permanently.
func (s ClientStatus) Terminal() bool { return s >= ClientComplete && s != ClientUnknown }

// HealthStatus is an allocation's health within its deployment.
type HealthStatus uint8

// Health is decided once, but a healthy allocation can still become unhealthy during its
// deployment.
const (
	HealthUnknown HealthStatus = iota
	HealthHealthy
	HealthUnhealthy
)

// Allocation is one copy of a task group on one node. A stored allocation is immutable: an update
// replaces it with a modified copy.
//
// Its size matters: a million allocations, with task states and events, must fit in half a
// gigabyte. So values derived from the job (resources, name) are computed, and rarely used fields
// are behind one pointer.
//
// Its JSON form is Nomad's (see allocationWire), with times in unix nanoseconds.
type Allocation struct {
	ID           ID
	EvalID       ID // the evaluation that placed it
	NodeID       ID
	DeploymentID ID     // zero outside deployments
	Job          *Job   // the version that it runs, shared by all its allocations
	NodeName     string // for display
	TaskGroup    string
	Ports        []AllocatedPort
	TaskStates   []TaskState // in the order of the group's tasks; empty until the node's first report
	Rare         *AllocationExtra
	// NetworkStatus describes the allocation's network namespace. It is nil if there is none, and
	// until the node has reported it.
	NetworkStatus *AllocNetwork
	CreateIndex   uint64
	ModifyIndex   uint64 // last change of any kind
	// AllocModifyIndex is the index of the last change by the servers. Node reports do not change
	// it.
	AllocModifyIndex uint64
	CreateTime       int64
	ModifyTime       int64
	HealthTime       int64  // when Health was decided; 0 while unknown
	Passing          uint64 // bit i is set if service i of TaskGroup.AllServices is registered and its checks pass
	Index            int32  // position in the group, 0..Count-1
	DesiredStatus    DesiredStatus
	ClientStatus     ClientStatus
	Health           HealthStatus
	Role             Role
}

// Role is an allocation's part in the deployment of the newest job version.
type Role uint8

// Roles. An allocation returns to RoleOrdinary once it has fully replaced the older allocation.
const (
	RoleOrdinary     Role = iota
	RoleSurge             // surge: the older allocation with its index runs until this one is healthy
	RoleCanary            // like RoleSurge, but it must also be promoted
	RoleSystemCanary      // a canary of a system job, which has already replaced the node's older allocation
)

// Canary reports whether the role is that of a canary that awaits promotion.
func (r Role) Canary() bool { return r >= RoleCanary }

// Beside reports whether the allocation runs at the same time as the older one that it replaces.
func (r Role) Beside() bool { return r == RoleSurge || r == RoleCanary }

// Canary reports whether the allocation is a canary that awaits promotion.
func (a *Allocation) Canary() bool { return a.Role.Canary() }

// AllocationExtra holds the fields that most allocations never set.
type AllocationExtra struct {
	DesiredDescription string // why it should stop
	ClientDescription  string // the reason for its client status
	PreviousAllocation ID     // the allocation that it replaces
	NextAllocation     ID     // the allocation that replaces it
	FollowupEvalID     ID     // the evaluation that will replace it after a delay
	Reschedules        []RescheduleEvent
	Grants             []Grant // only for tasks that have one, in the group's order
	// Deregistered has a bit, as in Passing, for each service whose registration a user deleted. It is
	// cleared when the allocation gets another version of its job.
	Deregistered uint64
	PreemptedBy  ID          // the allocation for which it was evicted
	Preemption   *Preemption // the allocations whose resources it took over, or nil

	DesiredTransition DesiredTransition `json:",omitzero"` // read it with Allocation.Transition
}

// RescheduleEvent records one reschedule in the history of an allocation. Lists are oldest first.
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
	To     int32 // the port that the task listens on
	// IgnoreCollision allows the port although other allocations use it.
	IgnoreCollision bool `json:",omitempty"`
	// Named is set if the job names a host network or an address for the port. It is then bound to
	// HostIP only, so the same number can be used on other addresses.
	Named bool `json:",omitempty"`
}

// Name returns "job.group[index]". A replacement has the same name.
func (a *Allocation) Name() string { return AllocationName(a.JobID(), a.TaskGroup, int(a.Index)) }

// AllocationName formats the name of the allocation with the given index in a group.
func AllocationName(job, group string, index int) string {
	return fmt.Sprintf("%s.%s[%d]", job, group, index)
}

// JobID returns the ID of the allocation's job.
func (a *Allocation) JobID() string { return a.Job.ID }

// Namespace returns the namespace of the allocation's job.
func (a *Allocation) Namespace() string { return a.Job.Namespace }

// Group returns the allocation's task group in the job version that it runs.
func (a *Allocation) Group() *TaskGroup { return a.Job.Group(a.TaskGroup) }

// Terminal reports whether the allocation's tasks have stopped or the servers want them to. In the
// second case the tasks may still be running: ServerTerminal is true, but ClientStatus is not
// terminal.
func (a *Allocation) Terminal() bool { return a.ServerTerminal() || a.ClientStatus.Terminal() }

// ServerTerminal reports whether the servers want the allocation stopped.
func (a *Allocation) ServerTerminal() bool { return a.DesiredStatus != DesiredRun }

// Occupies reports whether the allocation still uses resources on its node, because its tasks may
// be running.
func (a *Allocation) Occupies() bool { return !a.ClientStatus.Terminal() }

// IsPrestaged reports whether the allocation should prepare its tasks but not start them yet. That is
// the case while the older version that it replaces is still desired and running, and after that
// until the allocation's node has been notified. previous is Details().PreviousAllocation, or nil
// if that no longer exists.
func (a *Allocation) IsPrestaged(previous *Allocation) bool {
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

// Shared returns the capacity that the allocation shares with the one that it replaces and waits
// for on the same node: only the larger of the two counts. It is zero if the allocation waits for
// nothing. previous can be any allocation, or nil.
func (a *Allocation) Shared(previous *Allocation) Capacity {
	if previous == nil || a.ClientStatus != ClientPending || a.Role.Beside() || a.NodeID != previous.NodeID || a.Details().PreviousAllocation != previous.ID || !previous.Occupies() {
		return Capacity{}
	}
	return a.Group().Resources().Common(previous.Group().Resources())
}

// RunDeadline returns the time at which an allocation that started at the given time must stop, or 0 if
// there is no limit. Both times are in unix nanoseconds.
func (a *Allocation) RunDeadline(start int64) int64 {
	g := a.Group()
	if g == nil || g.MaxRunDuration <= 0 || !a.Job.IsBatch() {
		return 0
	}
	return start + min(int64(g.MaxRunDuration), math.MaxInt64-start)
}

// Ready reports whether the node has everything that the tasks need to start.
func (a *Allocation) Ready() bool {
	return len(a.TaskStates) > 0 && !slices.ContainsFunc(a.TaskStates, func(t TaskState) bool { return !t.Ready() })
}

// Details returns a copy of Rare, or its zero value if Rare is nil.
func (a *Allocation) Details() AllocationExtra {
	if a.Rare == nil {
		return AllocationExtra{}
	}
	return *a.Rare
}

// WithDetails returns a copy of the allocation with edit applied to its Rare fields.
func (a *Allocation) WithDetails(edit func(*AllocationExtra)) *Allocation {
	next, extra := *a, a.Details()
	edit(&extra)
	next.Rare = &extra
	return &next
}

// Task returns the state of the named task, or nil if the node has not reported it. Do not modify
// the result.
func (a *Allocation) Task(name string) *TaskState {
	for i := range a.TaskStates {
		if a.TaskStates[i].Name == name {
			return &a.TaskStates[i]
		}
	}
	return nil
}

// TaskPhase is a task's lifecycle state.
type TaskPhase uint8

// Task phases. A restarted task is running, or pending during the restart delay; it is never dead.
const (
	TaskPending TaskPhase = iota
	TaskRunning
	TaskDead
)

// TaskState is the state of one task of an allocation, as reported by its node.
type TaskState struct {
	Name        string
	Events      []TaskEvent // the newest MaxTaskEvents, oldest first
	StartedAt   int64       // unix nanoseconds of the first start; 0 before
	FinishedAt  int64       `json:",omitzero"` // unix nanoseconds of the final exit; 0 before
	LastRestart int64       `json:",omitzero"`
	Restarts    uint32      `json:",omitzero"`
	State       TaskPhase
	Failed      bool `json:",omitzero"`
	Starting    bool `json:",omitzero"` // it is running, and has not passed its startup probe yet
	NotReady    bool `json:",omitzero"` // it is running, and does not pass its readiness probe
}

// Ready reports whether the task has everything that it needs to start. It may have started since.
func (t TaskState) Ready() bool {
	return slices.ContainsFunc(t.Events, func(e TaskEvent) bool { return e.Type == EventReady })
}

// MaxTaskEvents limits TaskState.Events.
const MaxTaskEvents = 10

// AddEvent returns the events with e appended, dropping the oldest beyond MaxTaskEvents. It does
// not modify the receiver's slice.
func (t TaskState) AddEvent(e TaskEvent) []TaskEvent {
	old := t.Events
	if len(old) >= MaxTaskEvents {
		old = old[len(old)-MaxTaskEvents+1:]
	}
	return append(append(make([]TaskEvent, 0, len(old)+1), old...), e)
}

// Resources returns the total resources that the group's tasks request. Prestart, main and poststop
// tasks that cannot run at the same time share their capacity.
func (g *TaskGroup) Resources() Capacity {
	var before, main, after Capacity
	ordered := false
	for i := range g.Tasks {
		t := &g.Tasks[i]
		c := Capacity{CPU: t.Resources.CPU, MemoryMB: t.Resources.MemoryMB}
		hook := t.Hook()
		if hook == HookPrestart {
			before, ordered = before.Plus(c), ordered || t.StartOrder() != 0
		}
		if hook == HookPoststop {
			after = after.Plus(c)
		} else if hook != HookPrestart || t.IsLongRunning() {
			main = main.Plus(c)
		}
	}
	if ordered {
		before = g.orderedPrestartPeak()
	}
	return Capacity{CPU: max(before.CPU, main.CPU, after.CPU), MemoryMB: max(before.MemoryMB, main.MemoryMB, after.MemoryMB), DiskMB: g.EphemeralDisk.SizeMB}
}

// orderedPrestartPeak returns the most that the prestart tasks use at a time. The tasks of one order
// run together with the sidecars of lower orders.
func (g *TaskGroup) orderedPrestartPeak() (peak Capacity) {
	for i := range g.Tasks {
		var sum Capacity
		order := g.Tasks[i].StartOrder()
		for k := range g.Tasks {
			if t := &g.Tasks[k]; t.Hook() == HookPrestart && (t.StartOrder() == order || t.StartOrder() < order && t.IsLongRunning()) {
				sum = sum.Plus(Capacity{CPU: t.Resources.CPU, MemoryMB: t.Resources.MemoryMB})
			}
		}
		peak = Capacity{CPU: max(peak.CPU, sum.CPU), MemoryMB: max(peak.MemoryMB, sum.MemoryMB)}
	}
	return peak
}
