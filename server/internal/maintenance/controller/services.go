// This file finds the services that a maintenance affects, and measures their downtime.

package controller

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/impact"
)

// newMaintenance returns the record of a maintenance that starts now.
func (s *step) newMaintenance(id cluster.ID, timeout time.Duration) api.Maintenance {
	m := api.Maintenance{NodeID: id, Node: s.nodeName(id), Phase: api.MaintenanceDraining, StartedAt: s.now, Until: s.now.Add(timeout),
		BootID: s.boots[id].ID, Index: s.sn.Index()}
	if n := s.sn.Node(id); n != nil {
		m.WasIneligible = n.SchedulingEligibility == cluster.NodeIneligible
	}
	s.addServices(&m)
	return m
}

// addServices adds the allocations that are on the node now to the record.
func (s *step) addServices(m *api.Maintenance) {
	for a := range s.sn.AllocsByNode(m.NodeID) {
		if a.Terminal() || a.Job.IsBatch() || a.Job.IsSystem() && m.WasIneligible { // those would not return
			continue
		}
		group := api.ServiceDowntime{Namespace: a.Namespace(), JobID: a.JobID(), TaskGroup: a.TaskGroup, Name: impact.ServiceName(a.Job, a.TaskGroup)}
		at, found := slices.BinarySearchFunc(m.Services, group, func(s api.MaintainedService, g api.ServiceDowntime) int {
			return compareGroups(s.ServiceDowntime, g)
		})
		if !found {
			m.Services = slices.Insert(m.Services, at, api.MaintainedService{ServiceDowntime: group, Serving: s.countServing(m, group)})
		}
		if service := &m.Services[at]; !slices.Contains(service.Indexes, a.Index) {
			service.Indexes = append(service.Indexes, a.Index)
		}
	}
}

func compareGroups(a, b api.ServiceDowntime) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.JobID, b.JobID), strings.Compare(a.TaskGroup, b.TaskGroup))
}

func (s *step) nodeName(id cluster.ID) string {
	if n := s.sn.Node(id); n != nil {
		return n.Name
	}
	return cmp.Or(s.members[id].Name, id.Short())
}

// jobsOf returns the jobs of the record's services.
func jobsOf(m *api.Maintenance) (jobs []cluster.JobKey) {
	for _, service := range m.Services {
		jobs = append(jobs, cluster.JobKey{Namespace: service.Namespace, ID: service.JobID})
	}
	return slices.Compact(jobs)
}

// countServing counts the group's allocations that receive traffic. A report from before the reboot does
// not count, as the node may never be marked down.
func (s *step) countServing(m *api.Maintenance, group api.ServiceDowntime) (count int) {
	for a := range s.sn.AllocsByJob(group.Namespace, group.JobID) {
		n := s.sn.Node(a.NodeID)
		outdated := a.NodeID == m.NodeID && (m.Phase == api.MaintenanceRebooting || m.Rebooted && a.ModifyIndex <= m.Index)
		if a.TaskGroup == group.TaskGroup && n != nil && n.Alive() && !outdated &&
			a.TasksReady() && !a.HasAilingTask() && a.Registered()&^a.Passing == 0 {
			count++
		}
	}
	return count
}

// wantServing returns how many of the service's allocations should receive traffic again. The job may
// have been stopped or scaled down meanwhile.
func (s *step) wantServing(service *api.MaintainedService) int {
	job := s.sn.Job(service.Namespace, service.JobID)
	switch {
	case job == nil || job.Stop || job.Group(service.TaskGroup) == nil:
		return 0
	case job.IsSystem():
		return service.Serving
	}
	return min(service.Serving, job.Group(service.TaskGroup).Count)
}

// trackDowntime replaces the record's services with updated copies.
func (s *step) trackDowntime(m *api.Maintenance) {
	m.Services = slices.Clone(m.Services)
	for i := range m.Services {
		service := &m.Services[i]
		switch down := s.wantServing(service) > 0 && s.countServing(m, service.ServiceDowntime) == 0; {
		case down && service.DownSince.IsZero():
			service.DownSince = s.now
		case !down && !service.DownSince.IsZero():
			service.Downtime, service.DownSince = service.Downtime+max(0, s.now.Sub(service.DownSince)), time.Time{}
		}
	}
}

// discardAssumedDowntime corrects the services that count as down only because of the request to reboot.
func (s *step) discardAssumedDowntime(m *api.Maintenance) {
	running := *m
	running.Phase, m.Services = api.MaintenanceReady, slices.Clone(m.Services)
	for i := range m.Services {
		if s.countServing(&running, m.Services[i].ServiceDowntime) > 0 {
			m.Services[i].DownSince = time.Time{}
		}
	}
}

// addDowntime adds the downtime of a host's services to the totals.
func addDowntime(totals []api.ServiceDowntime, services []api.MaintainedService) []api.ServiceDowntime {
	for _, service := range services {
		at, found := slices.BinarySearchFunc(totals, service.ServiceDowntime, compareGroups)
		if found {
			service.Downtime += totals[at].Downtime
			totals[at] = service.ServiceDowntime
		} else {
			totals = slices.Insert(totals, at, service.ServiceDowntime)
		}
	}
	return totals
}
