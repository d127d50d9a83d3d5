// This file implements the project page's table of services and containers.

package ui

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

const maxContainersPerService, maxNodesPerService = 10, 3

// serviceTable lists a project's services with their containers.
type serviceTable struct {
	Rows  []projectServiceRow
	Usage usageReport
}

type projectServiceRow struct {
	api.ProjectService
	DisplayName    string
	Address        string // of its job's page
	Nodes          []pageLink
	MoreNodes      int
	Usage          usageCells
	Containers     []containerRow
	MoreContainers int
	Error          string // why the containers are unknown
	MayRestart     bool
	Terminal       string // the URL for its first running container, or ""
}

// containerRow is one task of an allocation that has not ended.
type containerRow struct {
	allocRow
	Task       string // "" until the node reports it
	Usage      usageCells
	MayRestart bool
	Terminal   string // its URL, or ""
}

// serviceNames has the names of a project's services, such as shop/web, by job ID.
type serviceNames map[string]string

func newServiceNames(p *api.Project) serviceNames {
	names := serviceNames{}
	for _, s := range p.Services {
		names[s.JobID] = p.Name + "/" + s.Name
	}
	return names
}

// readServiceNames returns no names if the project cannot be read.
func (pr *pageRequest) readServiceNames(ctx context.Context, key projectKey) serviceNames {
	project, _, err := pr.Project(ctx, key.Name, api.Query{Stale: true, Namespace: key.Namespace})
	if err != nil {
		return nil
	}
	return newServiceNames(project)
}

// One returns a job's name, or its ID if the project no longer has it.
func (n serviceNames) One(jobID string) string { return cmp.Or(n[jobID], jobID) }

// Of is like One for several jobs.
func (n serviceNames) Of(jobIDs []string) (names []string) {
	for _, id := range jobIDs {
		names = append(names, n.One(id))
	}
	return names
}

// serviceTable reads the containers of a project's services, and their usage.
func (pr *pageRequest) serviceTable(ctx context.Context, key projectKey, services []api.ProjectService, waitForUsage bool) *serviceTable {
	if len(services) == 0 {
		return nil
	}
	t := &serviceTable{Rows: make([]projectServiceRow, len(services))}
	var usage sync.WaitGroup
	usage.Go(func() {
		t.Usage = pr.usage(ctx, key.Address()+"/usage", waitForUsage, key.Namespace, []string{key.Name}, nil)
	})
	var group errgroup.Group
	group.SetLimit(maxConcurrentRequests)
	for i, s := range services {
		group.Go(func() error {
			t.Rows[i] = pr.projectServiceRow(ctx, key, s)
			return nil
		})
	}
	group.Wait()
	usage.Wait()
	for i := range t.Rows {
		s := &t.Rows[i]
		s.Usage = t.Usage.cells("s-"+s.JobID, func(u *api.TaskUsage) bool { return u.JobID == s.JobID })
		for k := range s.Containers {
			c := &s.Containers[k]
			c.Usage = t.Usage.cells("c-"+c.ID.String()+"-"+c.Task, func(u *api.TaskUsage) bool { return u.AllocID == c.ID && u.Task == c.Task })
		}
	}
	return t
}

func (pr *pageRequest) projectServiceRow(ctx context.Context, key projectKey, s api.ProjectService) projectServiceRow {
	row := projectServiceRow{ProjectService: s, DisplayName: key.Name + "/" + s.Name}
	if s.Drift == api.DriftRemoved {
		return row
	}
	row.Address = jobURL(key.Namespace, s.JobID)
	allocs, _, err := pr.JobAllocations(ctx, s.JobID, false, api.Query{Stale: true, Namespace: key.Namespace})
	if err != nil {
		row.Error = "Cannot list its containers: " + err.Error()
	}
	allocs = slices.DeleteFunc(allocs, func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() })
	if len(allocs) == 0 {
		return row
	}
	mayRestart, _ := pr.May(ctx, api.AllocLifecycle, key.Namespace, s.JobID)
	mayExec, _ := pr.May(ctx, api.AllocExec, key.Namespace, s.JobID)
	row.addContainers(allocs, mayRestart, mayExec)
	return row
}

func (s *projectServiceRow) addContainers(allocs []api.AllocListStub, mayRestart, mayExec bool) {
	lists.Sort(allocs, func(a, b api.AllocListStub) int {
		return cmp.Or(len(a.Name)-len(b.Name), strings.Compare(a.Name, b.Name), strings.Compare(a.NodeName, b.NodeName), cmp.Compare(b.CreateIndex, a.CreateIndex))
	})
	for i := range allocs {
		a := &allocs[i]
		if node := (pageLink{a.NodeName, api.NodePage(a.NodeID)}); !slices.Contains(s.Nodes, node) {
			s.Nodes = append(s.Nodes, node)
		}
		for _, c := range containersOf(a) {
			state, reachable := a.TaskStates[c.Task].State, a.ClientStatus == cluster.ClientRunning && a.DesiredStatus == cluster.DesiredRun
			c.MayRestart = mayRestart && reachable && state != cluster.TaskDead
			if mayExec && reachable && state == cluster.TaskRunning {
				c.Terminal = api.AllocationPage(a.ID) + "/terminal?task=" + url.QueryEscape(c.Task)
				s.Terminal = cmp.Or(s.Terminal, api.AllocationPage(a.ID)+"/terminal") // which selects the main task
			}
			s.Containers, s.MayRestart = append(s.Containers, c), s.MayRestart || c.MayRestart
		}
	}
	s.Nodes, s.MoreNodes = truncate(s.Nodes, maxNodesPerService)
	s.Containers, s.MoreContainers = truncate(s.Containers, maxContainersPerService)
}

// containersOf returns a row for each task, except those that have done their work, as init containers do.
func containersOf(a *api.AllocListStub) (rows []containerRow) {
	for _, task := range slices.Sorted(maps.Keys(a.TaskStates)) {
		state := a.TaskStates[task]
		if state.State == cluster.TaskDead && !state.Failed {
			continue
		}
		alone := *a
		alone.TaskStates = map[string]cluster.TaskStateView{task: state}
		row := containerRow{allocRow: newAllocRow(&alone), Task: task}
		if row.Name = a.Container(task); a.ContainerName == "" && len(a.TaskStates) > 1 { // an older server names only the allocation
			row.Name += "/" + task
		}
		switch {
		case state.Failed:
			row.State, row.Condition = "failed", cluster.ConditionUnhealthy
		case state.State == cluster.TaskPending && row.Condition == cluster.ConditionHealthy:
			row.State, row.Condition = "starting", cluster.ConditionChanging
		}
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		return []containerRow{{allocRow: newAllocRow(a)}}
	}
	return rows
}

// showProjectUsage shows only the table, and waits for its usage.
func showProjectUsage(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := v.project()
	project, _, err := v.Project(ctx, key.Name, api.Query{Stale: true, Namespace: key.Namespace})
	if err != nil {
		return err
	}
	v.renderStatic(http.StatusOK, "usage", "Usage of "+key.Name, usagePage{Back: key.link(), Services: v.serviceTable(ctx, key, project.Services, true)})
	return nil
}
