// This file finds the job settings that release 0.2.0 would ignore. A job that has one is accepted
// only if all servers support it, and is placed only on nodes that do.

package cluster

import (
	"slices"
	"strings"
)

// AttributeJobFeatures marks nodes that support the settings of [TaskGroup.GatedFeature].
const AttributeJobFeatures = "cluster.job_features"

// GatedFeature names a setting of the job that release 0.2.0 does not support, or returns "".
func (j *Job) GatedFeature() string {
	for i := range j.TaskGroups {
		if name := j.TaskGroups[i].GatedFeature(); name != "" {
			return name
		}
	}
	return when(j.Update.StopFirst, "stop_first")
}

// GatedFeature names a setting of the group that release 0.2.0 does not support, or returns "".
func (g *TaskGroup) GatedFeature() string {
	for i := range g.Tasks {
		if name := g.Tasks[i].gatedFeature(); name != "" {
			return name
		}
	}
	switch {
	case g.RestartPolicy.OnlyOnFailure:
		return "only_on_failure"
	case g.StopsFirst():
		return "stop_first"
	}
	return gatedNetworkFeature(g.Networks)
}

func (t *Task) gatedFeature() string {
	switch {
	case t.RestartPolicy.OnlyOnFailure:
		return "only_on_failure"
	case slices.ContainsFunc(t.VolumeMounts, func(m VolumeMount) bool { return m.Subpath != "" }):
		return "subpath"
	case slices.ContainsFunc(t.VolumeMounts, func(m VolumeMount) bool { return m.Populate }):
		return "populate"
	case slices.ContainsFunc(t.Artifacts, func(a Artifact) bool { return strings.HasPrefix(a.GetterSource, "image://") }):
		return "image:// artifacts"
	case t.ConfiguresHealthcheck():
		return "healthchecks settings"
	case t.HasImage() && t.Config["cpu_limit"] != nil:
		return "cpu_limit"
	case t.HasUnlimitedMemory():
		return "memory_hard_limit = -1"
	}
	return gatedNetworkFeature(t.Resources.Networks)
}

func gatedNetworkFeature(networks []Network) string {
	for i := range networks {
		n := &networks[i]
		if len(n.Attachments) > 0 {
			return "attach"
		}
		for _, port := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
			switch {
			case port.HostIP != "":
				return "host_ip"
			case port.Protocol != "":
				return "a port's protocol"
			}
		}
	}
	return ""
}

// StopsFirst reports whether the group's update block sets stop_first.
func (g *TaskGroup) StopsFirst() bool { return g.Update != nil && g.Update.StopFirst }

// HasUnlimitedMemory reports whether the task is a container with memory_hard_limit = -1.
func (t *Task) HasUnlimitedMemory() bool {
	return t.HasImage() && configValue(t.Config["memory_hard_limit"]) == "-1"
}
