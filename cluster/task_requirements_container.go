// This file lists what the options of container tasks require of a node: Docker Engine, a plugin
// setting or an agent version. Packages driver/docker and driver/builtin enforce the same rules.

package cluster

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// hasEngine reports whether the node runs containers with Docker Engine.
func (d nodeDriver) hasEngine() bool { return d.attribute("version") != "" }

var privilegedPermission = containerpolicy.Permission{Kind: containerpolicy.Privileged}

func (d nodeDriver) deniesPrivileged() bool {
	return d.attribute(AttributePrivileged) == "false" && !d.allows(privilegedPermission)
}

// needsPrivileged is notAllowed for a value that the permission "privileged" allows too.
func (d nodeDriver) needsPrivileged(value, setting string) optionProblem {
	return d.unlessAllowed(privilegedPermission, d.notAllowed(value, setting))
}

// needsEngine returns the problem of a value that the built-in runtime lacks, unless the node has
// Docker Engine or the value is not known yet.
func (d nodeDriver) needsEngine(value, alternative string) optionProblem {
	if d.hasEngine() || strings.HasPrefix(value, "${") {
		return optionProblem{}
	}
	return newOptionProblem(fmt.Sprintf("%.100s requires Docker Engine", value),
		alternative+`, or install Docker on a node and set engine = "docker" in its plugin "docker" config`)
}

// needsHostVolumes returns the problem of a mount that the node's operator must enable.
func (d nodeDriver) needsHostVolumes(what string) optionProblem {
	return when(d.attribute("volumes.enabled") == "false", d.notAllowed(what, "volumes { enabled = true }"))
}

// needsBasicMounts returns the problem of a tmpfs or a time zone file. Agents up to 0.3.0 treat those
// like host paths.
func (d nodeDriver) needsBasicMounts(what string) optionProblem {
	p := d.needsHostVolumes(what)
	switch allowed := d.attribute(AttributeBasicMounts); {
	case allowed == "true", p == optionProblem{}:
		return optionProblem{}
	case allowed == "":
		p.remedy = "upgrade a node, or " + p.remedy
	default:
		p.remedy = `remove volumes { enabled = false } from a node's plugin "docker" config`
	}
	return p
}

// addContainer adds the requirements of a docker, podman or containerd-driver task.
func (l *requirementList) addContainer() {
	l.addContainerNetwork()
	l.addContainerMounts()
	l.addContainerPrivileges()
	config := l.t.Config
	l.each("runtime", checkRuntime)
	if slices.Equal(configStrings(config["entrypoint"]), []string{""}) {
		l.add("entrypoint", "", func(value string, d nodeDriver) optionProblem { return when(!d.hasEngine(), needsUpgrade(value, d)) })
	}
	l.each("pids_limit", func(value string, d nodeDriver) optionProblem {
		limit, _ := strconv.ParseInt(d.attribute(AttributePidsLimit), 10, 64)
		wanted, _ := strconv.ParseInt(value, 10, 64)
		return when(limit > 0 && (wanted > limit || wanted < 0), d.notAllowed(value, "a higher pids_limit"))
	})
	if slices.ContainsFunc(configBlocks(config["storage_opt"]), func(block map[string]any) bool { return len(block) > 0 }) {
		l.add("storage_opt", "a limit on the writable layer", func(value string, d nodeDriver) optionProblem {
			return d.needsEngine(value, "remove the option")
		})
	}
	if l.t.Driver != "podman" && config["logging"] != nil {
		l.add("logging", "", needsUpgrade)
	}
	if slices.ContainsFunc(configBlocks(config["auth"]), func(block map[string]any) bool { return block["tls_verify"] != nil }) {
		l.add("auth", "", needsUpgrade)
	}
	l.each("variant", needsUpgrade)
	l.each("os", checkPlatform("kernel.name"))
	l.each("arch", checkPlatform("cpu.arch", "kernel.arch"))
}

// checkPlatform requires a value to equal one of the node's attributes, because a node pulls images
// for its own platform.
func checkPlatform(attributes ...string) optionCheck {
	return func(value string, d nodeDriver) optionProblem {
		matches := strings.Contains(value, "${") || slices.ContainsFunc(attributes, func(key string) bool { return d.node.Attributes[key] == value })
		return cmp.Or(needsUpgrade(value, d), when(!matches, newOptionProblem(fmt.Sprintf("%.100s is not the node's platform", value),
			"remove the option, or add such a node")))
	}
}

