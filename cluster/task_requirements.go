// This file decides whether a node can run the options of a task, from the node's attributes.

package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// AttributeTaskOptions marks nodes that publish what their drivers allow, and that support the task
// options for which release 0.2.0 lacks support.
const AttributeTaskOptions = "cluster.task_options"

// Attributes that follow "driver.NAME." and describe what the driver can run on a node. Lists are
// comma-separated. An allow list that is not published restricts nothing.
const (
	AttributeAliasOf        = "alias_of"            // the driver that runs the tasks of this name
	AttributeJoinsNetworks  = "alloc_networks"      // "false" if tasks cannot join a bridge network
	AttributeAllowCaps      = "allow_caps"          // lowercase, without "cap_"; may contain "all"
	AttributeAllowRuntimes  = "allow_runtimes"      // OCI runtimes
	AttributeAllowedModes   = "allowed_modes."      // followed by pid, ipc, uts or userns
	AttributePidsLimit      = "pids_limit"          // the highest pids_limit of a task
	AttributeSELinux        = "selinux"             // "true" if SELinux labels have an effect
	AttributeAppArmor       = "apparmor"            // "true" if the built-in runtime can apply AppArmor profiles
	AttributeMountFlags     = "mount_flags"         // "true" if volumes can be noexec, nosuid, nodev or U
	AttributeBasicMounts    = "basic_mounts"        // "true" if tmpfs and time zone mounts are allowed
	AttributeAllowable      = "allowable"           // the settings that the allowance of a namespace can extend
	AttributeUnveilByTask   = "unveil_by_task"      // "true" or "false"
	AttributeAllowEmulators = "emulators_allowlist" // qemu binaries
	AttributeAllowQemuArgs  = "args_allowlist"      // qemu options
	AttributeKVM            = "kvm"                 // "true" or "false"
)

// AttributeList formats a list as an attribute value. An empty list is "none", because an empty
// attribute counts as not published.
func AttributeList(values []string) string {
	if len(values) == 0 {
		return "none"
	}
	return strings.Join(values, ",")
}

// Requirement is a setting of a task that not every node with the task's driver can run.
type Requirement struct {
	Task      string
	Option    string // in the task's config, or "network" or "dns" for the group's blocks
	namespace string // "" if no allowance applies
	driver    string
	value     string // may refer to node attributes and metadata
	check     optionCheck
}

// optionCheck returns why a node cannot run an option's value, or the zero value.
type optionCheck func(value string, d nodeDriver) optionProblem

type optionProblem struct {
	detail, remedy string
	permission     string // see Requirement.MissingPermission
}

func newOptionProblem(detail, remedy string) optionProblem {
	return optionProblem{detail: detail, remedy: remedy}
}

// Unmet returns the key of the result of Check, which ends with a remedy, or "".
func (r *Requirement) Unmet(n *Node) string { return r.Check(n).Key() }

// Check returns why the node cannot run the setting, or nil. A value that depends on the allocation
// counts as met unless the rest of it decides the matter.
func (r *Requirement) Check(n *Node) *PlacementReason {
	if p := r.problem(n); p != (optionProblem{}) {
		return &PlacementReason{Code: PlacementOption, Task: r.Task, Option: r.Option, Detail: p.detail, Remedy: p.remedy}
	}
	return nil
}

// MissingPermission returns the permission, in the form "KIND=VALUE", with which the node would allow the
// setting. It returns "" if none is needed, or none can help.
func (r *Requirement) MissingPermission(n *Node) string { return r.problem(n).permission }

func (r *Requirement) problem(n *Node) optionProblem {
	d := nodeDriver{n, n.actualDriver(r.driver), r.namespace}
	if d.name != "docker" && slices.Contains(imageDrivers, r.driver) && r.Option != "network" {
		return optionProblem{} // a custom driver, with its own options
	}
	value := r.value
	if strings.Contains(value, "${") {
		value = Scope{node: n}.Interpolate(value)
	}
	return r.check(value, d)
}

