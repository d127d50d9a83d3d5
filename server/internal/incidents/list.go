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
	if job := sn.Job(f.Namespace, f.JobID); job != nil && job.ParentID != "" {
		f.JobID = job.ParentID
	}
	h := readRecords(sn)
	h.dropDeletedNamespaces(sn)
	return h.list(f, h.nodesOf(sn, f, mayRead), now, mayRead)
}

// nodesOf returns the nodes on which the selected project or job runs, or has had an incident. Only
// the jobs that the caller may read count.
func (h history) nodesOf(sn *state.Snapshot, f api.IncidentFilter, mayRead func(api.Incident) bool) map[cluster.ID]bool {
	nodes := map[cluster.ID]bool{}
	if f.Project == "" && f.JobID == "" {
		return nodes
	}
	for a := range sn.Allocs() {
		if i := jobIncident(a.Job); isAbout(f, i) && mayRead(i) {
			nodes[a.NodeID] = true
		}
	}
	for _, r := range h.records {
		if selects(f, r.Incident) && mayRead(r.Incident) {
			nodes[r.NodeID] = true
		}
	}
	return nodes
}

// list also selects the upgrades and reboots of the given nodes.
func (h history) list(f api.IncidentFilter, nodes map[cluster.ID]bool, now time.Time, mayRead func(api.Incident) bool) api.IncidentList {
	list := api.IncidentList{Incidents: []api.Incident{}}
	if !h.completeSince.IsZero() {
		list.CompleteSince = later(h.completeSince, now.UTC().Add(-retention))
	}
	shown := map[string]record{}
	for id, r := range h.records {
		isContext := nodes[r.NodeID] && (r.Kind == api.IncidentUpgrade || r.Kind == api.IncidentReboot) && overlaps(f, r.Incident)
		switch cause, hasCause := h.records[r.CausedBy]; {
		case !isContext && !selects(f, r.Incident):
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

func selects(f api.IncidentFilter, i api.Incident) bool { return overlaps(f, i) && isAbout(f, i) }

func overlaps(f api.IncidentFilter, i api.Incident) bool {
	return (i.End.IsZero() || !i.End.Before(f.Since)) && (f.Until.IsZero() || i.Start.Before(f.Until))
}

func isAbout(f api.IncidentFilter, i api.Incident) bool {
	matches := func(wanted, value string) bool { return wanted == "" || wanted == value }
	return (f.NodeID.IsZero() || f.NodeID == i.NodeID) && matches(f.Namespace, i.Namespace) && matches(f.Project, i.Project) && matches(f.JobID, i.JobID)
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
	words, name := []string{"cluster job logs"}, i.JobID
	if i.Project != "" && strings.HasPrefix(i.Object, i.Project+"/") {
		words, name = []string{"cluster logs"}, i.Object
	}
	if i.Namespace != cluster.DefaultNamespace {
		words = append(words, "-namespace="+cluster.ShellWord(i.Namespace))
	}
	switch {
	case !i.CauseTime.IsZero():
		words = append(words, "-until", i.CauseTime.Format(time.RFC3339Nano), "-tail 20 -alloc", i.AllocID.String(), "-task", cluster.ShellWord(i.Task))
	case i.End.IsZero():
		words = append(words, "-since", since.Format(time.RFC3339))
	default:
		words = append(words, "-since", since.Format(time.RFC3339), "-until", until.Format(time.RFC3339))
	}
	return strings.Join(append(words, cluster.ShellWord(name)), " ")
}
