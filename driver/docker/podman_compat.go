// This file translates the task configs of Nomad's podman and containerd drivers.

package docker

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// The names of other container drivers, whose options are equivalent but named differently.
const (
	podman     = "podman"
	containerd = "containerd-driver"
)

// CompatibleDrivers lists the other driver names whose tasks this driver runs.
var CompatibleDrivers = []string{podman, containerd}

// optionAliases maps the options of each such driver to this driver's. "" marks an option that has
// no effect, which produces a warning.
var optionAliases = map[string]map[string]string{
	podman: {
		"working_dir": "work_dir", "userns": "userns_mode", "dns": "dns_servers", "apparmor_profile": "security_opt", "selinux_opts": "security_opt", "tmpfs": "mounts",
		"devices": "devices", "shm_size": "shm_size", "image": "image", "entrypoint": "entrypoint",
		"static_mac": "mac_address", "network_mode": "network_mode", "volumes": "volumes", "auth": "auth", "logging": "logging",
		"arch": "arch", "os": "os", // the scheduler picks a node of that platform
		"variant": "", "init_path": "", "memory_reservation": "", "memory_swap": "", "memory_swappiness": "", "socket": "",
	},
	containerd: {
		"cwd": "work_dir", "host_network": "network_mode", "seccomp_profile": "security_opt", "mounts": "mounts", "devices": "devices", "shm_size": "shm_size",
		"image": "image", "entrypoint": "entrypoint", "host_dns": "", "seccomp": "",
	},
}

// ignoredOptionHints says what applies instead of an option that has no effect.
var ignoredOptionHints = map[string]string{
	"auth.tls_verify":    `the node decides which registries need no valid certificate: add the registry to insecure_registries in its plugin "docker" config, or to Docker Engine's`,
	"host_dns":           "use a dns block in the group's network",
	"init_path":          "init = true runs the container runtime's own init process",
	"logging":            "the output goes to the task's log files, which `cluster alloc logs` reads",
	"memory_reservation": "set memory to the reservation and memory_max to the limit in resources",
	"memory_swap":        "containers do not swap",
	"memory_swappiness":  "containers do not swap",
	"seccomp":            "Docker's default profile applies unless seccomp_profile is set",
	"socket":             "the node's container runtime runs the task as root, not a rootless Podman: set user in the task to drop privileges",
	"userns":             "containers use the host's user IDs: set user in the task to drop privileges",
	"variant":            "each node pulls the variant that suits its CPU",
}

// ignoredPart returns the name of the option, or of the option within it, if this value of it has
// no effect. Otherwise it returns "".
func ignoredPart(option string, value any) string {
	block := singleBlock(value)
	switch option {
	case "userns":
		if value != "host" && value != "" && value != nil {
			return option
		}
	case "logging":
		if name := block["driver"]; name != nil && name != "nomad" || block["options"] != nil {
			return option
		}
	case "auth":
		if fmt.Sprint(block["tls_verify"]) == "false" {
			return "auth.tls_verify"
		}
	}
	return ""
}

// singleBlock returns the options of a block that is written once, or nil for any other value.
func singleBlock(value any) map[string]any {
	if list, ok := value.([]any); ok && len(list) == 1 {
		value = list[0]
	}
	block, _ := value.(map[string]any)
	return block
}

// translateConfig converts another driver's config to this driver's, and returns the options that
// have no effect. A nil config stays nil.
func translateConfig(name string, config map[string]any) (own map[string]any, ignored []string) {
	aliases, other := optionAliases[name]
	if !other || config == nil {
		return config, nil
	}
	own = map[string]any{}
	for _, option := range slices.Sorted(maps.Keys(config)) {
		value := config[option]
		if alias, differs := aliases[option]; differs && alias == "" {
			ignored = append(ignored, option)
			continue
		} else if differs {
			if part := ignoredPart(option, value); part != "" {
				ignored = append(ignored, part)
			}
			option, value = alias, translateValue(option, value)
		}
		before, one := own[option].([]any)
		if more, two := value.([]any); one && two { // several options map to one list
			value = slices.Concat(before, more)
		}
		if value != nil {
			own[option] = value
		}
	}
	return own, ignored
}

// translateValue converts an option's value to this driver's format. It leaves invalid values
// unchanged, for validation to report.
func translateValue(option string, value any) any {
	switch option {
	case "image":
		if text, ok := value.(string); ok {
			return strings.TrimPrefix(text, "docker://")
		}
	case "arch", "os", "logging":
		return nil
	case "userns":
		if value != "host" {
			return nil
		}
	case "network_mode":
		if mode, _ := value.(string); cluster.IsPodmanDefaultNetwork(mode) {
			return nil
		}
	case "auth":
		if block := maps.Clone(singleBlock(value)); block["tls_verify"] != nil {
			if delete(block, "tls_verify"); len(block) == 0 {
				return nil // the node's credentials apply
			}
			return block
		}
	case "volumes":
		if _, isList := value.([]any); isList {
			return mapStrings(value, dropDefaultModes)
		}
	case "entrypoint":
		if text, ok := value.(string); ok {
			return []any{text}
		}
	case "shm_size":
		if bytes, ok := parseSize(value); ok {
			return bytes
		}
	case "host_network":
		if value == true || value == "true" {
			return "host"
		}
		return nil
	case "apparmor_profile", "seccomp_profile":
		return []any{strings.TrimSuffix(option, "_profile") + "=" + fmt.Sprint(value)}
	case "selinux_opts":
		return mapStrings(value, func(text string) any { return "label=" + text })
	case "devices":
		return mapStrings(value, func(text string) any {
			parts := append(strings.Split(text, ":"), "", "")
			return map[string]any{"host_path": parts[0], "container_path": parts[1], "cgroup_permissions": parts[2]}
		})
	case "tmpfs":
		return mapStrings(value, func(text string) any {
			m, _ := translateTmpfs(text)
			return m
		})
	case "mounts":
		return translateMounts(value)
	}
	return value
}

