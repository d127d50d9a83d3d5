package cluster

import "testing"

// Prestart and poststop tasks do not run at the same time as the main tasks, so they share
// capacity.
func TestSequentialTasksShareResources(t *testing.T) {
	task := func(cpu, memory int, hook string, sidecar bool) Task {
		t := Task{Resources: Resources{CPU: cpu, MemoryMB: memory}}
		if hook != "" {
			t.Lifecycle = &Lifecycle{Hook: hook, Sidecar: sidecar}
		}
		return t
	}
	for name, row := range map[string]struct {
		tasks []Task
		want  Capacity
	}{
		"main tasks":                  {[]Task{task(100, 10, "", false), task(200, 20, "", false)}, Capacity{CPU: 300, MemoryMB: 30}},
		"sidecars":                    {[]Task{task(100, 10, "", false), task(200, 20, HookPrestart, true), task(400, 40, HookPoststart, true)}, Capacity{CPU: 700, MemoryMB: 70}},
		"before and after":            {[]Task{task(100, 10, "", false), task(50, 20, HookPrestart, false), task(400, 5, HookPoststop, false)}, Capacity{CPU: 400, MemoryMB: 20}},
		"prestart with a sidecar":     {[]Task{task(100, 10, "", false), task(50, 20, HookPrestart, false), task(60, 5, HookPrestart, true)}, Capacity{CPU: 160, MemoryMB: 25}},
		"short-lived concurrent task": {[]Task{task(100, 10, "", false), task(50, 20, HookPoststart, false)}, Capacity{CPU: 150, MemoryMB: 30}},
	} {
		if got := (&TaskGroup{Tasks: row.tasks}).Resources(); got != row.want {
			t.Errorf("%s: %+v, want %+v", name, got, row.want)
		}
	}
}
