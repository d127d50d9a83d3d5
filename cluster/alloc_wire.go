// This file converts allocations and evaluations to and from the JSON of Nomad's API.

package cluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

var (
	desiredNames = []string{"run", "stop", "evict"}
	clientNames  = []string{"pending", "running", "complete", "failed", "lost", "unknown"}
	phaseNames   = []string{"pending", "running", "dead"}
)

// String returns the status as the API spells it.
func (s DesiredStatus) String() string { return enumName(desiredNames, uint8(s)) }

// String returns the status as the API spells it.
func (s ClientStatus) String() string { return enumName(clientNames, uint8(s)) }

// String returns the phase as the API spells it.
func (p TaskPhase) String() string { return enumName(phaseNames, uint8(p)) }

// MarshalText encodes the result of String.
func (s DesiredStatus) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// MarshalText encodes the result of String.
func (s ClientStatus) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// MarshalText encodes the result of String.
func (p TaskPhase) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText decodes the output of MarshalText.
func (s *DesiredStatus) UnmarshalText(text []byte) error {
	return parseEnum((*uint8)(s), "desired status", desiredNames, text)
}

// UnmarshalText decodes the output of MarshalText.
func (s *ClientStatus) UnmarshalText(text []byte) error {
	return parseEnum((*uint8)(s), "client status", clientNames, text)
}

// UnmarshalText decodes the output of MarshalText.
func (p *TaskPhase) UnmarshalText(text []byte) error {
	return parseEnum((*uint8)(p), "task state", phaseNames, text)
}

func enumName(names []string, value uint8) string {
	if int(value) < len(names) {
		return names[value]
	}
	return fmt.Sprintf("unknown(%d)", value)
}

func parseEnum(into *uint8, what string, names []string, text []byte) error {
	for i, name := range names {
		if name == string(text) {
			*into = uint8(i)
			return nil
		}
	}
	return Errorf(CodeInvalid, "read %s %.40q: expected one of %v", what, text, names)
}

// AllocationStub is an allocation as the API lists it: Nomad's AllocListStub.
type AllocationStub struct {
	ID                 ID
	EvalID             ID                       `json:",omitzero"`
	Name               string                   `json:",omitzero"`
	Namespace          string                   `json:",omitzero"`
	NodeID             ID                       `json:",omitzero"`
	NodeName           string                   `json:",omitzero"`
	JobID              string                   `json:",omitzero"`
	JobType            string                   `json:",omitzero"`
	JobVersion         uint64                   // always encoded, because 0 is a valid version
	TaskGroup          string                   `json:",omitzero"`
	AllocatedResources *AllocatedResources      `json:",omitempty"`
	DesiredStatus      DesiredStatus            // always encoded
	DesiredDescription string                   `json:",omitzero"`
	ClientStatus       ClientStatus             // always encoded
	ClientDescription  string                   `json:",omitzero"`
	TaskStates         map[string]TaskStateView `json:",omitempty"`
	DeploymentID       ID                       `json:",omitzero"`
	DeploymentStatus   *AllocationHealth        `json:",omitempty"`
	FollowupEvalID     ID                       `json:",omitzero"`
	PreviousAllocation ID                       `json:",omitzero"`
	NextAllocation     ID                       `json:",omitzero"`
	RescheduleTracker  *RescheduleTracker       `json:",omitempty"`
	CreateIndex        uint64                   `json:",omitzero"`
	ModifyIndex        uint64                   `json:",omitzero"`
	CreateTime         int64                    `json:",omitzero"`
	ModifyTime         int64                    `json:",omitzero"`
}

// allocationWire is Nomad's Allocation object: the stub plus the fields that lists omit.
type allocationWire struct {
	AllocationStub
	Job              *Job          `json:",omitempty"`
	AllocModifyIndex uint64        `json:",omitzero"`
	Passing          uint64        `json:",omitzero"`
	Deregistered     uint64        `json:",omitzero"`
	Index            int32         `json:",omitzero"`
	Role             Role          `json:",omitzero"`
	NetworkStatus    *AllocNetwork `json:",omitempty"`

	PreemptedByAllocation ID   `json:",omitzero"`
	PreemptedAllocations  []ID `json:",omitempty"`
	AwaitedAllocations    []ID `json:",omitempty"` // Preemption.Awaited

	DesiredTransition DesiredTransition `json:",omitzero"`
}

