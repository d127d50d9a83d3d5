// This file implements the warnings about networks that no node has.

package joblint

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// MissingNetworks warns of host networks that no node has, and of bridge networks if no node
// supports them. Such groups stay unplaced until a node does.
func MissingNetworks(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	if !slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.OwnNetwork() || len(g.PortRequests()) > 0 }) {
		return nil
	}
	known, ok := map[string]bool{}, false
	for node := range sn.Nodes() {
		for name := range node.HostNetworks() {
			known[name] = true
		}
		ok = ok || node.Attributes[cluster.AttributeNetworks] != ""
	}
	var absent cluster.Problems
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		at := cluster.Path("").Label("group", g.Name)
		if g.OwnNetwork() && !ok {
			absent = append(absent, cluster.Problem{Path: at.Index("network", 0).Field("mode"),
				Text: "no node supports bridge networking, so the group will wait for one that does; " +
					cluster.PlacementReason{Code: cluster.PlacementNoBridge}.Advice("")})
		}
		for _, port := range g.PortRequests() {
			if port.HostNetwork == "" || port.HostNetwork == cluster.DefaultHostNetwork || known[port.HostNetwork] || strings.Contains(port.HostNetwork, "${") {
				continue
			}
			place := at.Index("network", 0)
			if port.Task != "" {
				place = at.Label("task", port.Task).Field("resources").Index("network", 0)
			}
			absent = append(absent, cluster.Problem{Path: place.Label("port", port.Label).Field("host_network"),
				Text: fmt.Sprintf("no node has host network %.100q, so the group will wait for one that does; %s", port.HostNetwork, hostNetworkAdvice(port.HostNetwork, slices.Sorted(maps.Keys(known))))})
			known[port.HostNetwork] = true // warn only once
		}
	}
	return absent
}

// hostNetworkAdvice suggests alternatives to an unknown host network name.
func hostNetworkAdvice(name string, known []string) string {
	advice := cluster.PlacementReason{Code: cluster.PlacementNoHostNetwork, Network: name}.Advice("")
	if near := cluster.Nearest(name, known); near != "" {
		return fmt.Sprintf("did you mean %q? Otherwise %s", near, advice)
	}
	if len(known) == 0 {
		return advice
	}
	quoted := make([]string, 0, 10)
	for _, one := range known[:min(len(known), cap(quoted))] {
		quoted = append(quoted, fmt.Sprintf("%q", one))
	}
	if more := len(known) - len(quoted); more > 0 {
		quoted = append(quoted, fmt.Sprintf("%d more", more))
	}
	return fmt.Sprintf("use one of %s, or %s", strings.Join(quoted, ", "), advice)
}
