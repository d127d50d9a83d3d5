// This file describes the steps of a plan.

package projectcli

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
)

// JobNote says why and how a job's containers are replaced. reasons follow that of its restart.
func JobNote(j project.JobStep, reasons ...string) string {
	var notes []string
	if j.Restart.Cause != "" {
		notes = append(notes, formatRestart(j.Restart))
	}
	notes = append(notes, reasons...)
	add := func(text string) {
		notes = lists.AppendUnique(notes, text)
	}
	for _, g := range j.Groups {
		switch {
		case j.Schedule != "":
			add("runs on the schedule " + j.Schedule)
		case j.IsTemplate:
		case j.Type == cluster.JobTypeBatch || j.Type == cluster.JobTypeSysBatch:
			add("runs once")
		case !g.Replaced:
		case !g.StopFirst:
			add("rolling update: a new container is healthy before an old one stops")
		case g.Count == 1:
			add("stops before it is replaced, so it is briefly unavailable")
		default:
			add("rolling update: each container stops before it is replaced")
		}
	}
	return strings.Join(notes, "; ")
}

func formatRestart(r project.Restart) string {
	switch r.Cause {
	case project.RestartRequested:
		return "a flag requests new containers"
	case project.RestartSecrets:
		return "its secret values have changed: " + strings.Join(r.Names, ", ")
	case project.RestartReseed:
		return project.DisplayPath(r.Names[0]) + " is copied again"
	case project.RestartDependency:
		return "it depends on " + r.Names[0] + " with restart: true"
	case project.RestartRerun:
		if len(r.Names) == 0 {
			return "it has completed, and runs again"
		}
		return "it runs again, because " + r.Names[0] + " starts"
	case project.RestartFailed:
		return "it has failed"
	case project.RestartUpdateFailed:
		return "its last update has failed"
	}
	return string(r.Cause)
}
