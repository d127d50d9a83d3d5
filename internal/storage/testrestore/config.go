// This file removes the container options that reach beyond a container.

package testrestore

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// keptOptions affect only the container itself, in all container drivers.
var keptOptions = strings.Fields(`image auth auth_soft_fail load image_pull_timeout arch os
	command args entrypoint unset_env work_dir working_dir cwd init tty interactive healthchecks
	group_add run_as_group run_as_non_root cap_drop readonly_rootfs tmpfs
	cpu_hard_limit cpu_cfs_period cpu_limit memory_hard_limit pids_limit shm_size ulimit`)

// privilegeOptions are those whose absence a result mentions.
var privilegeOptions = strings.Fields("privileged devices sysctl pid_mode ipc_mode uts_mode")

// defaultCaps are those that a container has anyway. cap_add returns them after cap_drop.
var defaultCaps = strings.Fields(`AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE
	SETFCAP SETGID SETPCAP SETUID SYS_CHROOT`)

// isolateConfig returns a container's options without those that reach the host or a network.
func isolateConfig(config map[string]any) (kept map[string]any, omitted []string) {
	kept = map[string]any{}
	for _, option := range slices.Sorted(maps.Keys(config)) {
		value := config[option]
		filter := func(keep func(item any) (label string, ok bool)) {
			var items []any
			for _, item := range listOf(value) {
				if label, ok := keep(item); ok {
					items = append(items, item)
				} else {
					omitted = append(omitted, label)
				}
			}
			if len(items) > 0 {
				kept[option] = items
			}
		}
		switch {
		case slices.Contains(keptOptions, option):
			kept[option] = value
		case option == "runtime" && strings.HasPrefix(textOf(value), "runsc"), option == "runtime" && strings.Contains(textOf(value), "kata"):
			kept[option] = value // a sandbox; other runtimes add devices
		case option == "cap_add":
			filter(func(item any) (string, bool) {
				name := strings.TrimPrefix(strings.ToUpper(textOf(item)), "CAP_")
				return "capability " + name, slices.Contains(defaultCaps, name)
			})
		case option == "security_opt":
			filter(func(item any) (string, bool) { return option, strings.HasPrefix(textOf(item), "no-new-privileges") })
		case option == "volumes":
			filter(func(item any) (string, bool) {
				source, rest, _ := strings.Cut(textOf(item), ":")
				target, _, _ := strings.Cut(rest, ":")
				return "the mount at " + target, isInAllocation(source) && textOf(config["volume_driver"]) == ""
			})
		case option == "mount", option == "mounts":
			filter(func(item any) (string, bool) {
				m, _ := item.(map[string]any)
				return "the mount at " + textOf(m["target"]), m["type"] == "tmpfs" || m["type"] == "bind" && isInAllocation(textOf(m["source"]))
			})
		case slices.Contains(privilegeOptions, option) && value != false:
			omitted = append(omitted, option)
		}
	}
	return kept, omitted
}

// isInAllocation reports whether a bind mount's source is one of the allocation's own files. A variable
// could expand to any path.
func isInAllocation(source string) bool {
	return !strings.Contains(source, "${") && slices.ContainsFunc([]string{"local/", "secrets/", "tmp/", "../alloc/"},
		func(dir string) bool { return strings.HasPrefix(path.Clean(source)+"/", dir) })
}

func textOf(value any) string {
	text, _ := value.(string)
	return text
}

// listOf returns the items of a list, or a single value as a list.
func listOf(value any) (items []any) {
	switch list := value.(type) {
	case nil:
	case []any:
		return list
	case []string:
		for _, item := range list {
			items = append(items, item)
		}
	case []map[string]any:
		for _, item := range list {
			items = append(items, item)
		}
	default:
		return []any{value}
	}
	return items
}

func blocksOf(value any) (blocks []map[string]any) {
	for _, item := range listOf(value) {
		if block, ok := item.(map[string]any); ok {
			blocks = append(blocks, block)
		}
	}
	return blocks
}