// AllocRestartRequest selects the tasks to restart: one task, all running tasks, or with AllTasks
// also those that have completed.
type AllocRestartRequest struct {
	TaskName string
	AllTasks bool
}

// AllocSignalRequest sends a signal to a task, or to all tasks of an allocation if Task is empty.
type AllocSignalRequest struct {
	Task   string
	Signal string // such as SIGHUP
}

// IndexResponse is the response to a write that has no other result.
type IndexResponse struct{ Index uint64 }

// AllocationHealth is the API form of an allocation's deployment status.
type AllocationHealth struct {
	Healthy   *bool     `json:",omitempty"` // nil while unknown
	Timestamp time.Time `json:",omitzero"`
	// Canary is set while the allocation awaits promotion.
	Canary bool
}

// RescheduleTracker is the API form of an allocation's reschedule history.
type RescheduleTracker struct{ Events []RescheduleEvent }

// TaskStateView is the API form of a task's state.
type TaskStateView struct {
	State       TaskPhase
	Failed      bool
	Restarts    uint32
	LastRestart time.Time
	StartedAt   time.Time
	FinishedAt  time.Time
	Events      []TaskEventView
	Starting    bool `json:",omitzero"` // see TaskState
	NotReady    bool `json:",omitzero"`
}

// TaskEventView is the API form of a task event. Type and DisplayMessage are for display, Details
// for programs.
type TaskEventView struct {
	Type           string
	Time           int64
	Message        string            `json:",omitzero"`
	DisplayMessage string            `json:",omitzero"`
	Details        map[string]string `json:",omitzero"`
	Facts          *EventDetails     `json:",omitempty"`
}

// AllocatedResources is the API form of the resources that an allocation holds on its node.
type AllocatedResources struct {
	Tasks  map[string]AllocatedTask
	Shared AllocatedShared
}

// AllocatedTask is one task's part of AllocatedResources. Cpu and Memory keep their released types,
// so newer fields are separate here but nested in them in JSON (see allocatedTaskWire).
type AllocatedTask struct {
	Cpu         struct{ CpuShares int }
	Memory      struct{ MemoryMB int }
	MemoryMaxMB int
	// ReservedCores are the numbers of the cores that the task is pinned to.
	ReservedCores []int
	Devices       []AllocatedDevice
	Networks      []Network // from the task's own resources, with the assigned ports
}

type allocatedTaskWire struct {
	Cpu struct {
		CpuShares     int
		ReservedCores []int `json:",omitempty"`
	}
	Memory struct {
		MemoryMB    int
		MemoryMaxMB int `json:",omitzero"`
	}
	Devices  []AllocatedDevice `json:",omitempty"`
	Networks []Network         `json:",omitempty"`
}

// MarshalJSON encodes the task in the API's format.
func (t AllocatedTask) MarshalJSON() ([]byte, error) {
	w := allocatedTaskWire{Devices: t.Devices, Networks: t.Networks}
	w.Cpu.CpuShares, w.Cpu.ReservedCores = t.Cpu.CpuShares, t.ReservedCores
	w.Memory.MemoryMB, w.Memory.MemoryMaxMB = t.Memory.MemoryMB, t.MemoryMaxMB
	return json.Marshal(w)
}

// UnmarshalJSON decodes the output of MarshalJSON.
func (t *AllocatedTask) UnmarshalJSON(text []byte) error {
	var w allocatedTaskWire
	if err := json.Unmarshal(text, &w); err != nil {
		return err
	}
	*t = AllocatedTask{MemoryMaxMB: w.Memory.MemoryMaxMB, ReservedCores: w.Cpu.ReservedCores, Devices: w.Devices, Networks: w.Networks}
	t.Cpu.CpuShares, t.Memory.MemoryMB = w.Cpu.CpuShares, w.Memory.MemoryMB
	return nil
}