// actualDriver returns the name of the driver that runs a driver's tasks on the node. It differs for
// podman and containerd-driver, unless the node has a custom driver of that name.
func (n *Node) actualDriver(name string) string {
	if name == "docker" || !slices.Contains(imageDrivers, name) {
		return name
	}
	isOlderAlias := n.Attributes[AttributeTaskOptions] == "" && len(n.Drivers[name].Attributes) == 0
	if isOlderAlias || n.Attributes["driver."+name+"."+AttributeAliasOf] == "docker" {
		return "docker"
	}
	return name
}

// MountsVolumes reports whether a driver can mount volumes on the node.
func (n *Node) MountsVolumes(driver string) bool {
	return nodeDriver{node: n, name: n.actualDriver(driver)}.attribute(AttributeVolumes) != ""
}

// nodeDriver is a driver on a node.
type nodeDriver struct {
	node      *Node
	name      string
	namespace string // of the task
}

func (d nodeDriver) attribute(key string) string {
	return d.node.Attributes["driver."+d.name+"."+key]
}

// denies reports whether the node publishes the list, and value is known and not in it.
func (d nodeDriver) denies(list, value string) bool {
	allowed := d.attribute(list)
	return allowed != "" && !strings.Contains(value, "${") && !slices.Contains(strings.Split(allowed, ","), value)
}

func (d nodeDriver) isOlder() bool { return d.node.Attributes[AttributeTaskOptions] == "" }

// notAllowed returns the problem of a value that the node's plugin config does not allow.
func (d nodeDriver) notAllowed(value, setting string) optionProblem {
	return newOptionProblem(fmt.Sprintf("%.100s is not allowed", value),
		"set "+setting+` in a node's plugin "`+d.name+`" config`)
}

// Requirements is like [TaskGroup.Requirements], and honors what nodes allow the job's namespace.
func (j *Job) Requirements(g *TaskGroup) []Requirement {
	all := g.Requirements()
	for i := range all {
		all[i].namespace = j.Namespace
	}
	return all
}

// Requirements returns the settings of the group's tasks that depend on the node.
func (g *TaskGroup) Requirements() []Requirement {
	var all []Requirement
	for i := range g.Tasks {
		list := requirementList{g: g, t: &g.Tasks[i], all: all}
		if g.OwnNetwork() {
			list.add("network", "", checkJoinsNetworks)
		}
		if i == 0 && g.needsNftables() {
			list.add("network", "", checkNftables)
		}
		for _, m := range when(i == 0, g.Macvlans()) {
			list.add("network", m.Parent, checkMacvlanParent)
			list.add("network", m.Parent, checkMacvlanAllowed)
		}
		switch {
		case list.t.HasImage():
			list.addContainer()
		case slices.Contains(isolatedDrivers, list.t.Driver):
			list.addIsolated()
		}
		all = list.all
	}
	return all
}

// isolatedDrivers run host binaries with a private file system.
var isolatedDrivers = []string{"exec", "exec2", "java", "qemu"}

// requirementList collects the requirements of a task.
type requirementList struct {
	g   *TaskGroup
	t   *Task
	all []Requirement
}

func (l *requirementList) add(option, value string, check optionCheck) {
	l.all = append(l.all, Requirement{Task: l.t.Name, Option: option, driver: l.t.Driver, value: value, check: check})
}

// each adds a requirement for each non-empty value of an option.
func (l *requirementList) each(option string, check optionCheck) {
	for _, value := range configValues(l.t.Config[option]) {
		l.add(option, value, check)
	}
}

// addIsolated adds the requirements of an exec, exec2, java or qemu task.
func (l *requirementList) addIsolated() {
	l.each("cap_add", l.checkCapability)
	l.each("unveil", func(value string, d nodeDriver) optionProblem {
		return when(d.attribute(AttributeUnveilByTask) == "false", d.notAllowed(value, "unveil_by_task = true"))
	})
	if l.t.Driver != "qemu" {
		return
	}
	l.each("emulator", func(value string, d nodeDriver) optionProblem {
		return when(d.denies(AttributeAllowEmulators, value), d.notAllowed(value, "emulators_allowlist"))
	})
	l.each("args", func(value string, d nodeDriver) optionProblem {
		return when(strings.HasPrefix(value, "-") && d.denies(AttributeAllowQemuArgs, value), d.notAllowed(value, "args_allowlist"))
	})
	l.each("accelerator", func(value string, d nodeDriver) optionProblem {
		return when(value == "kvm" && d.attribute(AttributeKVM) == "false",
			newOptionProblem("kvm requires /dev/kvm", `enable virtualization on a node, or use "tcg"`))
	})
}

