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

	"github.com/cluster/cluster/driver"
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
		"init_path": "", "logging": "", "memory_reservation": "", "memory_swap": "", "memory_swappiness": "", "socket": "",
	},
	containerd: {
		"cwd": "work_dir", "host_network": "network_mode", "seccomp_profile": "security_opt", "mounts": "mounts", "devices": "devices", "shm_size": "shm_size",
		"image": "image", "entrypoint": "entrypoint", "host_dns": "", "seccomp": "",
	},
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
		text := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(strings.TrimSpace(v)), "b"), "i")
		shift := 0
		if cut := strings.TrimRight(text, "kmgt"); len(text)-len(cut) == 1 {
			shift, text = 10*(1+strings.Index("kmgt", text[len(cut):])), cut
		}
		n, err := strconv.ParseInt(text, 10, 64)
		return n << shift, err == nil && n >= 0 && n<<shift>>shift == n
	}
	return 0, false
}

// translateTask returns the task with its config translated for this driver.
func translateTask(t driver.Task) driver.Task {
	t.Config, _ = translateConfig(t.Driver, t.Config)
	t.NodeConfig, _ = translateConfig(t.Driver, t.NodeConfig)
	return t
}
