// This file encodes the objects inside commands and snapshots.

package state

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// Jobs, nodes and namespaces are encoded as the JSON of their fields. The types below strip their
// top-level JSON methods, so that the API format can change without affecting the log. Objects that
// occur by the thousand have a binary encoding.

type plainJob cluster.Job
type plainNode cluster.Node
type plainNamespace cluster.Namespace

func encodeJob(e *codec.Encoder, j *cluster.Job) { e.JSON((*plainJob)(j)) }

func decodeJob(d *codec.Decoder) *cluster.Job {
	j := new(cluster.Job)
	d.JSON((*plainJob)(j))
	return j
}

func encodeNode(e *codec.Encoder, n *cluster.Node) {
	stored := plainNode(*n)
	if !e.TypedField(n.DiskFailure != nil || len(n.VolumeFailures)+len(n.AnonymousVolumes) > 0) {
		stored.DiskFailure, stored.VolumeFailures, stored.AnonymousVolumes = nil, nil, nil
	}
	e.JSON(&stored)
}

func decodeNode(d *codec.Decoder) *cluster.Node {
	n := new(cluster.Node)
	d.JSON((*plainNode)(n))
	return n
}

func encodeNamespace(e *codec.Encoder, n *cluster.Namespace) { e.JSON((*plainNamespace)(n)) }

func decodeNamespace(d *codec.Decoder) *cluster.Namespace {
	n := new(cluster.Namespace)
	d.JSON((*plainNamespace)(n))
	return n
}

func encodeEval(e *codec.Encoder, v *cluster.Evaluation) {
	e.RawID(v.ID)
	e.String(v.Namespace)
	e.Int(int64(v.Priority))
	e.String(v.Type)
	e.String(v.TriggeredBy)
	e.String(v.JobID)
	e.Uint(v.JobModifyIndex)
	e.ID(v.NodeID)
	e.Uint(v.NodeModifyIndex)
	e.ID(v.DeploymentID)
	e.String(v.Status)
	e.String(v.StatusDescription)
	if e.TypedField(v.StatusReason != "") {
		e.String(string(v.StatusReason))
	}
	e.Time(v.WaitUntil)
	e.ID(v.NextEval)
	e.ID(v.PreviousEval)
	e.ID(v.BlockedEval)
	e.Bool(len(v.FailedTGAllocs) > 0)
	if len(v.FailedTGAllocs) > 0 {
		encodeMetrics(e, v.FailedTGAllocs)
	}
	codec.EncodeMap(e, v.QueuedAllocations, func(n int) { e.Int(int64(n)) })
	e.Uint(v.SnapshotIndex)
	e.Uint(v.CreateIndex)
	e.Uint(v.ModifyIndex)
	e.Time(v.CreateTime)
	e.Time(v.ModifyTime)
}

func decodeEval(d *codec.Decoder, v *cluster.Evaluation) {
	v.ID = d.RawID()
	v.Namespace = d.String()
	v.Priority = int(d.Int32())
	v.Type = d.String()
	v.TriggeredBy = d.String()
	v.JobID = d.String()
	v.JobModifyIndex = d.Uint()
	v.NodeID = d.ID()
	v.NodeModifyIndex = d.Uint()
	v.DeploymentID = d.ID()
	v.Status = d.String()
	v.StatusDescription = d.String()
	if d.Typed {
		v.StatusReason = cluster.StatusReason(d.String())
	}
	v.WaitUntil = d.Time()
	v.NextEval = d.ID()
	v.PreviousEval = d.ID()
	v.BlockedEval = d.ID()
	if d.Bool() {
		d.JSON(&v.FailedTGAllocs)
	}
	v.QueuedAllocations = codec.DecodeMap(d, func() int { return int(d.Int32()) })
	v.SnapshotIndex = d.Uint()
	v.CreateIndex = d.Uint()
	v.ModifyIndex = d.Uint()
	v.CreateTime = d.Time()
	v.ModifyTime = d.Time()
}

