// This file computes the diff between two job versions, as job plan shows it.

package cluster

import (
	"maps"
	"reflect"
)

// Diff types.
const (
	DiffNone    = "None" // nothing changed
	DiffAdded   = "Added"
	DiffDeleted = "Deleted"
	DiffEdited  = "Edited" // something inside it changed
)

// Annotations for the effect of a change.
const (
	ForcesCreate            = "forces create"
	ForcesDestroy           = "forces destroy"
	ForcesInPlaceUpdate     = "forces in-place update"
	ForcesDestructiveUpdate = "forces create/destroy update"
)

// JobDiff is the difference between two versions of a job. It lists only changed fields, but all
// groups and tasks; unchanged ones have DiffNone.
type JobDiff struct {
	Type       string
	ID         string
	Fields     []FieldDiff
	Objects    []ObjectDiff
	TaskGroups []TaskGroupDiff
}

// TaskGroupDiff is the difference in a task group.
type TaskGroupDiff struct {
	Type    string
	Name    string
	Fields  []FieldDiff
	Objects []ObjectDiff
	Tasks   []TaskDiff
	Updates map[string]uint64 // allocation count by action; nil before Annotate
}

// TaskDiff is the difference in a task.
type TaskDiff struct {
	Type        string
	Name        string
	Fields      []FieldDiff
	Objects     []ObjectDiff
	Annotations []string // nil before Annotate

	replaces bool // the change cannot be applied in place
}

// ObjectDiff is the difference in any other block, such as a constraint or a service.
type ObjectDiff struct {
	Type    string
	Name    string // the object's name in the API, such as Service
	Fields  []FieldDiff
	Objects []ObjectDiff
}

// FieldDiff is a changed value, or an unchanged one that gives context. The name of a value in a
// map or list includes its path, as in Env[KEY] or Config[args][0].
type FieldDiff struct {
	Type        string
	Name        string
	Old, New    string   // formatted for display; "" on the side that lacks it
	Annotations []string // nil before Annotate

	replaces bool
}

// Diff compares two versions of a job, one of which can be nil, in the order of the new one. It
// ignores fields that the servers write. If contextual is set, changed blocks other than groups and
// tasks show all their fields.
//
// Diff uses the same struct tags as the decoder, so new fields are compared automatically. The diff
// is empty exactly if both jobs have the same Spec. Reordering a list is therefore a difference,
// because it creates a new job version.
func Diff(old, new *Job, contextual bool) *JobDiff {
	d := differ{contextual}
	top := d.diffStruct("", reflect.ValueOf(old).Elem(), reflect.ValueOf(new).Elem(), false)
	diff := &JobDiff{Type: top.Type, Fields: top.Fields, Objects: top.Objects}
	for _, job := range []*Job{old, new} {
		if job != nil {
			diff.ID = job.ID
		}
	}
	for _, g := range top.parts {
		group := TaskGroupDiff{Type: g.Type, Name: g.Name, Fields: g.Fields, Objects: g.Objects}
		for _, t := range g.parts {
			task := TaskDiff{Type: t.Type, Name: t.Name, Fields: t.Fields, Objects: t.Objects, replaces: t.replaces}
			group.Tasks = append(group.Tasks, task)
		}
		diff.TaskGroups = append(diff.TaskGroups, group)
	}
	if old != nil && new != nil {
		diff.compareMeta(old, new)
	}
	return diff
}

// compareMeta marks the tasks whose merged metadata has changed.
func (d *JobDiff) compareMeta(old, new *Job) {
	for i := range d.TaskGroups {
		was, is := old.Group(d.TaskGroups[i].Name), new.Group(d.TaskGroups[i].Name)
		if was == nil || is == nil {
			continue
		}
		tasks := d.TaskGroups[i].Tasks
		for t := range tasks {
			before, after := was.Task(tasks[t].Name), is.Task(tasks[t].Name)
			if before != nil && after != nil && !maps.Equal(old.TaskMeta(was, before), new.TaskMeta(is, after)) {
				tasks[t].replaces = true
			}
		}
	}
}

