// This file implements the option cpuset_cpus.

package docker

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// chooseCores returns the cores that a container may run on; none means all. reserved are those of
// its resources, and available those of the node, or nil if they are unknown. An option that cannot
// apply is only a warning, because the scheduler does not place by it.
func chooseCores(option string, reserved, available []int) (cores []int, warning string) {
	wanted := cluster.ParseCoreList(option)
	switch {
	case option == "":
		return reserved, ""
	case len(reserved) > 0:
		warning = "the task runs on the cores that its resources reserve: remove one of the two"
	case len(wanted) == 0:
		warning = fmt.Sprintf(`%.100q is not a list of cores such as "0-2,7"`, option)
	case available != nil && slices.ContainsFunc(wanted, func(core int) bool { return !slices.Contains(available, core) }):
		warning = "this node has only the cores " + cluster.CoreList(available)
	default:
		return wanted, ""
	}
	return reserved, `option "cpuset_cpus" has no effect: ` + warning
}

// availableCores returns the cores that the agent may run on, or nil if they are unknown.
func availableCores() []int {
	status, _ := os.ReadFile("/proc/self/status")
	_, rest, _ := strings.Cut(string(status), "Cpus_allowed_list:")
	list, _, _ := strings.Cut(rest, "\n")
	return cluster.ParseCoreList(list)
}
