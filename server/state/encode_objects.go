// This file encodes the objects inside commands and snapshots.

package state

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Jobs, nodes and namespaces are encoded as the JSON of their fields. The types below strip their
// top-level JSON methods, so that the API format can change without affecting the log. Objects that
// occur by the thousand have a binary encoding.

type plainJob cluster.Job
type plainNode cluster.Node
type plainNamespace cluster.Namespace

func encodeJob(e *encoder, j *cluster.Job) { e.json((*plainJob)(j)) }

func decodeJob(d *decoder) *cluster.Job {
	j := new(cluster.Job)
	d.json((*plainJob)(j))
	return j
}

func encodeNode(e *encoder, n *cluster.Node) { e.json((*plainNode)(n)) }

func decodeNode(d *decoder) *cluster.Node {
	n := new(cluster.Node)
	d.json((*plainNode)(n))
	return n
}

func encodeNamespace(e *encoder, n *cluster.Namespace) { e.json((*plainNamespace)(n)) }

func decodeNamespace(d *decoder) *cluster.Namespace {
	n := new(cluster.Namespace)
	d.json((*plainNamespace)(n))
	return n
}

func encodeEval(e *encoder, v *cluster.Evaluation) {
	e.rawID(v.ID)
	e.string(v.Namespace)
	e.int(int64(v.Priority))
	e.string(v.Type)
	e.string(v.TriggeredBy)
	e.string(v.JobID)
	e.uint(v.JobModifyIndex)
	e.id(v.NodeID)
	e.uint(v.NodeModifyIndex)
	e.id(v.DeploymentID)
	e.string(v.Status)
	e.string(v.StatusDescription)
	e.time(v.WaitUntil)
	e.id(v.NextEval)
	e.id(v.PreviousEval)
	e.id(v.BlockedEval)
	e.bool(len(v.FailedTGAllocs) > 0)
	if len(v.FailedTGAllocs) > 0 {
		e.json(v.FailedTGAllocs)
	}
	encodeMap(e, v.QueuedAllocations, func(n int) { e.int(int64(n)) })
	e.uint(v.SnapshotIndex)
	e.uint(v.CreateIndex)
	e.uint(v.ModifyIndex)
	e.time(v.CreateTime)
	e.time(v.ModifyTime)
}

func decodeEval(d *decoder, v *cluster.Evaluation) {
	v.ID = d.rawID()
	v.Namespace = d.string()
	v.Priority = int(d.int32())
	v.Type = d.string()
	v.TriggeredBy = d.string()
	v.JobID = d.string()
	v.JobModifyIndex = d.uint()
	v.NodeID = d.id()
	v.NodeModifyIndex = d.uint()
	v.DeploymentID = d.id()
	v.Status = d.string()
	v.StatusDescription = d.string()
	v.WaitUntil = d.time()
	v.NextEval = d.id()
	v.PreviousEval = d.id()
	v.BlockedEval = d.id()
	if d.bool() {
		d.json(&v.FailedTGAllocs)
	}
	v.QueuedAllocations = decodeMap(d, func() int { return int(d.int32()) })
	v.SnapshotIndex = d.uint()
	v.CreateIndex = d.uint()
	v.ModifyIndex = d.uint()
	v.CreateTime = d.time()
	v.ModifyTime = d.time()
}

func encodeEvals(e *encoder, evals []cluster.Evaluation) {
	encodeSlice(e, evals, func(v *cluster.Evaluation) { encodeEval(e, v) })
}

func decodeEvals(d *decoder) []cluster.Evaluation {
	return decodeSlice(d, func(v *cluster.Evaluation) { decodeEval(d, v) })
}

func encodeDeployment(e *encoder, v *cluster.Deployment) {
	e.rawID(v.ID)
	e.string(v.Namespace)
	e.string(v.JobID)
	e.uint(v.JobVersion)
	e.uint(v.JobModifyIndex)
	e.uint(v.JobSpecModifyIndex)
	e.uint(v.JobCreateIndex)
	encodeMap(e, v.TaskGroups, func(g cluster.DeploymentGroup) {
		e.int(int64(g.ProgressDeadline))
		e.bool(!g.RequireProgressBy.IsZero())
		if !g.RequireProgressBy.IsZero() {
			e.int(g.RequireProgressBy.UnixNano())
		}
		e.int(int64(g.DesiredTotal))
		e.int(int64(g.PlacedAllocs))
		e.int(int64(g.HealthyAllocs))
		e.int(int64(g.UnhealthyAllocs))
		e.bool(g.AutoRevert)
		e.bool(g.AutoPromote)
		e.bool(g.Promoted)
		encodeSlice(e, g.PlacedCanaries, func(id *cluster.ID) { e.rawID(*id) })
		e.int(int64(g.DesiredCanaries))
	})
	e.string(v.Status)
	e.string(v.StatusDescription)
	e.uint(v.CreateIndex)
	e.uint(v.ModifyIndex)
	e.time(v.CreateTime)
	e.time(v.ModifyTime)
}

