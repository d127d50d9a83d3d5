// This file implements the warnings about upstreams that no job provides.

package joblint

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// MissingUpstreams warns of Connect upstreams in the job's namespace that no job provides. Other
// namespaces are not checked, because the submitter may not be allowed to read them.
func MissingUpstreams(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	if !slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return len(g.Upstreams()) > 0 }) {
		return nil
	}
	names := map[string]bool{}
	offer := func(j *cluster.Job) {
		for _, name := range j.ServiceNames() {
			names[strings.ToLower(name)] = true
		}
	}
	for other := range sn.Jobs(job.Namespace, "") {
		if !other.Stop {
			offer(other)
		}
	}
	offer(job)
	var absent cluster.Problems
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Services {
			at := cluster.Path("").Label("group", g.Name).Index("service", k).Field("connect").Field("sidecar_service").Field("proxy")
			for n, u := range g.Services[k].Connect.Upstreams() {
				if cmp.Or(u.DestinationNamespace, job.Namespace) != job.Namespace || u.DestinationName == "" || strings.Contains(u.DestinationName, "${") || names[strings.ToLower(u.DestinationName)] {
					continue
				}
				hint := ""
				if near := cluster.Nearest(u.DestinationName, slices.Sorted(maps.Keys(names))); near != "" {
					hint = fmt.Sprintf("; did you mean %q?", near)
				}
				absent = append(absent, cluster.Problem{Path: at.Index("upstreams", n).Field("destination_name"),
					Text: fmt.Sprintf("no job provides service %.100q yet: connections to it are refused until one does%s", u.DestinationName, hint)})
			}
		}
	}
	return absent
}
