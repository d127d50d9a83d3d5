// This file implements the types and client of the incident history.

package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// IncidentsList returns the recorded incidents that the caller may read, with the permissions of
// ProblemsList. It is not a blocking query.
var IncidentsList = Route{Method: "GET", Path: "/v1/incidents", Needs: ReadJob, Global: true}

// IncidentKind is what happened. New kinds can be added.
type IncidentKind string

// The kinds of incidents.
const (
	IncidentProblem    IncidentKind = "problem" // an entry of the problem list; see Incident.Code
	IncidentDeployment IncidentKind = "deployment"
	IncidentExit       IncidentKind = "exit" // a task exited unexpectedly, or failed to start
	IncidentOOMKill    IncidentKind = "oom-kill"
	IncidentFailover   IncidentKind = "failover" // of an allocation, a replicated volume or the leader
	IncidentReboot     IncidentKind = "reboot"
	IncidentUpgrade    IncidentKind = "upgrade" // a node's agent changed its version
)

// Incident is something that happened to a job, volume, project or node, or to the cluster.
type Incident struct {
	ID       string
	Kind     IncidentKind
	Code     ProblemCode `json:",omitempty"` // of an IncidentProblem
	Severity Severity    `json:",omitempty"` // "" if nothing went wrong, as in a successful deployment
	Start    time.Time
	End      time.Time `json:",omitzero"` // zero while it lasts; equal to Start if it had no duration
	// Count is how often it happened between Start and End, such as the exits of a crash loop.
	Count int
	// CauseTime is set if Cause is a task's failure. That run's output is before it, and the next run's after it.
	CauseTime time.Time `json:",omitzero"`
	Title     string    // such as "shop/db down"
	Cause     string    `json:",omitempty"` // such as "killed at its memory limit of 512 MiB"
	User      string    `json:",omitempty"` // the user who started it, as in the audit log
	// CausedBy is the ID of the incident that explains this one. That incident has no CausedBy itself.
	CausedBy string `json:",omitempty"`
	// LogsCommand prints the logs of that time, or is "". It must run on the host of NodeName unless
	// JobID is set.
	LogsCommand string `json:",omitempty"`

	// Object names the service (such as shop/db), job, volume, project or node; "" for the whole cluster.
	Object    string     `json:",omitempty"`
	Namespace string     `json:",omitempty"`
	Project   string     `json:",omitempty"` // also set for the jobs of a project
	JobID     string     `json:",omitempty"` // for a launch or a dispatched job, its parent
	Task      string     `json:",omitempty"`
	AllocID   cluster.ID `json:",omitzero"` // in which Cause happened
	VolumeID  cluster.ID `json:",omitzero"`
	NodeID    cluster.ID `json:",omitzero"`
	NodeName  string     `json:",omitempty"`
}

// IncidentList is the response of IncidentsList.
type IncidentList struct {
	// Incidents has the oldest first. Each is directly followed by those that it caused.
	Incidents []Incident
	// Hidden counts the incidents that the caller may not read. It is 0 without the capability ReadAgent.
	Hidden int
	// CompleteSince is the time before which incidents were not recorded, or may have been deleted. It is
	// zero if recording has not begun, which needs all servers on version 0.5.0 or later.
	CompleteSince time.Time `json:",omitzero"`
}

// IncidentFilter selects incidents. Its zero fields select all. The incident that caused a selected one
// is selected too, and so are the upgrades and reboots of the nodes of a selected project or job.
type IncidentFilter struct {
	Since, Until time.Time // the incident overlaps this range
	Namespace    string
	Project      string
	JobID        string // a launch or a dispatched job in Namespace stands for its parent
	NodeID       cluster.ID
}

// Incidents lists past and current incidents. It fails with CodeNotFound on servers up to version 0.4.0.
func (c *Client) Incidents(ctx context.Context, f IncidentFilter, q Query) (*IncidentList, error) {
	for name, t := range map[string]time.Time{"since": f.Since, "until": f.Until} {
		if !t.IsZero() {
			q = q.with(name, t.UTC().Format(time.RFC3339Nano))
		}
	}
	if !f.NodeID.IsZero() {
		q = q.with("node_id", f.NodeID.String())
	}
	if q.Namespace = f.Namespace; f.Namespace == "" {
		q.Namespace = cluster.AllNamespaces
	}
	out, _, err := read[*IncidentList](ctx, c, IncidentsList.Path, q.with("project", f.Project).with("job", f.JobID))
	return out, err
}
