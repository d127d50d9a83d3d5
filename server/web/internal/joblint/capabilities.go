// This file implements the warning about nodes whose allow_caps lacks default capabilities.

package joblint

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/server/state"
)

// MissingDefaultCaps warns if a Compose service could run on a node that takes default capabilities
// from it. Compose files are written for Docker's defaults. It names only the first such node.
func MissingDefaultCaps(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	if job.Meta[cluster.MetaComposeProject] == "" {
		return nil
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		mayRun := job.MayRun(g)
		for n := range sn.Nodes() {
			if found := missingDefaultCaps(g, n); found != nil && mayRun(n) {
				return found
			}
		}
	}
	return nil
}

func missingDefaultCaps(g *cluster.TaskGroup, n *cluster.Node) cluster.Problems {
	allowed, published := n.AllowedCaps("docker")
	missing := containerpolicy.MissingCaps(allowed, containerpolicy.DefaultCaps())
	if !published || len(missing) == 0 {
		return nil
	}
	for i := range g.Tasks {
		t := &g.Tasks[i]
		list, _ := t.Config["cap_drop"].([]any)
		var dropped []string
		for _, name := range list {
			dropped = append(dropped, fmt.Sprint(name))
		}
		if !t.HasImage() || t.Config["privileged"] == true || len(containerpolicy.MissingCaps(dropped, missing)) == 0 {
			continue
		}
		return cluster.Problems{{Path: cluster.Path("").Label("group", g.Name).Label("task", t.Name), Code: cluster.ProblemAllowCaps, Subject: n.Name,
			Text: fmt.Sprintf(`allow_caps of node %s lacks the default capabilities %s, so programs that need them fail there: `+
				`set %s in its plugin "docker" config, or list them in cap_drop`,
				n.Name, strings.Join(missing, ", "), containerpolicy.AllowCapsSetting(allowed, missing))}}
	}
	return nil
}