// when returns value if the condition holds, and otherwise the zero value.
func when[T any](condition bool, value T) (zero T) {
	if condition {
		return value
	}
	return zero
}

func needsUpgrade(_ string, d nodeDriver) optionProblem {
	return when(d.isOlder(), newOptionProblem("the agent's version does not support it", "upgrade a node"))
}

func checkJoinsNetworks(_ string, d nodeDriver) optionProblem {
	return when(d.attribute(AttributeJoinsNetworks) == "false", newOptionProblem(
		"the driver cannot join the group's network, as with a rootless or remote Docker Engine",
		"use a node on which it runs as root, or remove mode from the network block"))
}

func (g *TaskGroup) needsNftables() bool {
	hasDomain := func(a NetworkAttachment) bool { return a.Domain != "" }
	return g.NetworkPolicy != nil || len(g.Aliases) > 0 || len(g.Networks) > 0 && slices.ContainsFunc(g.Networks[0].Attachments, hasDomain)
}

func checkNftables(_ string, d nodeDriver) optionProblem {
	return when(d.node.Attributes[AttributeNftables] == "false", newOptionProblem(
		"network policies, alias blocks and domains need nftables, which the kernel lacks",
		"load the modules nf_tables, nft_nat and nft_masq on a node, and restart its agent"))
}

// checkCapability has the same remedy for all capabilities that the group adds.
func (l *requirementList) checkCapability(value string, d nodeDriver) optionProblem {
	if !d.denies(AttributeAllowCaps, containerpolicy.CapName(value)) || !d.denies(AttributeAllowCaps, "all") {
		return optionProblem{}
	}
	var wanted []string
	for i := range l.g.Tasks {
		if t := &l.g.Tasks[i]; t.Driver == l.t.Driver {
			wanted = append(wanted, configValues(t.Config["cap_add"])...)
		}
	}
	wanted = slices.DeleteFunc(append(wanted, value), func(name string) bool { return strings.Contains(name, "${") || len(name) > maxCapName })
	allowed, _ := d.node.AllowedCaps(d.name)
	return d.unlessAllowed(containerpolicy.Permission{Kind: containerpolicy.Capability, Value: containerpolicy.CapName(value)},
		d.notAllowed(value, containerpolicy.AllowCapsSetting(allowed, wanted[:min(len(wanted), maxCaps)])))
}

// maxCaps and maxCapName limit what a job can put into a remedy. Linux has fewer and shorter ones.
const maxCaps, maxCapName = 64, 32

// AllowedCaps returns the capabilities that tasks of a driver may have on the node, and whether the
// node publishes them.
func (n *Node) AllowedCaps(driver string) (names []string, published bool) {
	list := nodeDriver{node: n, name: n.actualDriver(driver)}.attribute(AttributeAllowCaps)
	if list == "" || list == AttributeList(nil) {
		return nil, list != ""
	}
	return strings.Split(list, ","), true
}

// configValues returns the non-empty values of a driver option that is a scalar or a list of them.
func configValues(option any) (values []string) {
	switch option := option.(type) {
	case nil, map[string]any:
	case []string:
		return slices.DeleteFunc(slices.Clone(option), func(value string) bool { return value == "" })
	case []any:
		for _, element := range option {
			values = append(values, configValues(element)...)
		}
	case float64:
		return []string{fmt.Sprintf("%.0f", option)}
	default:
		return configValues([]string{fmt.Sprint(option)})
	}
	return values
}

// configValue returns the first of an option's values, or "".
func configValue(option any) string { return append(configValues(option), "")[0] }
