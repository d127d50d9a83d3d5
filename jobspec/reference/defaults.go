package main

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec/reference/manual"
)

var jobTypes = []string{cluster.JobTypeService, cluster.JobTypeBatch, cluster.JobTypeSystem, cluster.JobTypeSysBatch}

// defaultsFor returns the defaults of a block type in a job of the given type, or nil if it has
// none.
func defaultsFor(n reflect.Type, jobType string) any {
	job := cluster.DefaultJob(jobType)
	group := cluster.DefaultGroup(&job)
	task := cluster.DefaultTask(&group)
	switch n {
	case reflect.TypeFor[cluster.Job]():
		job.Name, job.NodePool, job.Namespace = "", cluster.DefaultNodePool, cluster.DefaultNamespace
		return &job
	case reflect.TypeFor[cluster.TaskGroup]():
		return &group
	case reflect.TypeFor[cluster.Task]():
		return &task
	case reflect.TypeFor[cluster.RestartPolicy]():
		return &group.RestartPolicy
	case reflect.TypeFor[cluster.ReschedulePolicy]():
		return group.ReschedulePolicy
	case reflect.TypeFor[cluster.UpdateStrategy]():
		return group.Update
	case reflect.TypeFor[cluster.MigrateStrategy]():
		return group.Migrate
	case reflect.TypeFor[cluster.Resources]():
		return &task.Resources
	}
	return nil
}

// formatDefault formats a field's default, per job type if they differ.
func formatDefault(n reflect.Type, f cluster.Field) string {
	if f.Kind != cluster.FieldAttribute {
		return ""
	}
	if f.Default != "" {
		return "`" + f.Default + "`"
	}
	var values []string
	by := map[string][]string{}
	for _, jobType := range jobTypes {
		defaults := reflect.ValueOf(defaultsFor(n, jobType))
		if !defaults.IsValid() || defaults.IsNil() {
			continue
		}
		text := manual.Value(defaults.Elem().Field(f.Index))
		if f.Name == "Type" {
			text = cluster.JobTypeService
		}
		if by[text] == nil {
			values = append(values, text)
		}
		by[text] = append(by[text], jobType)
	}
	if len(values) == 1 {
		if values[0] == "" {
			return ""
		}
		return "`" + values[0] + "`"
	}
	var parts []string
	for _, value := range values {
		parts = append(parts, fmt.Sprintf("%s: `%s`", strings.Join(by[value], ", "), value))
	}
	return strings.Join(parts, "; ")
}
