// This file prints the plan of a deployment.

package composecmd

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
)

// printPlan prints a plan, and with diffs the changes to each job.
func (p *composeProject) printPlan(plan *project.Plan, diffs bool) {
	if len(plan.KeptOrphans) > 0 && !p.isEnabled("", "COMPOSE_IGNORE_ORPHANS") {
		p.warnOfOrphans(plan.KeptOrphans)
	}
	outdated := false
	for _, j := range plan.Jobs {
		if outdated = outdated || j.Outdated; j.Outdated {
			p.Out.Warn("service %q has changed, but --no-recreate keeps its containers and their number", j.Services[0])
		}
	}
	if !plan.HasChanges() {
		if !outdated {
			p.Out.Line("Project %q is up to date", p.name)
		}
		return
	}
	p.Out.Line("%s", p.Out.Bold(fmt.Sprintf("Plan for project %q:", p.name)))
	rows := [][]string{{"Service", "Action", "Replicas", "Node", "Note"}}
	for _, j := range plan.Jobs {
		if plan.Request.NoStart && j.Action == project.ActionStart {
			j.Action = project.ActionCreate
		}
		nodes := strings.Join(j.Nodes, ", ")
		if len(j.Nodes) > 3 {
			nodes = termfmt.Plural(len(j.Nodes), "node")
		}
		rows = append(rows, []string{strings.Join(j.Services, ", "), string(j.Action), formatReplicas(j), nodes, formatNote(j)})
	}
	for _, id := range plan.Remove {
		rows = append(rows, []string{project.ServiceName(p.name, id), "remove", "", "", "its volumes are kept"})
	}
	p.Out.Table(rows)
	var containers []string
	for _, c := range plan.DockerContainers {
		containers = append(containers, c.Name)
	}
	if len(containers) > 0 {
		p.Out.Line("Stop in Docker Engine: %s", strings.Join(containers, ", "))
	}
	p.printVolumePlan(plan)
	p.printHostPaths(plan)
	p.printPins(plan)
	for _, j := range plan.Jobs {
		if diffs && j.Diff != nil {
			p.Out.Line("")
			display.DiffPrinter{Output: p.Out, Verbose: false}.Job(j.Diff)
		}
	}
	p.Out.Line("")
}

func formatReplicas(j project.JobStep) string {
	if j.Type == cluster.JobTypeSystem || j.Type == cluster.JobTypeSysBatch {
		return "global"
	}
	count := 0
	for _, g := range j.Groups {
		count += g.Count
	}
	return strconv.Itoa(count)
}

// formatNote says why and how a job's containers are replaced.
func formatNote(j project.JobStep) string {
	if keys := newlyAppliedKeys(j.Diff); len(keys) > 0 {
		return projectcli.JobNote(j, "now applies "+strings.Join(keys, ", "))
	}
	return projectcli.JobNote(j)
}

func (p *composeProject) printVolumePlan(plan *project.Plan) {
	for _, v := range plan.Volumes {
		place := "on node " + v.NodeName
		if project.IsSharedClass(v.Class) {
			place = "in class " + v.Class + formatSharing(v.Sharing.To)
		}
		switch isNew, copied := v.IsNew(), v.Seed != nil && len(v.Seed.Files) > 0; {
		case v.HostPath != "":
			p.printNewDirectory(plan, v)
		case v.Sharing != nil && !project.IsSharedClass(v.Class):
			p.Out.Line("%s", describeSharing(v.Name, v.Sharing))
		case v.Replication != nil:
			p.Out.Line("%s", describeReplication(v))
		case isNew && copied:
			p.Out.Line("New volume %s %s, filled once from %s", v.Name, place, project.DisplayPath(v.Path))
		case isNew && v.Path != "":
			p.Out.Line("New volume %s %s, for %s", v.Name, place, project.DisplayPath(v.Path))
		case isNew:
			p.Out.Line("New volume %s %s", v.Name, place)
		case copied:
			p.Out.Line("Copy from %s into volume %s: %s", project.DisplayPath(v.Path), v.Name, v.Seed)
		}
		if v.ImportDir != "" {
			p.Out.Line("Copy Docker's volume %s into volume %s", plan.Record.Imports[v.Name].From, v.Name)
		}
		switch b := v.Backup; {
		case b == nil:
		case b.To == nil:
			p.Out.Line("Remove the backup policy of volume %s; its backups are kept", v.Name)
		case b.From == nil:
			p.Out.Line("Backups of volume %s: %s", v.Name, b.To)
		default:
			p.Out.Line("Backups of volume %s: %s (was: %s)", v.Name, b.To, b.From)
		}
	}
}

// printHostPaths says which services are tied to the node with the host paths.
func (p *composeProject) printHostPaths(plan *project.Plan) {
	var services, paths []string
	for _, j := range plan.Jobs {
		if len(j.HostPaths) > 0 {
			services = append(services, j.Services...)
		}
		paths = lists.AppendUnique(paths, j.HostPaths...)
	}
	if len(paths) == 0 {
		return
	}
	p.Out.Line("Host paths on node %s: %s", plan.Record.NodeName, strings.Join(paths, ", "))
	p.Out.Line("  No failover for %s: they always run on that node.", strings.Join(services, ", "))
	if plan.NewNode {
		p.Out.Line("  --node NAME chooses another node. --paths-as-volumes makes the paths volumes, which can be backed up and moved.")
	}
}

func (p *composeProject) warnOfOrphans(ids []string) {
	var names []string
	for _, id := range ids {
		names = append(names, project.ServiceName(p.name, id))
	}
	p.Out.Warn("project %q still has services that are no longer in its files: %s. Remove them with --remove-orphans", p.name, strings.Join(names, ", "))
}
