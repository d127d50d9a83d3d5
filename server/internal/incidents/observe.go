// This file merges what the state shows into the history.

package incidents

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

const (
	// mergeWindow is how soon after its end an incident continues if it happens again.
	mergeWindow = 10 * time.Minute
	// lookback is how old an occurrence may be to start an incident. A node reports the failures during a
	// partition afterwards.
	lookback = 24 * time.Hour

	maxTitle, maxCause = 200, 300 // bytes
)

// Input is what the leader sees at one time.
type Input struct {
	Now         time.Time
	ClusterTime time.Time // a wrong clock that is ahead of it expires nothing
	Snapshot    *state.Snapshot
	Problems    []api.Problem
	Members     map[cluster.ID]cluster.Member // nil without gossip
	Leader      Leadership
}

// Leadership describes the start of the leader's term.
type Leadership struct {
	ID    cluster.ID
	Term  uint64
	Since time.Time
	// LastContact is when this server last knew of a leader before, or zero.
	LastContact time.Time
}

// observer is the state of one call of observe.
type observer struct {
	Input
	history
	series  map[string][]string // the IDs of the incidents of each series
	lasting map[string]bool     // by ID: the state shows that the incident has not ended
	open    int
	audit   []*cluster.AuditEntry // read on demand
}

// observe returns the history after the input. It does not modify h.
func observe(h history, in Input) history {
	in.Now = fromNanos(in.Now.UnixNano())
	o := &observer{Input: in, history: h, series: map[string][]string{}, lasting: map[string]bool{}}
	o.records = make(map[string]record, len(h.records))
	maps.Copy(o.records, h.records)
	o.dropDeletedNamespaces(in.Snapshot)
	o.correctFutureTimes(later(in.Now, fromNanos(in.ClusterTime.UnixNano())))
	for id, r := range o.records {
		if o.series[r.Series] = append(o.series[r.Series], id); r.isOpen() {
			o.open++
		}
	}
	if o.completeSince.IsZero() {
		o.completeSince = in.Now
	}
	// Causes come before their effects, and failures before the problems that only repeat them.
	o.observeDeployments()
	o.observeProblems(func(p api.Problem) bool { return p.JobID == "" })
	o.observeAllocations()
	o.observeProblems(func(p api.Problem) bool { return p.JobID != "" })
	o.observeChanges()
	for id, r := range o.records {
		if r.isOpen() && !o.lasting[id] {
			r.End = later(r.Last, in.Now)
			o.records[id] = r
		}
	}
	o.trim(earlier(in.Now, in.ClusterTime))
	return o.history
}

// find returns the incident of a series that has an occurrence at that time, or would take it in.
func (o *observer) find(series string, at time.Time) (found record, ok bool) {
	for _, id := range o.series[series] {
		r := o.records[id]
		if !at.Before(r.Start) && !at.After(r.Last) {
			return r, true
		}
		if r.Start.Sub(at) <= mergeWindow && (r.isOpen() || at.Sub(r.End) <= mergeWindow) && (!ok || compareRecords(r, found) > 0) {
			found, ok = r, true
		}
	}
	return found, ok
}

// create returns a new incident, or false if it is not to be recorded.
func (o *observer) create(series string, incident api.Incident) (record, bool) {
	r := record{Incident: incident, Series: series, Last: incident.Start}
	var exists bool
	if r.NamespaceIndex, exists = namespaceIndex(o.Snapshot, r.Namespace); !exists {
		return r, false
	}
	if r.isOpen() && o.open >= maxOpen || !r.isOpen() && o.Now.Sub(r.End) > lookback || o.isImplausible(r.Start) {
		return r, false
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", series, r.Start.UnixNano()))
	r.ID, r.Count = hex.EncodeToString(sum[:8]), 1
	if o.series[series] = append(o.series[series], r.ID); r.isOpen() {
		o.open++
	}
	return r, true
}

// isImplausible reports whether the start of a new incident is from a wrong clock, or too old to keep.
func (o *observer) isImplausible(t time.Time) bool {
	return o.Now.Sub(t) > retention || timeutil.IsFromTheFuture(t, o.Now)
}

func (o *observer) put(r record) {
	r.Title, r.Cause = oneline.Clean(r.Title, maxTitle), oneline.Clean(r.Cause, maxCause)
	o.records[r.ID], o.lasting[r.ID] = r, r.isOpen()
}

// occurrence is one event of a series, as an incident of its own would describe it.
type occurrence struct {
	series string
	api.Incident
}

// merge adds occurrences to the history. One that it already has can only change the end of its incident.
func (o *observer) merge(all ...occurrence) {
	lists.Sort(all, func(a, b occurrence) int {
		return cmp.Or(a.Start.Compare(b.Start), strings.Compare(a.series, b.series), a.NodeID.Compare(b.NodeID))
	})
	for _, one := range all {
		if timeutil.IsFromTheFuture(one.End, o.Now) {
			one.End = one.Start
		}
		r, found := o.find(one.series, one.Start)
		switch {
		case !found:
			if r, found = o.create(one.series, one.Incident); !found {
				continue
			}
		case timeutil.IsFromTheFuture(one.Start, o.Now):
			continue
		case one.Start.Before(r.Start):
			r.Start, r.Count = one.Start, r.Count+1
		case one.Start.After(r.Last):
			r.Last, r.Count = one.Start, r.Count+1
			if one.Kind == api.IncidentOOMKill || r.Kind != api.IncidentOOMKill { // an OOM kill explains the exits after it
				r.Kind, r.Cause, r.CauseTime, r.AllocID, r.NodeID, r.NodeName = one.Kind, one.Cause, one.CauseTime, one.AllocID, one.NodeID, one.NodeName
			}
			if r.Severity != api.SeverityCritical {
				r.Severity, r.Title = one.Severity, one.Title
			}
			r.User = cmp.Or(one.User, r.User)
		}
		if r.Kind == api.IncidentReboot { // each task reports the same reboot
			r.Count = 1
		}
		r.CausedBy = cmp.Or(r.CausedBy, one.CausedBy) // the cause can be recorded later
		if one.End.IsZero() || o.lasting[r.ID] {
			r.End = time.Time{}
		} else {
			r.End = later(later(r.End, one.End), r.Last)
		}
		o.put(r)
	}
}

// jobIncident returns the fields that identify a job, or the parent of a launch.
func jobIncident(job *cluster.Job) api.Incident {
	id, project := cmp.Or(job.ParentID, job.ID), syncjob.ProjectOf(job)
	i := api.Incident{Object: id, Namespace: job.Namespace, Project: project, JobID: id}
	if project != "" {
		parent := *job
		parent.ID, parent.ParentID = id, "" // a backup test has its service's name here
		i.Object = parent.DisplayName()
	}
	return i
}

// subject returns the name with which the title of an incident starts.
func subject(i api.Incident) string {
	if i.Namespace == cluster.DefaultNamespace {
		return i.Object
	}
	return i.Object + " (namespace " + i.Namespace + ")"
}

func (o *observer) nodeName(id cluster.ID) string {
	if n := o.Snapshot.Node(id); n != nil {
		return n.Name
	}
	return cmp.Or(o.Members[id].Name, id.Short())
}
