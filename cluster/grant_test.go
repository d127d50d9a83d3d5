package cluster

import (
	"encoding/json"
	"reflect"
	"testing"
)

// Grants survive a JSON round trip, and appear in the task's environment.
func TestGrants(t *testing.T) {
	job := &Job{ID: "web", TaskGroups: []TaskGroup{{Name: "app", Tasks: []Task{
		{Name: "a", Resources: Resources{MemoryMB: 100, MemoryMaxMB: 200}}, {Name: "b", Resources: Resources{MemoryMB: 100, MemoryMaxMB: 300}}}}}}
	a := &Allocation{Job: job, TaskGroup: "app", Rare: &AllocationExtra{Grants: []Grant{{Task: "a", MemoryMaxMB: 200}}}}
	text, err := json.Marshal(a)
	if err != nil {
		t.Fatal(err)
	}
	var back Allocation
	if err := json.Unmarshal(text, &back); err != nil || !reflect.DeepEqual(back.Grants(), a.Grants()) {
		t.Errorf("round trip: %v, grants %+v; want %+v", err, back.Grants(), a.Grants())
	}
	for name, want := range map[string]string{"a": "200", "b": ""} {
		if got := back.TaskScope(nil, name, TaskDirs{}).Env()["NOMAD_MEMORY_MAX_LIMIT"]; got != want {
			t.Errorf("task %s gets %q, want %q", name, got, want)
		}
	}
	if got := back.Granted(job.TaskGroups[0].Task("b")).MemoryMaxMB; got != 0 {
		t.Errorf("a task without a grant may use %d MB, want 0", got)
	}
}