func encodeEvals(e *codec.Encoder, evals []cluster.Evaluation) {
	codec.EncodeSlice(e, evals, func(v *cluster.Evaluation) { encodeEval(e, v) })
}

func decodeEvals(d *codec.Decoder) []cluster.Evaluation {
	return codec.DecodeSlice(d, func(v *cluster.Evaluation) { decodeEval(d, v) })
}

func encodeDeployment(e *codec.Encoder, v *cluster.Deployment) {
	e.RawID(v.ID)
	e.String(v.Namespace)
	e.String(v.JobID)
	e.Uint(v.JobVersion)
	e.Uint(v.JobModifyIndex)
	e.Uint(v.JobSpecModifyIndex)
	e.Uint(v.JobCreateIndex)
	codec.EncodeMap(e, v.TaskGroups, func(g cluster.DeploymentGroup) {
		e.Int(int64(g.ProgressDeadline))
		e.Bool(!g.RequireProgressBy.IsZero())
		if !g.RequireProgressBy.IsZero() {
			e.Int(g.RequireProgressBy.UnixNano())
		}
		e.Int(int64(g.DesiredTotal))
		e.Int(int64(g.PlacedAllocs))
		e.Int(int64(g.HealthyAllocs))
		e.Int(int64(g.UnhealthyAllocs))
		e.Bool(g.AutoRevert)
		e.Bool(g.AutoPromote)
		e.Bool(g.Promoted)
		codec.EncodeSlice(e, g.PlacedCanaries, func(id *cluster.ID) { e.RawID(*id) })
		e.Int(int64(g.DesiredCanaries))
	})
	e.String(v.Status)
	e.String(v.StatusDescription)
	if e.TypedField(v.StatusReason != "" || v.RollbackTo != nil) {
		e.String(string(v.StatusReason))
		codec.EncodeOptional(e, v.RollbackTo, func(e *codec.Encoder, version *uint64) { e.Uint(*version) })
	}
	e.Uint(v.CreateIndex)
	e.Uint(v.ModifyIndex)
	e.Time(v.CreateTime)
	e.Time(v.ModifyTime)
}

