// This file decides whether an old and a new allocation can run side by side during an update, and
// whether an allocation can move to another node.

package cluster

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// NoOverlapReason returns the reason why an allocation of the group must stop before its replacement
// starts, or "" if the two can overlap. With overlap, the new allocation starts first, and the old
// one stops once the new one is healthy. That is safe only if the tasks write nothing outside their
// allocation, and useful only if they have a service or an alias, or are a pod.
func (g *TaskGroup) NoOverlapReason() string {
	if g.StopsFirst() {
		return "its update block sets stop_first"
	}
	if g.Ordered {
		return "it is ordered"
	}
	if strategy := g.updateStrategy(); strategy != "" {
		return "its update strategy is " + strategy
	}
	if len(g.AllServices()) == 0 && !g.HasAliases() && !g.Pod {
		return "it has no service"
	}
	if len(g.Macvlans()) > 0 {
		return "it has an address on a LAN"
	}
	if g.EphemeralDisk.Inherits() {
		return "the new allocation inherits the previous one's ephemeral disk"
	}
	for i := range g.Tasks {
		if t := &g.Tasks[i]; !t.HasImage() {
			return fmt.Sprintf("task %q is a host process, which can write anywhere", t.Name)
		} else if why := cmp.Or(t.externalWrites(g), t.hostExposure()); why != "" {
			return fmt.Sprintf("task %q %s", t.Name, why)
		}
	}
	return ""
}

// PinnedReason returns the reason why the group's allocations must stay on their nodes, unless
// those fail or are drained: their data is there. It returns "" if they can move.
func (g *TaskGroup) PinnedReason() string {
	if g.EphemeralDisk.Inherits() {
		return "it inherits the previous allocation's ephemeral disk"
	}
	for i := range g.Tasks {
		if why := g.Tasks[i].externalWrites(g); why != "" {
			return fmt.Sprintf("task %q %s", g.Tasks[i].Name, why)
		}
	}
	return ""
}

// LeavesDataBehind reports whether an allocation of the group would start on another node without its
// data: that in a host path, or in a sticky ephemeral disk that does not migrate.
func (g *TaskGroup) LeavesDataBehind() bool {
	return g.EphemeralDisk.Sticky && !g.EphemeralDisk.Migrate ||
		slices.ContainsFunc(g.Tasks, func(t Task) bool { return len(t.WrittenHostPaths()) > 0 })
}

// hostExposure describes a container's other access to its host, or returns "" if it has none.
func (t *Task) hostExposure() string {
	switch {
	case isTrue(t.Config["privileged"]):
		return "is privileged"
	case t.Config["network_mode"] == "host", isTrue(t.Config["host_network"]):
		return "uses the host network"
	case len(configBlocks(t.Config["devices"])) > 0, len(configStrings(t.Config["devices"])) > 0:
		return "uses host devices"
	}
	return ""
}

// isTrue parses a boolean driver option, which can be a string.
func isTrue(value any) bool { return value == true || value == "true" }

// isOutsideAlloc reports whether a mount source might be outside the allocation directory. Relative
// paths start at the task directory, which is inside it.
func isOutsideAlloc(source string) bool {
	for _, own := range []string{"${NOMAD_ALLOC_DIR}", "${NOMAD_TASK_DIR}", "${NOMAD_SECRETS_DIR}"} {
		if below, found := strings.CutPrefix(source, own); found {
			return strings.HasPrefix(path.Clean("."+below), "..")
		}
	}
	return path.IsAbs(source) || strings.Contains(source, "${") || strings.HasPrefix(path.Clean(source)+"/", "../../")
}

// externalWrites describes the data that a container can change outside its allocation, or returns
// "" if there is none.
func (t *Task) externalWrites(g *TaskGroup) string {
	for _, m := range t.VolumeMounts {
		if v := g.Volumes[m.Volume]; !m.ReadOnly && (v == nil || !v.ReadOnly) && g.ScratchVolume(m.Volume) == nil {
			return fmt.Sprintf("writes to volume %q", m.Volume)
		}
	}
	if paths := t.WrittenHostPaths(); len(paths) > 0 {
		return "writes to host path " + paths[0]
	}
	return ""
}

// WrittenHostPaths returns the sources of the writable mounts in the driver's configuration that may be
// outside the allocation directory. They include the names of Docker volumes.
func (t *Task) WrittenHostPaths() (sources []string) {
	for _, text := range configStrings(t.Config["volumes"]) {
		source, rest, _ := strings.Cut(text, ":")
		if _, options, _ := strings.Cut(rest, ":"); !isOutsideAlloc(source) && t.Config["volume_driver"] == nil || hasReadOnlyOption(options) {
			continue
		}
		sources = append(sources, source)
	}
	for _, name := range []string{"mount", "mounts"} {
		for _, m := range configBlocks(t.Config[name]) {
			kind, _ := m["type"].(string)
			source, _ := m["source"].(string)
			if isTrue(m["readonly"]) || kind == "tmpfs" || kind != "volume" && kind != "" && !isOutsideAlloc(source) { // the default type is volume
				continue
			}
			sources = append(sources, source)
		}
	}
	return sources
}

// MountTargets returns the paths in the container at which the driver's configuration mounts something.
func (t *Task) MountTargets() (targets []string) {
	for _, text := range configStrings(t.Config["volumes"]) {
		if parts := strings.Split(text, ":"); len(parts) > 1 {
			targets = append(targets, parts[1])
		}
	}
	for _, m := range slices.Concat(configBlocks(t.Config["mount"]), configBlocks(t.Config["mounts"])) {
		targets = append(targets, configStrings(m["target"])...)
	}
	return targets
}

func hasReadOnlyOption(options string) bool {
	for option := range strings.SplitSeq(options, ",") {
		if option == "ro" {
			return true
		}
	}
	return false
}

// configStrings returns the strings of a driver option that is a string or a list.
func configStrings(value any) (all []string) {
	switch v := value.(type) {
	case string:
		return []string{v}
	case []string:
		return v
	case []any:
		for _, one := range v {
			if text, is := one.(string); is {
				all = append(all, text)
			}
		}
	}
	return all
}

// configBlocks returns the blocks of a driver option that is a block or a list.
func configBlocks(value any) (all []map[string]any) {
	switch v := value.(type) {
	case map[string]any:
		return []map[string]any{v}
	case []map[string]any:
		return v
	case []any:
		for _, one := range v {
			all = append(all, configBlocks(one)...)
		}
	}
	return all
}
