// This file finds the job settings that older releases would ignore. A job that has one is accepted
// only if all servers support it, and is placed only on nodes that do.

package cluster

import (
	"slices"
	"strconv"
	"strings"
)

// AttributeJobFeatures is the node attribute with the highest feature level that the agent supports.
const AttributeJobFeatures = "cluster.job_features"

// featureLevels has an entry for each release that added job settings, starting at level 1. Each
// names a setting of its level that the group uses, or returns "". A released level never changes.
var featureLevels = []func(*TaskGroup) string{
	(*TaskGroup).level1Feature, // 0.3.0
	(*TaskGroup).level2Feature, // 0.4.0
	(*TaskGroup).level3Feature, // unreleased
}

// NewestFeatureLevel returns the highest feature level that this version supports.
func NewestFeatureLevel() int { return len(featureLevels) }

// FeatureLevel returns the highest feature level that the node supports, which is 0 up to 0.2.0.
func (n *Node) FeatureLevel() int {
	level, _ := strconv.Atoi(n.Attributes[AttributeJobFeatures])
	return level
}

// FeatureLevel returns the feature level that the job needs, and a setting that needs it. Every
// release supports level 0.
func (j *Job) FeatureLevel() (level int, setting string) {
	for i := range j.TaskGroups {
		if needed, name := j.TaskGroups[i].FeatureLevel(); needed > level {
			level, setting = needed, name
		}
	}
	switch {
	case level < 3 && j.Update.Strategy != "":
		return 3, "strategy in an update block"
	case level < 3 && j.Periodic != nil && j.Periodic.StopPrevious:
		return 3, "stop_previous"
	case level == 0 && j.Update.StopFirst:
		return 1, "stop_first"
	}
	return level, setting
}

// FeatureLevel is like [Job.FeatureLevel] for one group.
func (g *TaskGroup) FeatureLevel() (level int, setting string) {
	for i, find := range slices.Backward(featureLevels) {
		if name := find(g); name != "" {
			return i + 1, name
		}
	}
	return 0, ""
}

// GatedFeature returns the setting that [Job.FeatureLevel] names, or "".
func (j *Job) GatedFeature() string {
	_, setting := j.FeatureLevel()
	return setting
}

// GatedFeature returns the setting that [TaskGroup.FeatureLevel] names, or "".
func (g *TaskGroup) GatedFeature() string {
	_, setting := g.FeatureLevel()
	return setting
}

func (g *TaskGroup) level3Feature() string {
	switch {
	case g.Pod:
		return "pod"
	case g.FailurePolicy != nil:
		return "failure_policy"
	case g.updateStrategy() != "":
		return "strategy in an update block"
	case slices.ContainsFunc(g.Aliases, func(a Alias) bool { return a.Index != nil }):
		return "index in an alias block"
	case slices.ContainsFunc(g.Aliases, func(a Alias) bool { return slices.ContainsFunc(a.Ports, func(p AliasPort) bool { return p.Sticky }) }):
		return "sticky in an alias block"
	}
	for i := range g.Tasks {
		if g.Tasks[i].TerminationLog != "" {
			return "termination_log"
		}
		if g.Tasks[i].TerminationLogFallback {
			return "termination_log_fallback"
		}
		if name := g.Tasks[i].RestartPolicy.level3Feature(); name != "" {
			return name
		}
	}
	return g.RestartPolicy.level3Feature()
}

func (r *RestartPolicy) level3Feature() string {
	switch {
	case r.MaxDelay != 0:
		return "max_delay in a restart block"
	case r.ResetAfter != 0:
		return "reset_after"
	}
	return ""
}

func (g *TaskGroup) level2Feature() string {
	for _, name := range sortedNames(g.Volumes) {
		switch r := g.Volumes[name]; {
		case r == nil:
		case r.Type == VolumeTypeCSI:
			return `a volume with type = "csi"`
		case IsMultiNode(r.AccessMode):
			return "a multi-node access mode"
		case r.FSGroup != nil || r.FSGroupChange != "":
			return "fs_group"
		}
	}
	switch {
	case len(g.Aliases) > 0:
		return "an alias block"
	case len(g.Labels) > 0:
		return "labels in a group"
	case g.NetworkPolicy != nil:
		return "network_policy"
	case slices.ContainsFunc(g.Services, Service.usesAllocIP):
		return "NOMAD_ALLOC_IP"
	case len(g.ScratchVolumes) > 0:
		return "a scratch block"
	case g.Ordered:
		return "ordered"
	case g.Parallelism != 0:
		return "parallelism"
	case g.Deadline != 0:
		return "deadline"
	}
	for i := range g.Tasks {
		if name := g.Tasks[i].level2Feature(); name != "" {
			return name
		}
	}
	return level2NetworkFeature(g.Networks)
}

