package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestStartLimitsAreValidated(t *testing.T) {
	rolling := &UpdateStrategy{MaxParallel: 1}
	for _, c := range []struct {
		kind  string
		group TaskGroup
		want  string
	}{
		{JobTypeBatch, TaskGroup{Parallelism: 2, Deadline: time.Hour}, ""},
		{JobTypeBatch, TaskGroup{Parallelism: -1}, "cannot be negative"},
		{JobTypeBatch, TaskGroup{Deadline: -1}, "cannot be negative"},
		{JobTypeSysBatch, TaskGroup{Parallelism: 1}, "can only be used"},
		{JobTypeService, TaskGroup{Deadline: time.Hour}, "can only be used"},
		{JobTypeService, TaskGroup{Deadline: time.Hour, Pod: true}, ""},
		{JobTypeService, TaskGroup{Ordered: true, Update: rolling}, ""},
		{JobTypeSystem, TaskGroup{Ordered: true, Update: rolling}, "can only be used"},
		{JobTypeService, TaskGroup{Ordered: true, Update: &UpdateStrategy{}}, "requires deployments"},
		{JobTypeService, TaskGroup{Ordered: true, Update: &UpdateStrategy{MaxParallel: 1, Canary: 1}}, "remove ordered or canary"},
		{JobTypeService, TaskGroup{Ordered: true, Update: &UpdateStrategy{MaxParallel: 1, Strategy: StrategyStateful}}, ""},
		{JobTypeService, TaskGroup{Ordered: true, Update: &UpdateStrategy{MaxParallel: 1, Strategy: StrategyRecreate}}, "remove ordered or strategy"},
		{JobTypeService, TaskGroup{Update: &UpdateStrategy{Strategy: StrategyRecreate}}, "requires deployments"},
		{JobTypeService, TaskGroup{Update: &UpdateStrategy{MaxParallel: 1, Canary: 1, Strategy: StrategyStateful}}, "remove strategy or canary"},
		{JobTypeSystem, TaskGroup{Update: &UpdateStrategy{MaxParallel: 1, Strategy: StrategyRecreate}}, "can only be used"},
	} {
		v := &validator{job: &Job{Type: c.kind}}
		v.startLimits("", &c.group)
		if got := fmt.Sprint(v.problems); (len(v.problems) == 0) != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s %+v: problems are %q, want %q", c.kind, c.group, got, c.want)
		}
	}
}

func TestUnblocksNextIndex(t *testing.T) {
	for _, c := range []struct {
		health                 HealthStatus
		probed, notReady, want bool
	}{
		{health: HealthHealthy, want: true},
		{health: HealthHealthy, probed: true, notReady: true},
		{health: HealthUnknown, probed: true},
		{health: HealthUnhealthy},
		{health: HealthUnhealthy, probed: true, want: true},
	} {
		task := Task{Name: "db"}
		if c.probed {
			task.ReadinessProbe = &Probe{}
		}
		a := &Allocation{Job: &Job{TaskGroups: []TaskGroup{{Name: "db", Tasks: []Task{task}}}}, TaskGroup: "db", ClientStatus: ClientRunning,
			Health: c.health, TaskStates: []TaskState{{Name: "db", State: TaskRunning, NotReady: c.notReady}}}
		if a.UnblocksNextIndex() != c.want {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

func TestHeldBackAllocationsAreDiagnosed(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		kind  string
		group TaskGroup
		want  string
	}{
		{JobTypeService, TaskGroup{Ordered: true}, "changing queued 2: the allocation starts once j.g[0] is healthy"},
		{JobTypeBatch, TaskGroup{Parallelism: 1, Deadline: time.Hour}, "changing queued 2: the allocation starts once another has finished"},
		{JobTypeBatch, TaskGroup{Parallelism: 1, Deadline: time.Second}, `ill deadline-exceeded 3: group "g" did not finish within its deadline of 1s`},
	} {
		c.group.Name, c.group.Count = "g", 3
		job := &Job{ID: "j", Type: c.kind, SubmitTime: now.Add(-time.Minute).UnixNano(), TaskGroups: []TaskGroup{c.group}}
		in := &DiagnosisInput{Now: now, Job: job, Nodes: []*Node{{ID: ID{1}, Status: NodeStatusReady}},
			Allocs: []*Allocation{{Job: job, TaskGroup: "g", NodeID: ID{1}, ClientStatus: ClientRunning}},
			Evals:  []*Evaluation{{Status: EvalComplete, FailedTGAllocs: map[string]AllocMetric{"g": {}}}}} // solved since
		d := in.Diagnose()
		if got := fmt.Sprintf("%s %s %d: %s", d.Condition, d.Code, d.Causes[0].Instances, d.Causes[0].Text); !strings.HasPrefix(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestOnlyBatchGroupsAndServicePodsHaveADeadline(t *testing.T) {
	for _, c := range []struct {
		kind      string
		pod, want bool
	}{{JobTypeBatch, false, true}, {JobTypeService, true, true}, {JobTypeService, false, false}, {JobTypeSystem, true, false}} {
		job, g := &Job{Type: c.kind}, &TaskGroup{Pod: c.pod, Deadline: 5}
		if got := job.GroupDeadline(g) != 0; got != c.want {
			t.Errorf("%+v: it has a deadline: %t", c, got)
		}
	}
}