func decodeDeployment(d *codec.Decoder, v *cluster.Deployment) {
	v.ID = d.RawID()
	v.Namespace = d.String()
	v.JobID = d.String()
	v.JobVersion = d.Uint()
	v.JobModifyIndex = d.Uint()
	v.JobSpecModifyIndex = d.Uint()
	v.JobCreateIndex = d.Uint()
	v.TaskGroups = codec.DecodeMap(d, func() (g cluster.DeploymentGroup) {
		g.ProgressDeadline = time.Duration(d.Int())
		if d.Bool() {
			g.RequireProgressBy = time.Unix(0, d.Int()).UTC()
		}
		g.DesiredTotal = int(d.Int32())
		g.PlacedAllocs = int(d.Int32())
		g.HealthyAllocs = int(d.Int32())
		g.UnhealthyAllocs = int(d.Int32())
		g.AutoRevert = d.Bool()
		g.AutoPromote = d.Bool()
		g.Promoted = d.Bool()
		g.PlacedCanaries = codec.DecodeSlice(d, func(id *cluster.ID) { *id = d.RawID() })
		g.DesiredCanaries = int(d.Int32())
		return g
	})
	v.Status = d.String()
	v.StatusDescription = d.String()
	if d.Typed {
		v.StatusReason = cluster.StatusReason(d.String())
		v.RollbackTo = codec.DecodeOptional(d, func(d *codec.Decoder, version *uint64) { *version = d.Uint() })
	}
	v.CreateIndex = d.Uint()
	v.ModifyIndex = d.Uint()
	v.CreateTime = d.Time()
	v.ModifyTime = d.Time()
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

func encodePorts(e *codec.Encoder, ports []cluster.AllocatedPort) {
	codec.EncodeSlice(e, ports, func(p *cluster.AllocatedPort) {
		e.String(p.Label)
		e.String(p.HostIP)
		value := int64(p.Value)
		if p.IgnoreCollision {
			value |= portIgnoresCollision
		}
		if p.Named {
			value |= portNamed
		}
		e.Int(value)
		e.Int(int64(p.To))
	})
}

func decodePorts(d *codec.Decoder) []cluster.AllocatedPort {
	n := d.Count()
	if n == 0 {
		return nil
	}
	ports := make([]cluster.AllocatedPort, 0, min(n, 64))
	for range n {
		if d.Err != nil {
			return nil
		}
		p := cluster.AllocatedPort{Label: d.String(), HostIP: d.String(), Value: d.Int32(), To: d.Int32()}
		if p.Value > 0 {
			p.IgnoreCollision, p.Named = p.Value&portIgnoresCollision != 0, p.Value&portNamed != 0
			p.Value &^= portIgnoresCollision | portNamed
		}
		if p.Value < 0 || p.Value > cluster.MaxPort {
			d.Fail("port %d is out of range", p.Value)
		}
		ports = append(ports, p)
	}
	return ports
}

func encodeGrants(e *codec.Encoder, grants []cluster.Grant) {
	e.Bool(len(grants) > 0)
	if len(grants) > 0 {
		e.JSON(grants)
	}
}

func decodeGrants(d *codec.Decoder) (grants []cluster.Grant) {
	if d.Bool() {
		d.JSON(&grants)
	}
	return grants
}

func encodeNetwork(e *codec.Encoder, n *cluster.AllocNetwork) {
	e.String(n.InterfaceName)
	e.Bytes(n.Address)
	e.Bytes(n.AddressIPv6)
	e.Bool(n.DNS != nil)
	if n.DNS != nil {
		e.JSON(n.DNS)
	}
}

func decodeNetwork(d *codec.Decoder, n *cluster.AllocNetwork) {
	n.InterfaceName, n.Address, n.AddressIPv6 = d.String(), string(d.Bytes()), string(d.Bytes())
	if d.Bool() {
		n.DNS = new(cluster.DNSConfig)
		d.JSON(n.DNS)
	}
}

func encodeReschedules(e *codec.Encoder, events []cluster.RescheduleEvent) {
	codec.EncodeSlice(e, events, func(r *cluster.RescheduleEvent) {
		e.Time(r.RescheduleTime)
		e.ID(r.PrevAllocID)
		e.ID(r.PrevNodeID)
		e.Int(r.Delay)
	})
}

func decodeReschedules(d *codec.Decoder) []cluster.RescheduleEvent {
	return codec.DecodeSlice(d, func(r *cluster.RescheduleEvent) {
		*r = cluster.RescheduleEvent{RescheduleTime: d.Time(), PrevAllocID: d.ID(), PrevNodeID: d.ID(), Delay: d.Int()}
	})
}

// Flags of an encoded task state.
const (
	taskFailed = 1 << iota
	taskStarted
	taskFinished
	taskRestarted
	// Only jobs with probes set these, and all servers must support such a job.
	taskStarting
	taskNotReady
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
	if t.Starting {
		flags |= taskStarting
	}
	if t.NotReady {
		flags |= taskNotReady
	}
	return flags
}

func encodeTasks(e *codec.Encoder, tasks []cluster.TaskState) {
	codec.EncodeSlice(e, tasks, func(t *cluster.TaskState) {
		e.String(t.Name)
		e.Byte(byte(t.State))
		flags := taskFlags(t)
		e.Byte(flags)
		if flags&taskStarted != 0 {
			e.Int(t.StartedAt - e.Base)
		}
		if flags&taskFinished != 0 {
			e.Int(t.FinishedAt - e.Base)
		}
		if flags&taskRestarted != 0 {
			e.Time(t.LastRestart)
			e.Uint(uint64(t.Restarts))
		}
		codec.EncodeSlice(e, t.Events, func(v *cluster.TaskEvent) { encodeEvent(e, v) })
	})
}

func decodeTasks(d *codec.Decoder) []cluster.TaskState {
	n := d.Count()
	if n == 0 {
		return nil
	}
	tasks := make([]cluster.TaskState, 0, min(n, 16))
	for range n {
		if d.Err != nil {
			return nil
		}
		t := cluster.TaskState{Name: d.String(), State: cluster.TaskPhase(d.Byte())}
		flags := d.Byte()
		t.Failed, t.Starting, t.NotReady = flags&taskFailed != 0, flags&taskStarting != 0, flags&taskNotReady != 0
		if flags&taskStarted != 0 {
			t.StartedAt = d.Int() + d.Base
		}
		if flags&taskFinished != 0 {
			t.FinishedAt = d.Int() + d.Base
		}
		if flags&taskRestarted != 0 {
			t.LastRestart = d.Time()
			restarts := d.Uint()
			t.Restarts = uint32(min(restarts, 1<<32-1))
		}
		t.Events = decodeEvents(d)
		if t.State > cluster.TaskDead {
			d.Fail("unknown task state %d", t.State)
		}
		tasks = append(tasks, t)
	}
	return tasks
}

const eventDetailed = 0x80

// eventCauses numbers the causes of task events, from 1. The numbers are stored: only append.
//
// Without typed fields, a cause is stored as its negated number in the place of the signal, which only
// Terminated events have. That needs KindEventCauses.
var eventCauses = []cluster.CauseCode{
	cluster.CauseNone, cluster.CauseImageMissing, cluster.CauseFileMissing, cluster.CauseVolumeMissing,
	cluster.CausePortTaken, cluster.CauseStartFailed, cluster.CauseCheckFailing,
	cluster.CauseWaitsForVariable, cluster.CauseWaitsForOther, cluster.CauseDiskFailed,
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

// knownCause drops a cause from a newer node, which this version's diagnosis could not explain.
func knownCause(cause cluster.CauseCode) cluster.CauseCode {
	if slices.Contains(eventCauses, cause) {
		return cause
	}
	return ""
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

func encodeEvent(e *codec.Encoder, v *cluster.TaskEvent) {
	if v.Details == nil {
		e.Byte(byte(v.Type) &^ eventDetailed)
		e.Int(v.Time - e.Base)
		return
	}
	e.Byte(byte(v.Type) | eventDetailed)
	e.Int(v.Time - e.Base)
	e.String(v.Details.Message)
	e.Int(int64(v.Details.ExitCode))
	typed := e.TypedField(v.Details.Cause != "")
	if typed {
		e.Int(int64(v.Details.Signal))
	} else {
		e.Int(int64(packSignal(v)))
	}
	e.Bool(v.Details.OOMKilled)
	e.Int(int64(v.Details.StartDelay))
	e.Int(int64(v.Details.Timeout))
	e.Bool(v.Details.FailsTask)
	if typed {
		e.String(string(knownCause(v.Details.Cause)))
	}
}

func decodeEvents(d *codec.Decoder) []cluster.TaskEvent {
	n := d.Count()
	if n == 0 {
		return nil
	}
	events := make([]cluster.TaskEvent, 0, min(n, 64))
	for range n {
		if d.Err != nil {
			return nil
		}
		kind := d.Byte()
		v := cluster.TaskEvent{Type: cluster.EventType(kind &^ eventDetailed), Time: d.Int() + d.Base}
		if kind&eventDetailed != 0 {
			v.Details = &cluster.EventDetails{
				Message: d.String(), ExitCode: int(d.Int()), Signal: int(d.Int()), OOMKilled: d.Bool(),
				StartDelay: time.Duration(d.Int()), Timeout: time.Duration(d.Int()), FailsTask: d.Bool(),
			}
			if d.Typed {
				v.Details.Cause = cluster.CauseCode(d.String())
			} else {
				unpackSignal(&v)
			}
		}
		events = append(events, v)
	}
	return events
}