// AllocatedShared is the part of AllocatedResources that the tasks share.
type AllocatedShared struct {
	DiskMB   int
	Networks []Network `json:",omitempty"` // the group's networks, with the assigned ports
	Ports    []AllocatedPort
}

// AllocationView is the API form of a whole allocation: the output of MarshalJSON plus values
// derived from its job and node. Nomad clients read these fields without nil checks, so all are
// always set.
type AllocationView struct {
	allocationWire
	Resources       *Resources            // total of all tasks
	SharedResources *Resources            // shared by the tasks
	TaskResources   map[string]*Resources // by task
	Metrics         *AllocMetric          // see placementMetric
	NetworkStatus   *AllocNetwork
}

// Stub returns the allocation as lists show it. Apart from Ports, the result shares no mutable
// memory with the allocation.
func (a *Allocation) Stub() AllocationStub {
	s := a.StubWithoutResources()
	s.AllocatedResources = a.resources()
	return s
}

// StubWithoutResources is like Stub but omits AllocatedResources, the largest part.
func (a *Allocation) StubWithoutResources() AllocationStub {
	extra := a.Details()
	s := AllocationStub{
		ID: a.ID, EvalID: a.EvalID, Name: a.Name(), Namespace: a.Namespace(), NodeID: a.NodeID, NodeName: a.NodeName,
		JobID: a.JobID(), JobType: a.Job.Type, JobVersion: a.Job.Version, TaskGroup: a.TaskGroup,
		DesiredStatus: a.DesiredStatus, DesiredDescription: extra.DesiredDescription,
		ClientStatus: a.ClientStatus, ClientDescription: extra.ClientDescription,
		DeploymentID: a.DeploymentID, FollowupEvalID: extra.FollowupEvalID,
		PreviousAllocation: extra.PreviousAllocation, NextAllocation: extra.NextAllocation,
		CreateIndex: a.CreateIndex, ModifyIndex: a.ModifyIndex, CreateTime: a.CreateTime, ModifyTime: a.ModifyTime,
	}
	if len(a.TaskStates) > 0 {
		s.TaskStates = make(map[string]TaskStateView, len(a.TaskStates))
		for _, t := range a.TaskStates {
			s.TaskStates[t.Name] = t.View()
		}
	}
	if a.Health != HealthUnknown || a.Canary() {
		s.DeploymentStatus = &AllocationHealth{Canary: a.Canary()}
	}
	if a.Health != HealthUnknown {
		healthy := a.Health == HealthHealthy
		s.DeploymentStatus.Healthy, s.DeploymentStatus.Timestamp = &healthy, timeFromNanos(a.HealthTime)
	}
	if len(extra.Reschedules) > 0 {
		s.RescheduleTracker = &RescheduleTracker{Events: extra.Reschedules}
	}
	return s
}

func (a *Allocation) resources() *AllocatedResources {
	group := a.Group()
	if group == nil {
		return nil
	}
	r := &AllocatedResources{Tasks: make(map[string]AllocatedTask, len(group.Tasks))}
	for i := range group.Tasks {
		var t AllocatedTask
		got, grant := a.Granted(&group.Tasks[i]), a.Grant(group.Tasks[i].Name)
		t.ReservedCores, t.Devices, t.Networks = grant.Cores, grant.Devices, a.networks(group.Tasks[i].Resources.Networks, group.Tasks[i].Name)
		t.Cpu.CpuShares, t.Memory.MemoryMB, t.MemoryMaxMB = got.CPU, got.MemoryMB, got.MemoryMaxMB
		r.Tasks[group.Tasks[i].Name] = t
	}
	r.Shared = AllocatedShared{DiskMB: group.EphemeralDisk.SizeMB, Networks: a.networks(group.Networks, ""), Ports: a.Ports}
	return r
}

