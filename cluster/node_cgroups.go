// This file describes the cgroup controllers that a node lacks, and the limits lost with them.

package cluster

import "strings"

// AttributeMissingCgroups lists the cgroup controllers that a node cannot use for its tasks,
// separated by commas. A node that has all of them does not set it.
const AttributeMissingCgroups = "cluster.cgroups.missing"

// MissingCgroups returns the cgroup controllers that the node cannot use for its tasks.
func (n *Node) MissingCgroups() []string {
	return strings.FieldsFunc(n.Attributes[AttributeMissingCgroups], func(r rune) bool { return r == ',' })
}

// MissingCgroupWarning says what does not work without a cgroup controller, and how to enable it.
func MissingCgroupWarning(controller string) string {
	limits, remedy := "its limits", "enable it in the kernel"
	switch controller {
	case "memory":
		limits = "memory limits"
		remedy = "add cgroup_enable=memory to the kernel command line (/boot/firmware/cmdline.txt on Raspberry Pi OS) and reboot"
	case "cpu":
		limits, remedy = "CPU shares and limits", "boot a kernel with CONFIG_CGROUP_SCHED, and without cgroup_disable=cpu"
	case "pids":
		limits, remedy = "process limits", "boot a kernel with CONFIG_CGROUP_PIDS, and without cgroup_disable=pids"
	}
	return "the " + controller + " cgroup controller is unavailable, so " + limits + " are not enforced: " + remedy +
		"; if the agent runs in a container, delegate the controller to it"
}