func (t *Task) level2Feature() string {
	switch {
	case t.setsTmpfsOwner():
		return "uid or gid in tmpfs_options"
	case t.HasImage() && t.Config["unset_env"] != nil:
		return "unset_env"
	case t.Driver == "docker" && t.Config["container_name"] != nil:
		return "container_name"
	case t.waitsForHealthy():
		return "wait_for_healthy"
	case len(t.AnonymousVolumes) > 0:
		return "anonymous_volumes"
	case len(t.PostStart) > 0:
		return "post_start"
	case len(t.PreStop) > 0:
		return "pre_stop"
	case t.StartupProbe != nil || t.ReadinessProbe != nil || t.LivenessProbe != nil:
		return "a probe"
	case t.usesAllocIP():
		return "NOMAD_ALLOC_IP"
	case t.GracePeriod != 0:
		return "grace_period"
	case t.Lifecycle != nil && t.Lifecycle.Order != 0:
		return "order in a lifecycle block"
	case t.HasImage() && t.Config["run_as_non_root"] != nil:
		return "run_as_non_root"
	case t.HasImage() && t.Config["run_as_group"] != nil:
		return "run_as_group"
	}
	return ""
}

func level2NetworkFeature(networks []Network) string {
	for i := range networks {
		if len(networks[i].Macvlans) > 0 {
			return "macvlan"
		}
		for _, a := range networks[i].Attachments {
			switch {
			case a.EndpointMode != "":
				return "endpoint_mode"
			case a.IPv4Address != "":
				return "ipv4_address in an attach block"
			case a.Subnet != "":
				return "subnet in an attach block"
			case a.Domain != "" || a.Subdomain != "":
				return "domain in an attach block"
			}
		}
	}
	return ""
}

func (t *Task) setsTmpfsOwner() bool {
	hasOwner := func(options map[string]any) bool { return options["uid"] != nil || options["gid"] != nil }
	return t.HasImage() && slices.ContainsFunc(slices.Concat(configBlocks(t.Config["mount"]), configBlocks(t.Config["mounts"])),
		func(mount map[string]any) bool {
			return slices.ContainsFunc(configBlocks(mount["tmpfs_options"]), hasOwner)
		})
}

func (g *TaskGroup) level1Feature() string {
	for i := range g.Tasks {
		if name := g.Tasks[i].level1Feature(); name != "" {
			return name
		}
	}
	switch {
	case g.RestartPolicy.OnlyOnFailure:
		return "only_on_failure"
	case g.StopsFirst():
		return "stop_first"
	}
	return level1NetworkFeature(g.Networks)
}

func (t *Task) level1Feature() string {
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
	return level1NetworkFeature(t.Resources.Networks)
}

func level1NetworkFeature(networks []Network) string {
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

func (g *TaskGroup) updateStrategy() string {
	if g.Update == nil {
		return ""
	}
	return g.Update.Strategy
}

// Recreates reports whether the group's update block has the strategy recreate.
func (g *TaskGroup) Recreates() bool { return g.updateStrategy() == StrategyRecreate }

// IsStateful reports whether the group's update block has the strategy stateful.
func (g *TaskGroup) IsStateful() bool { return g.updateStrategy() == StrategyStateful }

// HasStableIndexes reports whether an index identifies a member of the group, so that two allocations with
// the same index never run at once. Such a group is updated one allocation at a time.
func (g *TaskGroup) HasStableIndexes() bool { return g.Ordered || g.IsStateful() }

// HasUnlimitedMemory reports whether the task is a container with memory_hard_limit = -1.
func (t *Task) HasUnlimitedMemory() bool {
	return t.HasImage() && configValue(t.Config["memory_hard_limit"]) == "-1"
}

// MemoryHardLimitMB returns a container's memory_hard_limit, or 0 if it has none.
func (t *Task) MemoryHardLimitMB() int {
	if !t.HasImage() {
		return 0
	}
	limit, _ := strconv.Atoi(configValue(t.Config["memory_hard_limit"]))
	return limit
}
