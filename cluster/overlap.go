package cluster

import (
	"cmp"
	"fmt"
	"path"
	"strings"
)

// Overlap says why an instance of the group must have ended before the next one takes its place, "" if the two may live side by side for a while: what
// comes begins first then, and what goes is stopped once the other is healthy. That is right only where nobody but the tasks themselves sees what they
// write, and worth it only where somebody calls them.
func (g *TaskGroup) Overlap() string {
	if len(g.AllServices()) == 0 {
		return "it has no service"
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

// Bound says why instances of the group stay on their nodes as long as these live and nobody drains them, "" if they may as well run elsewhere: their
// data is there.
func (g *TaskGroup) Bound() string {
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

// hostExposure says what else a container has of its node, "" if nothing.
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

// isTrue reads a value of a driver's config, which may have come as text.
func isTrue(value any) bool { return value == true || value == "true" }

// isOutsideAlloc reports whether the source of a volume may be outside the allocation. It is seen from the task's folder, which is in the allocation's.
func isOutsideAlloc(source string) bool {
	for _, own := range []string{"${NOMAD_ALLOC_DIR}", "${NOMAD_TASK_DIR}", "${NOMAD_SECRETS_DIR}"} {
		if below, found := strings.CutPrefix(source, own); found {
			return strings.HasPrefix(path.Clean("."+below), "..")
		}
	}
	return path.IsAbs(source) || strings.Contains(source, "${") || strings.HasPrefix(path.Clean(source)+"/", "../../")
}

// externalWrites says which data a container may change outside its allocation, "" if none.
func (t *Task) externalWrites(g *TaskGroup) string {
	for _, m := range t.VolumeMounts {
		if v := g.Volumes[m.Volume]; !m.ReadOnly && (v == nil || !v.ReadOnly) {
			return fmt.Sprintf("writes to volume %q", m.Volume)
		}
	}
	for _, text := range configStrings(t.Config["volumes"]) {
		source, rest, _ := strings.Cut(text, ":")
		if _, options, _ := strings.Cut(rest, ":"); !isOutsideAlloc(source) && t.Config["volume_driver"] == nil || hasReadOnlyOption(options) {
			continue
		}
		return fmt.Sprintf("writes to host path %s", source)
	}
	for _, name := range []string{"mount", "mounts"} {
		for _, m := range configBlocks(t.Config[name]) {
			kind, _ := m["type"].(string)
			source, _ := m["source"].(string)
			if isTrue(m["readonly"]) || kind == "tmpfs" || kind != "volume" && kind != "" && !isOutsideAlloc(source) { // without a type it is a volume
				continue
			}
			return fmt.Sprintf("writes to host path %s", source)
		}
	}
	return ""
}

func hasReadOnlyOption(options string) bool {
	for option := range strings.SplitSeq(options, ",") {
		if option == "ro" {
			return true
		}
	}
	return false
}

// configStrings are those of a value of a driver's config: one, or a list.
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

// configBlocks are those of a value of a driver's config: one, or a list.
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