// TaskMeta returns a new map with a task's metadata: the task's over the group's over the job's.
func (j *Job) TaskMeta(g *TaskGroup, t *Task) map[string]string {
	merged := make(map[string]string, len(j.Meta)+len(g.Meta)+len(t.Meta))
	for _, meta := range []map[string]string{j.Meta, g.Meta, t.Meta} {
		maps.Copy(merged, meta)
	}
	return merged
}

// DesiredUpdates counts what a plan does with a group's allocations. A rolling update is counted in
// full, up to the promotion of its canaries.
type DesiredUpdates struct {
	Ignore            uint64 // unchanged
	Place             uint64 // new, not replacing a running allocation
	Migrate           uint64 // moved off their node
	Stop              uint64 // stopped without a replacement
	InPlaceUpdate     uint64 // updated in place
	DestructiveUpdate uint64 // replaced to apply the change
	Canary            uint64
	Preemptions       uint64
	Disconnect        uint64 // marked unknown, because their node is unreachable
	Reconnect         uint64
	RescheduleNow     uint64 // failed, and replaced now
	RescheduleLater   uint64 // failed, and replaced after a delay
	// AfterPromotion is the part of Ignore that is replaced once the canaries are promoted.
	AfterPromotion uint64 `json:",omitzero"`
}

// Disturbs reports whether the plan starts or stops any allocation.
func (u DesiredUpdates) Disturbs() bool {
	return u.Stop+u.Place+u.Migrate+u.DestructiveUpdate+u.Canary > 0
}

// Annotate adds the effect of each change to the diff. updates are the plan's counts by group.
func (d *JobDiff) Annotate(updates map[string]DesiredUpdates) {
	for i := range d.TaskGroups {
		g := &d.TaskGroups[i]
		u := updates[g.Name]
		g.Updates = map[string]uint64{}
		for name, n := range map[string]uint64{"ignore": u.Ignore, "create": u.Place, "destroy": u.Stop, "migrate": u.Migrate,
			"canary": u.Canary, "in-place update": u.InPlaceUpdate, "create/destroy update": u.DestructiveUpdate} {
			if n > 0 {
				g.Updates[name] = n
			}
		}
		if g.Type == DiffEdited {
			annotateFields(g.Fields)
			annotateObjects(g.Objects)
		}
		for t := range g.Tasks {
			g.Tasks[t].annotate(g.Type)
		}
	}
}

func (t *TaskDiff) annotate(group string) {
	annotation := ForcesDestructiveUpdate
	switch {
	case group == DiffAdded:
		annotation = ForcesCreate
	case group == DiffDeleted:
		annotation = ForcesDestroy
	case t.Type == DiffAdded || t.Type == DiffDeleted:
	case t.Type == DiffEdited:
		annotateFields(t.Fields)
		annotateObjects(t.Objects)
		if !t.replaces {
			annotation = ForcesInPlaceUpdate
		}
	case !t.replaces:
		return
	}
	t.Annotations = []string{annotation}
}

func annotateFields(fields []FieldDiff) {
	for i := range fields {
		f := &fields[i]
		switch {
		case f.replaces:
			f.Annotations = []string{ForcesDestructiveUpdate}
		case f.Name == "Count" && len(f.Old) < len(f.New), f.Name == "Count" && len(f.Old) == len(f.New) && f.Old < f.New:
			f.Annotations = []string{ForcesCreate}
		case f.Name == "Count":
			f.Annotations = []string{ForcesDestroy}
		}
	}
}

func annotateObjects(objects []ObjectDiff) {
	for i := range objects {
		for f := range objects[i].Fields {
			if objects[i].Fields[f].replaces {
				objects[i].Fields[f].Annotations = []string{ForcesDestructiveUpdate}
			}
		}
		annotateObjects(objects[i].Objects)
	}
}

// Spec returns the job without the fields that the servers write. It is a shallow copy: do not
// modify it.
func (j *Job) Spec() *Job {
	spec := *j
	value := reflect.ValueOf(&spec).Elem()
	for _, f := range Fields(value.Type()) {
		if f.State {
			value.Field(f.Index).SetZero()
		}
	}
	return &spec
}
