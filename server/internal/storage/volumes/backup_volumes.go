// This file lists the existing and deleted volumes with their projects, for backing up or restoring a project.

package volumes

import (
	"cmp"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// ProjectsByVolume returns, by volume name, the projects of a namespace that created the volume or whose
// jobs use it. A volume that was restored after its deletion has the projects that it had before.
func ProjectsByVolume(sn *state.Snapshot, open vars.Open, namespace string) map[string][]string {
	projects := map[string][]string{}
	add := func(volume, engineName string) {
		if name, isKube := kube.ProjectName(engineName); isKube {
			engineName = name
		}
		projects[volume] = lists.AppendUnique(projects[volume], engineName)
	}
	prefix := project.RecordPath("")
	for v, err := range vars.List(sn, open, namespace, prefix) {
		if err != nil || strings.Contains(v.Path[len(prefix):], "/") {
			continue // the project's jobs and deleted volumes still count
		}
		record, _ := project.DecodeRecord(v.Items[project.RecordItem]) // empty for a user's own variable
		for _, name := range record.Volumes {
			add(name, cluster.VariableText(v.Path[len(prefix):]))
		}
	}
	for job := range sn.Jobs(namespace, "") {
		for i := range job.TaskGroups {
			for _, request := range job.TaskGroups[i].Volumes {
				if name := job.Meta[cluster.MetaComposeProject]; name != "" {
					add(request.Source, name)
				}
			}
		}
	}
	for _, d := range backups.DeletedVolumes(sn, namespace) {
		if len(projects[d.Volume.Name]) == 0 {
			projects[d.Volume.Name] = d.Projects
		}
	}
	return projects
}

// BackupVolumes returns the response of api.BackupVolumesList.
func BackupVolumes(sn *state.Snapshot, open vars.Open, namespace string) []api.BackupVolume {
	all, projects := []api.BackupVolume{}, ProjectsByVolume(sn, open, namespace)
	describe := func(v *cluster.Volume, class string) api.BackupVolume {
		b := api.BackupVolume{Name: v.Name, ID: v.ID, Projects: projects[v.Name], Backup: cmp.Or(v.Backup, v.History().Newest),
			Class: class, Capabilities: v.RequestedCapabilities}
		if n := sn.Node(v.Holder()); n != nil && n.Alive() && (class == cluster.ClassLocal || class == cluster.ClassReplicated) {
			b.NodeID = n.ID
		}
		return b
	}
	for v := range sn.Volumes(namespace) {
		all = append(all, describe(v, v.StorageClass()))
	}
	lists.SortStable(all, func(a, b api.BackupVolume) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range backups.DeletedVolumes(sn, namespace) {
		b := describe(d.Volume, d.Class)
		b.Deleted = time.Unix(0, d.DeleteTime)
		all = append(all, b)
	}
	return all
}
