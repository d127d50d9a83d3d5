// This file selects and orders incidents for a reader.

package incidents

import (
	"maps"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// List returns the incidents that the filter selects and for which mayRead is true. Hidden counts the
// other selected ones.
func List(sn *state.Snapshot, f api.IncidentFilter, now time.Time, mayRead func(api.Incident) bool) api.IncidentList {
	return readRecords(sn).list(f, now, mayRead)
}

func (h history) list(f api.IncidentFilter, now time.Time, mayRead func(api.Incident) bool) api.IncidentList {
	list := api.IncidentList{Incidents: []api.Incident{}}
	if !h.completeSince.IsZero() {
		list.CompleteSince = later(h.completeSince, now.UTC().Add(-retention))
	}
	shown := map[string]record{}
	for id, r := range h.records {
		switch cause, hasCause := h.records[r.CausedBy]; {
		case !selects(f, r.Incident):
		case !mayRead(r.Incident):
			list.Hidden++
		case hasCause && mayRead(cause.Incident):
			shown[id], shown[cause.ID] = r, cause
		default:
			shown[id] = r
		}
	}
	effects := map[string][]record{} // "" has the incidents without a cause
	for _, r := range lists.Sorted(maps.Values(shown), compareRecords) {
		if cause, isShown := shown[r.CausedBy]; !isShown || cause.CausedBy != "" {
			r.CausedBy = ""
		}
		r.LogsCommand = logsCommand(r.Incident)
		effects[r.CausedBy] = append(effects[r.CausedBy], r)
	}
	for _, root := range effects[""] {
		list.Incidents = append(list.Incidents, root.Incident)
		for _, r := range effects[root.ID] {
			list.Incidents = append(list.Incidents, r.Incident)
		}
	}
	return list
}

func selects(f api.IncidentFilter, i api.Incident) bool {
	matches := func(wanted, value string) bool { return wanted == "" || wanted == value }
	return (i.End.IsZero() || !i.End.Before(f.Since)) && (f.Until.IsZero() || i.Start.Before(f.Until)) && (f.NodeID.IsZero() || f.NodeID == i.NodeID) &&
		matches(f.Namespace, i.Namespace) && matches(f.Project, i.Project) && matches(f.JobID, i.JobID)
}

// logsMargin is how much of the logs before and after an incident belongs to it.
const logsMargin = time.Minute

// logsCommand returns the command that prints the output of the incident's job, or the log of its node's
// agent. It returns "" for an incident about something else.
func logsCommand(i api.Incident) string {
	since, until := i.Start.Add(-logsMargin), i.End.Add(logsMargin)
	if i.JobID == "" {
		if i.NodeID.IsZero() {
			return ""
		}
		const layout = "'2006-01-02 15:04:05 UTC'"
		command := "journalctl -u cluster --since " + since.Format(layout)
		if !i.End.IsZero() {
			command += " --until " + until.Format(layout)
		}
		return command
	}
	words := []string{"cluster job logs"}
	if i.Namespace != cluster.DefaultNamespace {
		words = append(words, "-namespace="+cluster.ShellWord(i.Namespace))
	}
	switch {
	case !i.CauseTime.IsZero(): // output can reach the log just after the exit
		words = append(words, "-until", i.CauseTime.Add(2*time.Second).Format(time.RFC3339), "-tail 20 -task", cluster.ShellWord(i.Task))
	case i.End.IsZero():
		words = append(words, "-since", since.Format(time.RFC3339))
	default:
		words = append(words, "-since", since.Format(time.RFC3339), "-until", until.Format(time.RFC3339))
	}
	return strings.Join(append(words, cluster.ShellWord(i.JobID)), " ")
}