func decodeDeployment(d *decoder, v *cluster.Deployment) {
	v.ID = d.rawID()
	v.Namespace = d.string()
	v.JobID = d.string()
	v.JobVersion = d.uint()
	v.JobModifyIndex = d.uint()
	v.JobSpecModifyIndex = d.uint()
	v.JobCreateIndex = d.uint()
	v.TaskGroups = decodeMap(d, func() (g cluster.DeploymentGroup) {
		g.ProgressDeadline = time.Duration(d.int())
		if d.bool() {
			g.RequireProgressBy = time.Unix(0, d.int()).UTC()
		}
		g.DesiredTotal = int(d.int32())
		g.PlacedAllocs = int(d.int32())
		g.HealthyAllocs = int(d.int32())
		g.UnhealthyAllocs = int(d.int32())
		g.AutoRevert = d.bool()
		g.AutoPromote = d.bool()
		g.Promoted = d.bool()
		g.PlacedCanaries = decodeSlice(d, func(id *cluster.ID) { *id = d.rawID() })
		g.DesiredCanaries = int(d.int32())
		return g
	})
	v.Status = d.string()
	v.StatusDescription = d.string()
	v.CreateIndex = d.uint()
	v.ModifyIndex = d.uint()
	v.CreateTime = d.time()
	v.ModifyTime = d.time()
}

// Port flags, stored above the port number. Older releases cannot read them; see needsPortFlags.
const (
	portIgnoresCollision = 1 << (16 + iota)
	portNamed
)

// needsPortFlags reports whether any port needs a flag that older servers cannot read.
func needsPortFlags(ports []cluster.AllocatedPort) bool {
	return slices.ContainsFunc(ports, func(p cluster.AllocatedPort) bool { return p.IgnoreCollision || p.Named })
}

func encodePorts(e *encoder, ports []cluster.AllocatedPort) {
	encodeSlice(e, ports, func(p *cluster.AllocatedPort) {
		e.string(p.Label)
		e.string(p.HostIP)
		value := int64(p.Value)
		if p.IgnoreCollision {
			value |= portIgnoresCollision
		}
		if p.Named {
			value |= portNamed
		}
		e.int(value)
		e.int(int64(p.To))
	})
}

func decodePorts(d *decoder) []cluster.AllocatedPort {
	n := d.count()
	if n == 0 {
		return nil
	}
	ports := make([]cluster.AllocatedPort, 0, min(n, 64))
	for range n {
		if d.err != nil {
			return nil
		}
		p := cluster.AllocatedPort{Label: d.string(), HostIP: d.string(), Value: d.int32(), To: d.int32()}
		if p.Value > 0 {
			p.IgnoreCollision, p.Named = p.Value&portIgnoresCollision != 0, p.Value&portNamed != 0
			p.Value &^= portIgnoresCollision | portNamed
		}
		if p.Value < 0 || p.Value > cluster.MaxPort {
			d.fail("port %d is out of range", p.Value)
		}
		ports = append(ports, p)
	}
	return ports
}

func encodeGrants(e *encoder, grants []cluster.Grant) {
	e.bool(len(grants) > 0)
	if len(grants) > 0 {
		e.json(grants)
	}
}

func decodeGrants(d *decoder) (grants []cluster.Grant) {
	if d.bool() {
		d.json(&grants)
	}
	return grants
}

func encodeNetwork(e *encoder, n *cluster.AllocNetwork) {
	e.string(n.InterfaceName)
	e.bytes(n.Address)
	e.bytes(n.AddressIPv6)
	e.bool(n.DNS != nil)
	if n.DNS != nil {
		e.json(n.DNS)
	}
}

func decodeNetwork(d *decoder, n *cluster.AllocNetwork) {
	n.InterfaceName, n.Address, n.AddressIPv6 = d.string(), string(d.bytes()), string(d.bytes())
	if d.bool() {
		n.DNS = new(cluster.DNSConfig)
		d.json(n.DNS)
	}
}

func encodeReschedules(e *encoder, events []cluster.RescheduleEvent) {
	encodeSlice(e, events, func(r *cluster.RescheduleEvent) {
		e.time(r.RescheduleTime)
		e.id(r.PrevAllocID)
		e.id(r.PrevNodeID)
		e.int(r.Delay)
	})
}

func decodeReschedules(d *decoder) []cluster.RescheduleEvent {
	return decodeSlice(d, func(r *cluster.RescheduleEvent) {
		*r = cluster.RescheduleEvent{RescheduleTime: d.time(), PrevAllocID: d.id(), PrevNodeID: d.id(), Delay: d.int()}
	})
}

// Flags of an encoded task state.
const (
	taskFailed = 1 << iota
	taskStarted
	taskFinished
	taskRestarted
)

func taskFlags(t *cluster.TaskState) (flags byte) {
	if t.Failed {
		flags |= taskFailed
	}
	if t.StartedAt != 0 {
		flags |= taskStarted
	}
	if t.FinishedAt != 0 {
		flags |= taskFinished
	}
	if t.Restarts != 0 || t.LastRestart != 0 {
		flags |= taskRestarted
	}
	return flags
}