func checkRuntime(value string, d nodeDriver) optionProblem {
	switch {
	case d.denies(AttributeAllowRuntimes, value):
		return d.notAllowed(value, "allow_runtimes")
	case value == "runc":
		return optionProblem{}
	case d.hasEngine() && d.denies("runtimes", value):
		return newOptionProblem(fmt.Sprintf("Docker Engine has no runtime %.100s", value),
			"add it to the engine on a node, or remove the option")
	}
	return d.needsEngine(value, "remove the option and request any GPU with a device block in resources")
}

func (l *requirementList) addContainerNetwork() {
	g, t := l.g, l.t
	mode := t.NetworkMode()
	owner, ownerMode := g.NetworkOwner(t)
	switch {
	case mode == "": // podman has more names for it
		l.each("network_mode", needsUpgrade)
	case owner == nil:
		l.add("network_mode", mode, checkNetworkMode)
	default:
		l.add("network_mode", ownerMode, func(ownerMode string, d nodeDriver) optionProblem {
			if strings.HasPrefix(mode, "task:") || !d.hasEngine() {
				return cmp.Or(needsUpgrade(mode, d), when(ownerMode == NetworkNone,
					d.needsEngine("joining a container without a network", `set mode = "none" in the group's network block instead`)))
			}
			return optionProblem{}
		})
	}
	l.each(t.macOption(), needsUpgrade)
	if t.MACAddress() != "" && g.otherMACAddress(t) != nil {
		l.add(t.macOption(), "a MAC address for each task", func(value string, d nodeDriver) optionProblem {
			return d.needsEngine(value, "set it in only one task of the group")
		})
	}
	ports := g.PortRequests()
	for _, label := range configValues(t.Config["ports"]) {
		if !strings.Contains(label, "${") && !slices.ContainsFunc(ports, func(p PortRequest) bool { return p.Label == label }) {
			l.add("ports", label, needsUpgrade)
		}
	}
}

func checkNetworkMode(mode string, d nodeDriver) optionProblem {
	if slices.Contains([]string{"", "default", NetworkBridge, NetworkHost, NetworkNone}, mode) {
		return optionProblem{}
	}
	return d.needsEngine(mode, `use network { mode = "bridge" } in the group, which its tasks share`)
}

func (l *requirementList) addContainerMounts() {
	config := l.t.Config
	volumeDriver := configValue(config["volume_driver"])
	for _, text := range configValues(config["volumes"]) {
		if source, _, _ := strings.Cut(text, ":"); volumeDriver != "" && !path.IsAbs(source) && !strings.HasPrefix(source, "${") {
			l.add("volume_driver", volumeDriver, checkVolumeDriver)
		}
		l.add("volumes", text, func(text string, d nodeDriver) optionProblem {
			parts := append(strings.Split(text, ":"), "", "")
			return cmp.Or(l.checkBind(parts[0], strings.Split(parts[2], ","), d), checkVolumeModes(parts[2], d))
		})
	}
	l.each("tmpfs", func(_ string, d nodeDriver) optionProblem { return d.needsBasicMounts("a tmpfs") })
	for _, option := range []string{"mount", "mounts"} {
		for _, mount := range configBlocks(config[option]) {
			l.addMount(option, mount)
		}
	}
}

func (l *requirementList) addMount(option string, mount map[string]any) {
	switch configValue(mount["type"]) {
	case "bind":
		l.add(option, configValue(mount["source"]), func(source string, d nodeDriver) optionProblem {
			return l.checkBind(source, mountModes(mount), d)
		})
	case "tmpfs":
		l.add(option, "a tmpfs", func(what string, d nodeDriver) optionProblem { return d.needsBasicMounts(what) })
	case "", "volume":
		for _, options := range configBlocks(mount["volume_options"]) {
			for _, driver := range configBlocks(options["driver_config"]) {
				l.add(option, configValue(driver["name"]), checkVolumeDriver)
				if slices.ContainsFunc(configBlocks(driver["options"]), func(block map[string]any) bool { return len(block) > 0 }) {
					l.add(option, "a volume with driver options", func(what string, d nodeDriver) optionProblem {
						return cmp.Or(d.needsHostVolumes(what), d.needsEngine(what, useHostVolume))
					})
				}
			}
		}
	}
}

const useHostVolume = "mount the storage on the node and declare it as a host_volume"

func checkVolumeDriver(name string, d nodeDriver) optionProblem {
	return when(name != "" && name != "local", d.needsEngine(name, useHostVolume))
}

// mountModes returns the settings of a mount block in the form of a volume's modes.
func mountModes(mount map[string]any) []string {
	modes := append(configValues(mount["options"]), when(configValue(mount["readonly"]) == "true", "ro"))
	for _, options := range configBlocks(mount["bind_options"]) {
		modes = append(modes, configValue(options["propagation"]))
	}
	return modes
}