// networks returns the requested networks of the task, or of the group if task is "", with the
// assigned ports filled in.
func (a *Allocation) networks(requested []Network, task string) []Network {
	networks := slices.Clone(requested)
	ports, _ := a.portsFor(task)
	for i := range networks {
		n := &networks[i]
		n.Mode = cmp.Or(n.Mode, "host")
		n.ReservedPorts, n.DynamicPorts = withAssignedPorts(ports, n.ReservedPorts), withAssignedPorts(ports, n.DynamicPorts)
		if len(a.Ports) > 0 {
			n.IP = a.Ports[0].HostIP
		}
	}
	return networks
}

// withAssignedPorts returns a copy of the requested ports with their assigned values.
func withAssignedPorts(got []AllocatedPort, requested []Port) []Port {
	ports := slices.Clone(requested)
	for i := range ports {
		if at := slices.IndexFunc(got, func(p AllocatedPort) bool { return p.Label == ports[i].Label }); at >= 0 {
			ports[i].Value, ports[i].To = int(got[at].Value), int(got[at].To)
		}
	}
	return ports
}

// View returns the API form of the whole allocation, with its ports at the node's current
// addresses. n is nil if the node is unknown or was removed.
func (a *Allocation) View(n *Node) AllocationView {
	shown := *a
	shown.Ports = a.PortsOn(n)
	v := AllocationView{allocationWire: shown.wire(), Resources: new(Resources), SharedResources: new(Resources),
		TaskResources: map[string]*Resources{}, Metrics: a.placementMetric(n), NetworkStatus: new(AllocNetwork)}
	group := a.Group()
	if group == nil {
		return v
	}
	for i := range group.Tasks {
		own := group.Tasks[i].Resources
		v.TaskResources[group.Tasks[i].Name] = &own
		v.Resources.Cores += own.Cores
		v.Resources.MemoryMaxMB += max(own.MemoryMB, own.MemoryMaxMB)
	}
	total := group.Resources()
	v.Resources.CPU, v.Resources.MemoryMB, v.Resources.DiskMB = total.CPU, total.MemoryMB, total.DiskMB
	v.SharedResources.DiskMB = total.DiskMB
	v.Resources.Networks, v.SharedResources.Networks = v.AllocatedResources.Shared.Networks, v.AllocatedResources.Shared.Networks
	if len(group.Networks) > 0 {
		v.NetworkStatus.DNS = group.Networks[0].DNS
	}
	switch {
	case a.NetworkStatus != nil:
		own := *a.NetworkStatus
		own.DNS = cmp.Or(own.DNS, v.NetworkStatus.DNS)
		v.NetworkStatus = &own
	case !group.OwnNetwork():
		v.NetworkStatus.setHostAddress(n)
	}
	return v
}

// setHostAddress fills in the node's address, for an allocation that uses the host's network.
func (s *AllocNetwork) setHostAddress(n *Node) {
	if n == nil {
		return
	}
	s.Address = n.Address()
	for _, network := range n.NodeResources.NodeNetworks {
		for _, at := range network.Addresses {
			if at.Address == s.Address {
				s.InterfaceName = network.Device
			}
		}
	}
	if strings.Contains(s.Address, ":") {
		s.AddressIPv6 = s.Address
	}
}

// placementMetric reports only that the allocation's node was evaluated and feasible. The reasons
// against other nodes are not stored, because they would be the largest part of each allocation.
func (a *Allocation) placementMetric(n *Node) *AllocMetric {
	m := &AllocMetric{NodesEvaluated: 1, NodePool: a.Job.NodePool}
	if n != nil {
		m.NodesInPool, m.NodesAvailable = 1, map[string]int{n.Datacenter: 1}
	}
	return m
}

// View returns the API form of the state.
func (t TaskState) View() TaskStateView {
	v := TaskStateView{State: t.State, Failed: t.Failed, Restarts: t.Restarts, Starting: t.Starting, NotReady: t.NotReady,
		LastRestart: timeFromNanos(t.LastRestart), StartedAt: timeFromNanos(t.StartedAt), FinishedAt: timeFromNanos(t.FinishedAt),
		Events: make([]TaskEventView, len(t.Events))}
	for i, e := range t.Events {
		v.Events[i] = TaskEventView{Type: e.Type.String(), Time: e.Time, DisplayMessage: e.DisplayMessage(),
			Details: e.Details.stringMap(e.Type), Facts: e.Details}
	}
	return v
}

