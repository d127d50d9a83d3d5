// This file finds the problems of maintenance and reboots, and marks those that a maintenance explains.

package problems

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
)

// failedRebootNotice is how long a failed rolling reboot stays a problem, unless a user dismisses it.
const failedRebootNotice = 24 * time.Hour

func (f *finder) findMaintenanceProblems() {
	status := maintenance.Read(f.Snapshot)
	for _, m := range status.Nodes {
		if m.Expired && m.Phase != api.MaintenanceRecovering && f.downProblem(m.NodeID) == "" {
			f.add(m.NodeID.String(), api.Problem{Code: api.ProblemMaintenanceOverdue, Severity: api.SeverityWarning, Object: m.Node, NodeID: m.NodeID,
				Since: m.Until, Title: "Node " + m.Node + " is still in maintenance", Detail: "its host has not rebooted, and it accepts no allocations",
				Remedy: "Reboot the host, or end the maintenance", Command: "cluster node maintain -end " + cluster.ShellWord(m.Node)})
		}
	}
	if r := status.Reboot; r != nil && r.Status == api.RebootFailed && f.Now.Sub(r.EndedAt) < failedRebootNotice {
		p := api.Problem{Code: api.ProblemRebootFailed, Severity: api.SeverityWarning, Since: r.EndedAt, Title: "The rolling reboot has stopped",
			Detail: r.Error, Remedy: "See which hosts are left. Then reboot those, or dismiss this with -cancel", Command: "cluster node reboot -monitor"}
		for _, host := range r.Hosts {
			if host.Status == api.RebootFailed {
				p.Object, p.NodeID, p.CausedBy = host.Node, host.NodeID, f.downProblem(host.NodeID)
			}
		}
		f.add(r.ID.String(), p)
	}
}

// silence sets SilencedUntil in the problems of the nodes that are awaited, of their services and
// volumes, and in the effects of those. all is in the order of api.ProblemList.
func (f *finder) silence(all []api.Problem) []api.Problem {
	awaited := slices.DeleteFunc(maintenance.Nodes(f.Snapshot), func(m api.Maintenance) bool { return m.Expired })
	var cause *api.Problem
	for i := range all {
		p := &all[i]
		if p.CausedBy != "" {
			p.SilencedUntil = cause.SilencedUntil
			continue
		}
		cause = p
		for _, m := range awaited {
			if f.concerns(p, &m) && m.Until.After(p.SilencedUntil) {
				p.SilencedUntil = m.Until.Truncate(time.Second)
			}
		}
	}
	return all
}

// concerns reports whether the maintenance can explain a problem that has no known cause.
func (f *finder) concerns(p *api.Problem, m *api.Maintenance) bool {
	v := f.Snapshot.Volume(p.VolumeID)
	switch {
	case p.Code == api.ProblemRebootFailed:
		return false
	case p.NodeID == m.NodeID, v != nil && v.Replication != nil && v.Replication.On(m.NodeID) != nil:
		return true
	case p.Code == api.ProblemDeploymentFailed:
		return false
	}
	return slices.ContainsFunc(m.Services, func(s api.MaintainedService) bool { return s.Namespace == p.Namespace && s.JobID == p.JobID })
}