// dropDefaultModes removes the modes of a Podman volume that only restate how Docker mounts it.
func dropDefaultModes(volume string) any {
	parts := strings.Split(volume, ":")
	if len(parts) != 3 {
		return volume
	}
	modes := slices.DeleteFunc(strings.Split(parts[2], ","), func(mode string) bool {
		return slices.Contains([]string{"exec", "suid", "dev", "bind", "rbind", "copy"}, mode)
	})
	return strings.TrimSuffix(parts[0]+":"+parts[1]+":"+strings.Join(modes, ","), ":")
}

// mapStrings applies write to the strings in a list, and leaves other values unchanged.
func mapStrings(value any, write func(text string) any) any {
	if text, one := value.(string); one {
		value = []any{text}
	}
	list, ok := value.([]any)
	if !ok {
		return value
	}
	out := make([]any, len(list))
	for i, one := range list {
		out[i] = one
		if text, ok := one.(string); ok {
			out[i] = write(text)
		}
	}
	return out
}

// translateMounts converts mounts that have mount(8) `options`.
func translateMounts(value any) any {
	if one, single := value.(map[string]any); single {
		value = []any{one}
	}
	list, ok := value.([]any)
	if !ok {
		return value
	}
	out := make([]any, len(list))
	for i, one := range list {
		m, ok := one.(map[string]any)
		if out[i] = one; !ok {
			continue
		}
		out[i], _ = translateMount(m)
	}
	return out
}

// translateTmpfs converts "target[:options]" to a mount, and returns the options that have no effect.
func translateTmpfs(text string) (m map[string]any, ignored []string) {
	target, list, _ := strings.Cut(text, ":")
	var options []any
	for option := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		options = append(options, option)
	}
	return translateMount(map[string]any{"type": "tmpfs", "target": target, "options": options})
}

// translateMount converts one mount, and returns the options that have no effect.
func translateMount(from map[string]any) (m map[string]any, ignored []string) {
	m = maps.Clone(from)
	options, _ := m["options"].([]any)
	delete(m, "options")
	isTmpfs, tmpfs := m["type"] == "tmpfs", map[string]any{}
	for _, one := range options {
		option := fmt.Sprint(one)
		name, value, _ := strings.Cut(option, "=")
		size, isSize := parseSize(value)
		_, notOctal := strconv.ParseUint(value, 8, 12)
		switch {
		case option == "ro" || option == "rw":
			m["readonly"] = option == "ro"
		case option == "bind" || option == "rbind", isTmpfs && (option == "nosuid" || option == "nodev" || option == "notmpcopyup"): // always so
		case slices.Contains(mount.Propagations, mount.Propagation(option)):
			m["bind_options"] = map[string]any{"propagation": option}
		case isTmpfs && (option == "exec" || option == "noexec"):
			tmpfs["exec"] = option == "exec"
		case isTmpfs && name == "size" && isSize:
			tmpfs["size"] = size
		case isTmpfs && name == "mode" && notOctal == nil:
			tmpfs["mode"] = "0" + value
		default:
			ignored = append(ignored, option)
		}
	}
	if len(tmpfs) > 0 {
		m["tmpfs_options"] = tmpfs
	}
	return m, ignored
}

// checkMountOptions warns of the mount options in another driver's config that have no effect.
func checkMountOptions(name string, config map[string]any) (warnings []driver.ConfigError) {
	for _, option := range []string{"tmpfs", "mounts"} {
		if optionAliases[name][option] == "" {
			continue
		}
		list, isList := config[option].([]any)
		if !isList {
			list = []any{config[option]}
		}
		for _, one := range list {
			var m map[string]any
			var ignored []string
			switch one := one.(type) {
			case string:
				m, ignored = translateTmpfs(one)
			case map[string]any:
				m, ignored = translateMount(one)
			}
			if ignored = slices.DeleteFunc(ignored, hasReference); len(ignored) > 0 {
				text := fmt.Sprintf("option %q: the mount at %q ignores %s: remove that", option, m["target"], strings.Join(ignored, ", "))
				warnings = append(warnings, driver.ConfigError{Option: option, Text: text, Weight: driver.SeverityWarning})
			}
		}
	}
	return warnings
}

// parseSize parses a number of bytes, optionally with a unit as in "64m".
func parseSize(value any) (int64, bool) {
	switch v := value.(type) {
	case int64:
		return v, true
	case float64:
		return int64(v), true
	case json.Number:
		n, err := v.Int64()
		return n, err == nil
	case string:
		return bytesize.ParseBinary(v)
	}
	return 0, false
}

// translateTask returns the task with its config translated for this driver.
func translateTask(t driver.Task) driver.Task {
	t.Config, _ = translateConfig(t.Driver, t.Config)
	if mode, _ := t.Config["ipc_mode"].(string); strings.HasPrefix(mode, "task:") {
		t.Config = maps.Clone(t.Config)
		t.Config["ipc_mode"] = "container:" + containerName(driver.Task{Name: mode[len("task:"):], AllocID: t.AllocID})
	}
	t.NodeConfig, _ = translateConfig(t.Driver, t.NodeConfig)
	return t
}
