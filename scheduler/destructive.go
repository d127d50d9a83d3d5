package scheduler

import (
	"encoding/json"
	"maps"
	"reflect"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/hostaccess"
)

// destructive reports whether updating the group from the old version to the new one requires new
// allocations, because a field tagged "replace" has changed. Otherwise allocations are updated in
// place, if their nodes still qualify. The group must exist in both versions.
func destructive(old, new *cluster.Job, group string) bool {
	a, b := old.Group(group), new.Group(group)
	if len(a.Tasks) != len(b.Tasks) || replaceFieldsDiffer(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem()) {
		return true
	}
	if new.HostAccess == cluster.HostAccessRestricted && old.HostAccess != new.HostAccess && len(hostaccess.OfGroup(b)) > 0 {
		return true // the running tasks have access that the new version must not inherit
	}
	for i := range a.Tasks {
		was, is := &a.Tasks[i], b.Task(a.Tasks[i].Name)
		if is == nil || replaceFieldsDiffer(reflect.ValueOf(was).Elem(), reflect.ValueOf(is).Elem()) ||
			!maps.Equal(old.TaskMeta(a, was), new.TaskMeta(b, is)) {
			return true
		}
	}
	return false
}

var taskSlice = reflect.TypeFor[[]cluster.Task]()

// replaceFieldsDiffer reports whether two structs differ in a field tagged "replace". It skips
// tasks, which destructive compares by name.
func replaceFieldsDiffer(was, is reflect.Value) bool {
	for _, f := range cluster.Fields(was.Type()) {
		a, b := was.Field(f.Index), is.Field(f.Index)
		switch {
		case f.Replace:
			if !jobValuesEqual(a.Interface(), b.Interface()) {
				return true
			}
		case f.BlockType() == nil || f.Type == taskSlice:
		case a.Kind() == reflect.Struct:
			if replaceFieldsDiffer(a, b) {
				return true
			}
		case a.Kind() == reflect.Slice:
			for i := range max(a.Len(), b.Len()) {
				if replaceFieldsDiffer(elementOrZero(a, i), elementOrZero(b, i)) {
					return true
				}
			}
		case a.Kind() == reflect.Pointer && !(a.IsNil() && b.IsNil()):
			if replaceFieldsDiffer(derefOrZero(a), derefOrZero(b)) {
				return true
			}
		}
	}
	return false
}

// elementOrZero returns a list element, or the zero value beyond the end.
func elementOrZero(list reflect.Value, i int) reflect.Value {
	if i < list.Len() {
		return list.Index(i)
	}
	return reflect.Zero(list.Type().Elem())
}

// derefOrZero returns a pointer's target, or the zero value for nil.
func derefOrZero(pointer reflect.Value) reflect.Value {
	if pointer.IsNil() {
		return reflect.Zero(pointer.Type().Elem())
	}
	return pointer.Elem()
}

// jobValuesEqual compares parts of jobs. Free-form values from a job file, the API or a snapshot
// can hold the same number in different types, so unequal values are compared again as JSON.
func jobValuesEqual(a, b any) bool {
	if reflect.DeepEqual(a, b) {
		return true
	}
	left, lerr := json.Marshal(a)
	right, rerr := json.Marshal(b)
	return lerr == nil && rerr == nil && string(left) == string(right)
}