// messageKeys are the keys under which Nomad's Details have the message of an event.
var messageKeys = map[EventType]string{
	EventDriver: "driver_message", EventDriverFailure: "driver_error", EventSetupFailure: "setup_error",
	EventFailedValidation: "validation_error", EventTerminated: "exit_message", EventKilling: "kill_reason",
	EventRestarting: "restart_reason", EventNotRestarting: "restart_reason", EventRestartSignaled: "restart_reason",
	EventSignaling: "task_signal_reason", EventSiblingFailed: "failed_sibling",
}

// stringMap returns Nomad's Details map, in which every value is a string.
func (d *EventDetails) stringMap(t EventType) map[string]string {
	m := map[string]string{}
	if d == nil {
		return m
	}
	if t == EventTerminated {
		m["exit_code"], m["signal"] = fmt.Sprint(d.ExitCode), fmt.Sprint(d.Signal)
		m["oom_killed"] = fmt.Sprint(d.OOMKilled)
	}
	if d.Message != "" {
		m["message"] = d.Message
		if key := messageKeys[t]; key != "" {
			m[key] = d.Message
		}
	}
	if d.StartDelay != 0 {
		m["start_delay"] = fmt.Sprint(d.StartDelay.Nanoseconds())
	}
	if d.Timeout != 0 {
		m["kill_timeout"] = d.Timeout.String()
	}
	if d.FailsTask {
		m["fails_task"] = "true"
	}
	return m
}

func (v TaskStateView) state(name string) TaskState {
	t := TaskState{Name: name, State: v.State, Failed: v.Failed, Restarts: v.Restarts, Starting: v.Starting, NotReady: v.NotReady,
		LastRestart: nanosFromTime(v.LastRestart), StartedAt: nanosFromTime(v.StartedAt), FinishedAt: nanosFromTime(v.FinishedAt)}
	for _, e := range v.Events {
		t.Events = append(t.Events, TaskEvent{Type: ParseEventType(e.Type), Time: e.Time, Details: e.Facts})
	}
	return t
}

// MarshalJSON encodes Nomad's Allocation object without its derived fields; see AllocationView.
func (a *Allocation) MarshalJSON() ([]byte, error) { return json.Marshal(a.wire()) }

func (a *Allocation) wire() allocationWire {
	w := allocationWire{AllocationStub: a.Stub(), Job: a.Job, AllocModifyIndex: a.AllocModifyIndex, Passing: a.Passing, Index: a.Index, Role: a.Role, NetworkStatus: a.NetworkStatus,
		Deregistered: a.Details().Deregistered, PreemptedByAllocation: a.Details().PreemptedBy,
		DesiredTransition: a.Details().DesiredTransition}
	if p := a.Details().Preemption; p != nil {
		w.PreemptedAllocations, w.AwaitedAllocations = p.Victims, p.Awaited
	}
	return w
}