func encodeTasks(e *encoder, tasks []cluster.TaskState) {
	encodeSlice(e, tasks, func(t *cluster.TaskState) {
		e.string(t.Name)
		e.byte(byte(t.State))
		flags := taskFlags(t)
		e.byte(flags)
		if flags&taskStarted != 0 {
			e.int(t.StartedAt - e.base)
		}
		if flags&taskFinished != 0 {
			e.int(t.FinishedAt - e.base)
		}
		if flags&taskRestarted != 0 {
			e.time(t.LastRestart)
			e.uint(uint64(t.Restarts))
		}
		encodeSlice(e, t.Events, func(v *cluster.TaskEvent) { encodeEvent(e, v) })
	})
}

func decodeTasks(d *decoder) []cluster.TaskState {
	n := d.count()
	if n == 0 {
		return nil
	}
	tasks := make([]cluster.TaskState, 0, min(n, 16))
	for range n {
		if d.err != nil {
			return nil
		}
		t := cluster.TaskState{Name: d.string(), State: cluster.TaskPhase(d.byte())}
		flags := d.byte()
		t.Failed = flags&taskFailed != 0
		if flags&taskStarted != 0 {
			t.StartedAt = d.int() + d.base
		}
		if flags&taskFinished != 0 {
			t.FinishedAt = d.int() + d.base
		}
		if flags&taskRestarted != 0 {
			t.LastRestart = d.time()
			restarts := d.uint()
			t.Restarts = uint32(min(restarts, 1<<32-1))
		}
		t.Events = decodeEvents(d)
		if t.State > cluster.TaskDead {
			d.fail("unknown task state %d", t.State)
		}
		tasks = append(tasks, t)
	}
	return tasks
}

const eventDetailed = 0x80

// eventCauses numbers the causes of task events, from 1. The numbers are stored: only append.
//
// A cause is stored as its negated number in the place of the signal, which no release sets or
// displays for events other than Terminated. It therefore needs no new command or snapshot format, and
// a downgrade stays possible. Causes are stored only once all servers announce KindEventCauses.
var eventCauses = []cluster.CauseCode{
	cluster.CauseNone, cluster.CauseImageMissing, cluster.CauseFileMissing, cluster.CauseVolumeMissing,
	cluster.CausePortTaken, cluster.CauseStartFailed, cluster.CauseCheckFailing,
	cluster.CauseWaitsForVariable, cluster.CauseWaitsForOther,
}

func hasEventCause(u cluster.AllocUpdate) bool {
	for _, task := range u.TaskStates {
		for _, event := range task.Events {
			if event.Details != nil && event.Details.Cause != "" {
				return true
			}
		}
	}
	return false
}

// packSignal returns the stored signal of an event with details. It drops a cause without a number.
func packSignal(v *cluster.TaskEvent) int {
	if v.Type == cluster.EventTerminated || v.Details.Signal != 0 {
		return v.Details.Signal
	}
	return -(slices.Index(eventCauses, v.Details.Cause) + 1)
}

// unpackSignal reverses packSignal. The number of a newer version's cause stays in the signal, so
// that it is written back unchanged.
func unpackSignal(v *cluster.TaskEvent) {
	if number := -v.Details.Signal; v.Type != cluster.EventTerminated && number >= 1 && number <= len(eventCauses) {
		v.Details.Signal, v.Details.Cause = 0, eventCauses[number-1]
	}
}

func encodeEvent(e *encoder, v *cluster.TaskEvent) {
	if v.Details == nil {
		e.byte(byte(v.Type) &^ eventDetailed)
		e.int(v.Time - e.base)
		return
	}
	e.byte(byte(v.Type) | eventDetailed)
	e.int(v.Time - e.base)
	e.string(v.Details.Message)
	e.int(int64(v.Details.ExitCode))
	e.int(int64(packSignal(v)))
	e.bool(v.Details.OOMKilled)
	e.int(int64(v.Details.StartDelay))
	e.int(int64(v.Details.Timeout))
	e.bool(v.Details.FailsTask)
}

func decodeEvents(d *decoder) []cluster.TaskEvent {
	n := d.count()
	if n == 0 {
		return nil
	}
	events := make([]cluster.TaskEvent, 0, min(n, 64))
	for range n {
		if d.err != nil {
			return nil
		}
		kind := d.byte()
		v := cluster.TaskEvent{Type: cluster.EventType(kind &^ eventDetailed), Time: d.int() + d.base}
		if kind&eventDetailed != 0 {
			v.Details = &cluster.EventDetails{
				Message: d.string(), ExitCode: int(d.int()), Signal: int(d.int()), OOMKilled: d.bool(),
				StartDelay: time.Duration(d.int()), Timeout: time.Duration(d.int()), FailsTask: d.bool(),
			}
			unpackSignal(&v)
		}
		events = append(events, v)
	}
	return events
}
