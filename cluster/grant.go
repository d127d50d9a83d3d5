package cluster

import "slices"

// Grant holds the resources assigned to a task that cannot be derived from its job. The memory
// limit depends on the oversubscription setting at placement, and the cores and devices on what was
// free. A grant never changes during the allocation's life.
type Grant struct {
	Task string
	// memory limit while the host has free memory; -1: unlimited; 0: the reservation
	MemoryMaxMB int `json:",omitempty"`
	// Cores are the numbers of the cores that the task is pinned to, in ascending order. CPU is
	// their total in MHz.
	Cores   []int             `json:",omitempty"`
	CPU     int               `json:",omitempty"`
	Devices []AllocatedDevice `json:",omitempty"` // in the order of the task's requests
}

// Grants returns the grants of those tasks that have one. Do not modify the result.
func (a *Allocation) Grants() []Grant {
	if a.Rare == nil {
		return nil
	}
	return a.Rare.Grants
}

// Grant returns the named task's grant, which is empty if it has none.
func (a *Allocation) Grant(task string) Grant {
	if i := slices.IndexFunc(a.Grants(), func(g Grant) bool { return g.Task == task }); i >= 0 {
		return a.Grants()[i]
	}
	return Grant{Task: task}
}

// Granted returns the task's resources as assigned, without what the job requested but did not get.
func (a *Allocation) Granted(t *Task) Resources {
	r, got := t.Resources, a.Grant(t.Name)
	r.MemoryMaxMB = got.MemoryMaxMB
	if len(got.Cores) > 0 {
		r.CPU = got.CPU
	}
	return r
}
