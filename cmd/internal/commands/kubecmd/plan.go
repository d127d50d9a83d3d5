// This file prints a plan.

package kubecmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
)

// printPlan prints what happens to each object and, with diffs, to each job.
func (s *session) printPlan(diffs bool) {
	for _, n := range s.plan.Namespaces {
		if len(n.Changes) > 0 && (len(s.plan.Namespaces) > 1 || n.Name != cluster.DefaultNamespace) {
			s.Out.Line("%s", s.Out.Bold(fmt.Sprintf("Namespace %s:", n.Name)))
		}
		for _, c := range n.Changes {
			if s.Out.Line("%s %s", c.Object().Ref, c.Action); len(c.KeptKeys) > 0 {
				s.Out.Line("  It keeps the stored values of %s, which differ from the rendered ones. To replace them, pass --replace-secret %s",
					strings.Join(c.KeptKeys, ", "), c.New.Name)
			}
			if c.Action == kube.Created && c.New.Kind == kube.Claim && n.HasVolume(c.New.Name) {
				s.Out.Line("  It gets the existing volume %s, with its data: `cluster volume status` shows what else uses that", c.New.Name)
			}
			if c.New == nil && c.Old.HasData() && !s.Bool("volumes") {
				s.Out.Line("  Its data is kept: see `cluster kube get pvc`")
			}
			if c.New == nil && c.Old.Kind == kube.Namespace {
				s.Out.Line("  The cluster keeps the namespace, with its settings and other jobs: see `cluster namespace delete`")
			}
		}
		if diffs || s.Command.Name != deleteCommandName { // a deletion is printed when it is done
			s.printJobs(n, diffs)
		}
	}
	if !s.plan.HasChanges() && s.Command.Name != deleteCommandName {
		s.Out.Line("Everything is up to date")
	}
}

func (s *session) printJobs(n *kubedeploy.Namespace, diffs bool) {
	rows := [][]string{{"Workload", "Action", "Pods", "Node", "Note"}}
	var notes []string
	var changes []*cluster.JobDiff
	for _, b := range n.Batches {
		if b.Plan == nil {
			continue
		}
		for _, j := range b.Plan.Jobs {
			if j.Diff != nil && diffs {
				changes = append(changes, j.Diff)
			}
			if row := jobRow(j, b.Stage); row != nil {
				rows = append(rows, append([]string{n.Workload(j.ID).Ref.String()}, row...))
			}
			if len(j.HostPaths) > 0 && b.Plan.NewNode {
				notes = append(notes, fmt.Sprintf("%s always runs on node %s, which has its host paths; --node chooses another", n.Workload(j.ID).Ref, b.Plan.Record.NodeName))
			}
		}
		for _, v := range b.Plan.Volumes {
			if note := newVolumeNote(v); v.IsNew() && !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
			if note := backupNote(v); note != "" && !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}
	}
	if len(rows) > 1 {
		s.Out.Line("")
		s.Out.Table(rows)
	}
	for _, note := range notes {
		s.Out.Line("%s", note)
	}
	for _, diff := range changes {
		s.Out.Line("")
		display.DiffPrinter{Output: s.Out}.Job(diff)
	}
	if len(rows) > 1 {
		s.Out.Line("")
	}
}

// backupNote describes the change of a volume's backup policy, or returns "".
func backupNote(v project.VolumeStep) string {
	switch {
	case v.Backup == nil:
		return ""
	case v.Backup.To == nil:
		return "The backup policy of volume " + v.Name + " is removed"
	}
	return fmt.Sprintf("Backups of volume %s: %s", v.Name, v.Backup.To)
}

// jobRow returns nil if nothing happens to the job.
func jobRow(j project.JobStep, stage kubedeploy.Stage) []string {
	g, note := j.Groups[0], ""
	switch {
	case j.Action == project.ActionNone && !j.StoreSecrets:
		return nil
	case j.Action == project.ActionNone:
		j.Action, note = project.ActionUpdate, "mounted files or a route's users change without a restart"
	case stage == kubedeploy.PreHooks:
		note = "hook, before the workloads"
	case stage == kubedeploy.PostHooks:
		note = "hook, after the workloads"
	case j.Restart.Cause == project.RestartSecrets:
		note = "its secret values have changed: " + strings.Join(j.Restart.Names, ", ")
	case j.Restart.Cause == project.RestartFailed || j.Restart.Cause == project.RestartUpdateFailed:
		note = "its last run or update has failed"
	case j.Action != project.ActionUpdate && j.Action != project.ActionRestart || j.Type == cluster.JobTypeBatch:
	case g.Count == 0 && j.Type != cluster.JobTypeSystem:
		note = "all pods stop"
	case !g.Replaced && countChanges(j.Diff):
		note = "the number of pods changes; the others keep running"
	case !g.Replaced:
		note = "the pods keep running"
	case g.StopFirst:
		note = "each pod stops before it is replaced"
	default:
		note = "a new pod is ready before an old one stops"
	}
	count, nodes := strconv.Itoa(g.Count), strings.Join(j.Nodes, ", ")
	if j.Type == cluster.JobTypeSystem {
		count = "1 per node"
	}
	if len(j.Nodes) > 3 {
		nodes = termfmt.Plural(len(j.Nodes), "node")
	}
	return []string{string(j.Action), count, nodes, note}
}

// countChanges reports whether a workload's job gets another count. diff can be nil.
func countChanges(diff *cluster.JobDiff) bool {
	return diff != nil && len(diff.TaskGroups) > 0 &&
		slices.ContainsFunc(diff.TaskGroups[0].Fields, func(f cluster.FieldDiff) bool { return f.Name == "Count" && f.Old != f.New })
}

func newVolumeNote(v project.VolumeStep) string {
	switch {
	case v.Sharing != nil && v.Sharing.To.Share != nil:
		return fmt.Sprintf("New volume %s for the share %s", v.Name, v.Sharing.To.Share)
	case v.Sharing != nil:
		return fmt.Sprintf("New volume %s in class %s", v.Name, v.Class)
	}
	return fmt.Sprintf("New volume %s in class %s, on node %s", v.Name, cmp.Or(v.Class, cluster.ClassLocal), v.NodeName)
}
