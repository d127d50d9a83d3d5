// This file finds, without a dry run, why a revision or a job version cannot be restored.

package projects

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// jobInputs is what the cluster stores for the versions of a project's job.
type jobInputs struct {
	sn     *state.Snapshot
	record project.Record
	items  map[string]string
}

// readInputs returns nil for a job that no deployment of a project has registered, and if its variables
// cannot be read. Nothing is then known to be missing.
func readInputs(sn *state.Snapshot, open vars.Open, job *cluster.Job) *jobInputs {
	if !isMember(job) {
		return nil
	}
	stored, err := vars.Get(sn, open, job.Namespace, project.RecordPath(job.Meta[cluster.MetaComposeProject]))
	if err != nil || stored == nil {
		return nil
	}
	record, err := project.DecodeRecord(stored.Items[recordItem])
	if err != nil {
		return nil
	}
	own, err := vars.Get(sn, open, job.Namespace, project.VariablePath(job.ID))
	if err != nil {
		return nil
	}
	return &jobInputs{sn, record, cmp.Or(own, new(cluster.Variable)).Items}
}

func (in *jobInputs) missingImage(namespace string, needed []project.Image) string {
	return project.MissingImage(needed, func(reference string) (string, bool) {
		image, _ := in.sn.Image(namespace, cluster.QualifyImageName(reference)) // nodes cannot use a damaged record either
		return cmp.Or(image, new(cluster.PushedImage)).ID, image != nil
	})
}

// RevertObstacles returns, by version number, why a job cannot be reverted to its earlier versions.
func RevertObstacles(sn *state.Snapshot, open vars.Open, job *cluster.Job) map[uint64]string {
	in := readInputs(sn, open, job)
	if in == nil {
		return nil
	}
	obstacles := map[uint64]string{}
	for _, v := range sn.JobVersions(job.Namespace, job.ID) {
		if obstacle := in.revertObstacle(v, job, project.RunsOnlyOnce(job)); obstacle != "" && v.Version != job.Version {
			obstacles[v.Version] = obstacle
		}
	}
	return obstacles
}

// CopyObstacle returns why an earlier version of a job cannot be registered again as it is, or "".
func CopyObstacle(sn *state.Snapshot, open vars.Open, version, job *cluster.Job) string {
	if in := readInputs(sn, open, job); in != nil {
		return in.revertObstacle(version, job, true)
	}
	return ""
}

// revertObstacle returns "" if there is none. copied means that the version gets no new values of its Secrets.
func (in *jobInputs) revertObstacle(version, job *cluster.Job, copied bool) string {
	needed := in.record.PushedImagesOf(version)
	for i := range needed {
		needed[i].Content = "" // a job runs whichever image has its tag
	}
	switch missing := project.DescribeMissing(project.MissingValues(version, in.items, false), in.missingImage(job.Namespace, needed)); {
	case missing != "":
		return missing + ": choose a newer version, or deploy the earlier files again"
	case copied && project.HasStaleSecrets(version, job, in.items):
		return "it may not have the current values of its Secrets: apply the earlier manifest, or use a token that may apply manifests"
	}
	return ""
}

// WorkloadProject returns the project of a job whose Kubernetes workload is stored. ok is false for other jobs,
// including those from converted files.
func WorkloadProject(sn *state.Snapshot, open vars.Open, job *cluster.Job) (name string, ok bool) {
	ref, known := kube.ParseRef(job.Meta[cluster.MetaKubeObject])
	if !known || !isMember(job) {
		return "", false
	}
	stored, err := vars.Get(sn, open, job.Namespace, kubedeploy.ObjectPath(ref))
	return keyOf(job).Name, stored != nil || err != nil // the rollback reports the error
}

// Revisions returns a project's revisions, newest first, each with its Obstacle.
func Revisions(sn *state.Snapshot, open vars.Open, key Key) []api.ProjectRevision {
	all, jobs, inputs := []api.ProjectRevision{}, Jobs(sn, key), map[string]*jobInputs{}
	for _, job := range jobs {
		inputs[job.ID] = readInputs(sn, open, job)
	}
	for _, r := range ReadHistory(sn, key).Revisions {
		r.Obstacle = r.findObstacle(sn, key, jobs, inputs)
		all = append(all, r.ProjectRevision)
	}
	return all
}

// findObstacle has those reasons of deploy.Engine.PlanRollback that the state shows.
func (r Revision) findObstacle(sn *state.Snapshot, key Key, jobs []*cluster.Job, inputs map[string]*jobInputs) string {
	if len(jobs) == 0 {
		return "the project has no jobs"
	}
	wanted := r.withStoredVersions(sn, key.Namespace).Jobs
	missing := slices.DeleteFunc(slices.Sorted(maps.Keys(wanted)), func(id string) bool {
		return slices.ContainsFunc(jobs, func(j *cluster.Job) bool { return j.ID == id })
	})
	for _, job := range jobs {
		version, listed := wanted[job.ID]
		if !listed {
			if len(missing) > 0 && !job.Stop {
				return fmt.Sprintf(project.ObstacleRenamed, missing[0], job.ID)
			}
		} else if obstacle := versionObstacle(sn, job, version, inputs[job.ID]); obstacle != "" {
			return fmt.Sprintf("job %q: %s", job.ID, obstacle)
		}
	}
	return ""
}

func versionObstacle(sn *state.Snapshot, job *cluster.Job, wanted api.ProjectJobVersion, in *jobInputs) string {
	switch target := sn.JobVersion(job.Namespace, job.ID, wanted.Version); {
	case wanted.CreateIndex != job.CreateIndex:
		return project.ObstacleRecreated
	case target == nil:
		return fmt.Sprintf(project.ObstacleVersionGone, wanted.Version)
	case in == nil, target.Version == job.Version, project.RunsOnlyOnce(job):
		return ""
	default: // a rollback reads the values of Secrets again
		return project.DescribeMissing(project.MissingValues(target, in.items, false), in.missingImage(job.Namespace, in.record.PushedImagesOf(target)))
	}
}