// checkBind requires host volumes for a source that is certainly outside the allocation.
func (l *requirementList) checkBind(source string, modes []string, d nodeDriver) optionProblem {
	what := "the host path " + source
	if containerpolicy.IsTimeZoneMount(source, modes) {
		return d.needsBasicMounts(what)
	}
	problem := d.needsHostVolumes(what)
	if problem.remedy != "" && containerpolicy.IsTimeZonePath(source) && d.attribute(AttributeBasicMounts) == "true" {
		problem.remedy = "mount it with only the mode ro, or " + problem.remedy
	}
	outside := path.IsAbs(source) && !strings.Contains(source, "_ALLOC_ID}")
	if rest, up := strings.CutPrefix(path.Clean(source)+"/", "../"); up && !strings.Contains(source, "${") {
		outside = !strings.HasPrefix(rest, "alloc/") && !strings.HasPrefix(rest, l.t.Name+"/")
	}
	return d.unlessAllowed(containerpolicy.BindPermission(source, modes), when(outside, problem))
}

func checkVolumeModes(modes string, d nodeDriver) optionProblem {
	for mode := range strings.SplitSeq(modes, ",") {
		switch mode {
		case "noexec", "nosuid", "nodev", "U":
			if d.attribute(AttributeMountFlags) != "true" {
				return newOptionProblem(fmt.Sprintf("mode %s requires the built-in runtime of an up-to-date agent and supervisor", mode),
					"remove the mode, or use such a node")
			}
		case "exec", "suid", "dev", "bind", "rbind", "copy":
			if d.isOlder() {
				return needsUpgrade(mode, d)
			}
		}
	}
	return optionProblem{}
}

func (l *requirementList) addContainerPrivileges() {
	l.each("privileged", func(value string, d nodeDriver) optionProblem {
		return when(value == "true" && d.deniesPrivileged(), d.needsPrivileged("a privileged container", "allow_privileged = true"))
	})
	l.each("cap_add", l.checkCapability)
	l.each("security_opt", checkSecurityOpt)
	for _, alias := range [][2]string{{"selinux_opts", "label="}, {"apparmor_profile", "apparmor="}, {"seccomp_profile", "seccomp="}} {
		l.each(alias[0], func(value string, d nodeDriver) optionProblem { return checkSecurityOpt(alias[1]+value, d) })
	}
	for _, kind := range []string{"pid", "ipc", "uts", "userns"} {
		l.each(kind+"_mode", checkNamespaceMode(kind))
	}
	l.each("userns", func(mode string, d nodeDriver) optionProblem {
		if mode == "host" {
			return checkNamespaceMode("userns")(mode, d)
		}
		return when(d.deniesPrivileged(), needsUpgrade(mode, d))
	})
}

func checkSecurityOpt(value string, d nodeDriver) optionProblem {
	name, setting, _ := strings.Cut(strings.Replace(value, ":", "=", 1), "=")
	switch {
	case strings.Contains(name, "${"), name == "no-new-privileges" && (setting == "" || setting == "true"):
		return optionProblem{}
	case name == "label" && !d.isOlder() && d.attribute(AttributeSELinux) != "true":
		return optionProblem{}
	case d.deniesPrivileged():
		return d.needsPrivileged(value, "allow_privileged = true")
	case name == "no-new-privileges", name == "seccomp", name == "label" && setting == "disable", setting == "unconfined" && name != "label":
		return optionProblem{}
	case name == "apparmor":
		return when(!d.hasEngine() && d.attribute(AttributeAppArmor) != "true",
			newOptionProblem(fmt.Sprintf("%.100s requires AppArmor", value),
				"remove the option, or enable AppArmor on a node and upgrade its agent"))
	}
	return d.needsEngine(value, "remove the option")
}

// checkNamespaceMode checks pid_mode, ipc_mode, uts_mode or userns_mode.
func checkNamespaceMode(kind string) optionCheck {
	return func(mode string, d nodeDriver) optionProblem {
		switch {
		case mode == "private" || mode == "none":
			return optionProblem{}
		case d.deniesPrivileged() && (strings.HasPrefix(mode, "task:") || strings.HasPrefix(mode, "container:") && strings.Contains(mode, "_ALLOC_ID}")):
			return d.needsPrivileged(mode, "allow_privileged = true") // no list can have the container's name
		case d.deniesPrivileged() && d.denies(AttributeAllowedModes+kind, mode):
			return d.needsPrivileged(mode, fmt.Sprintf("allowed_modes { %s = [%.100q] }", kind, mode))
		case strings.HasPrefix(mode, "task:"):
			return cmp.Or(needsUpgrade(mode, d), d.needsEngine(mode, `use "host"`))
		}
		return when(strings.HasPrefix(mode, "container:"), d.needsEngine(mode, `use "host"`))
	}
}