// UnmarshalJSON decodes the output of MarshalJSON. The job is required.
func (a *Allocation) UnmarshalJSON(text []byte) error {
	var w allocationWire
	if err := json.Unmarshal(text, &w); err != nil {
		return err
	}
	if w.Job == nil {
		return Errorf(CodeInvalid, "read allocation %s: missing job", w.ID)
	}
	*a = Allocation{ID: w.ID, EvalID: w.EvalID, NodeID: w.NodeID, DeploymentID: w.DeploymentID, Job: w.Job,
		NodeName: w.NodeName, TaskGroup: w.TaskGroup, CreateIndex: w.CreateIndex, ModifyIndex: w.ModifyIndex,
		AllocModifyIndex: w.AllocModifyIndex, CreateTime: w.CreateTime, ModifyTime: w.ModifyTime,
		Passing: w.Passing, Index: w.Index, Role: w.Role, DesiredStatus: w.DesiredStatus, ClientStatus: w.ClientStatus, NetworkStatus: w.NetworkStatus}
	if w.AllocatedResources != nil {
		a.Ports = w.AllocatedResources.Shared.Ports
	}
	if group := a.Group(); group != nil {
		for i := range group.Tasks {
			if v, ok := w.TaskStates[group.Tasks[i].Name]; ok {
				a.TaskStates = append(a.TaskStates, v.state(group.Tasks[i].Name))
			}
		}
	}
	if s := w.DeploymentStatus; s != nil && s.Healthy != nil {
		a.Health, a.HealthTime = HealthUnhealthy, nanosFromTime(s.Timestamp)
		if *s.Healthy {
			a.Health = HealthHealthy
		}
	}
	a.Rare = w.extra()
	return nil
}

func (w *allocationWire) extra() *AllocationExtra {
	r := AllocationExtra{DesiredDescription: w.DesiredDescription, ClientDescription: w.ClientDescription,
		PreviousAllocation: w.PreviousAllocation, NextAllocation: w.NextAllocation, DesiredTransition: w.DesiredTransition,
		FollowupEvalID: w.FollowupEvalID, Grants: w.grants(), Deregistered: w.Deregistered, PreemptedBy: w.PreemptedByAllocation}
	if len(w.PreemptedAllocations)+len(w.AwaitedAllocations) > 0 {
		r.Preemption = &Preemption{Victims: w.PreemptedAllocations, Awaited: w.AwaitedAllocations}
	}
	if w.RescheduleTracker != nil {
		r.Reschedules = w.RescheduleTracker.Events
	}
	if r.DesiredDescription+r.ClientDescription == "" && r.PreviousAllocation.IsZero() && r.NextAllocation.IsZero() &&
		r.DesiredTransition == (DesiredTransition{}) &&
		r.FollowupEvalID.IsZero() && len(r.Reschedules) == 0 && len(r.Grants) == 0 && r.Deregistered == 0 && r.PreemptedBy.IsZero() && r.Preemption == nil {
		return nil
	}
	return &r
}

// grants returns the resources that tasks were assigned beyond what the job specifies.
func (w *allocationWire) grants() []Grant {
	group := w.Job.Group(w.TaskGroup)
	if w.AllocatedResources == nil || group == nil {
		return nil
	}
	var grants []Grant
	for i := range group.Tasks {
		got := w.AllocatedResources.Tasks[group.Tasks[i].Name]
		if got.MemoryMaxMB == 0 && len(got.ReservedCores)+len(got.Devices) == 0 {
			continue
		}
		grant := Grant{Task: group.Tasks[i].Name, MemoryMaxMB: got.MemoryMaxMB, Cores: got.ReservedCores, Devices: got.Devices}
		if len(grant.Cores) > 0 {
			grant.CPU = got.Cpu.CpuShares
		}
		grants = append(grants, grant)
	}
	return grants
}

// timeFromNanos converts unix nanoseconds to a time, and 0 to the zero time. nanosFromTime is its
// inverse.
func timeFromNanos(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}

func nanosFromTime(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

// evaluationWire is an Evaluation with WaitUntil in the API's format.
type evaluationWire struct {
	evaluationFields
	WaitUntil time.Time `json:",omitzero"`
}

type evaluationFields Evaluation

// MarshalJSON encodes Nomad's Evaluation object.
func (e Evaluation) MarshalJSON() ([]byte, error) {
	return json.Marshal(evaluationWire{evaluationFields(e), timeFromNanos(e.WaitUntil)})
}

// UnmarshalJSON decodes the output of MarshalJSON.
func (e *Evaluation) UnmarshalJSON(text []byte) error {
	var w evaluationWire
	if err := json.Unmarshal(text, &w); err != nil {
		return err
	}
	*e = Evaluation(w.evaluationFields)
	e.WaitUntil = nanosFromTime(w.WaitUntil)
	return nil
}
