// This file warns in `cluster status` of nodes that cannot enforce resource limits.

package statuscmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// cgroupWarnings returns one line for each cgroup controller that a ready node lacks.
func cgroupWarnings(nodes []api.NodeListStub) (lines []string) {
	const maxNames = 5
	lacking := map[string][]string{}
	for _, n := range nodes {
		if n.Status != cluster.NodeStatusReady {
			continue
		}
		for _, controller := range n.MissingCgroups {
			lacking[controller] = append(lacking[controller], n.Name)
		}
	}
	for _, controller := range slices.Sorted(maps.Keys(lacking)) {
		names := slices.Sorted(slices.Values(lacking[controller]))
		where := strings.Join(names[:min(len(names), maxNames)], ", ")
		if len(names) > maxNames {
			where += fmt.Sprintf(" and %d more", len(names)-maxNames)
		}
		lines = append(lines, fmt.Sprintf("On %s, %s", where, cluster.MissingCgroupWarning(controller)))
	}
	return lines
}
