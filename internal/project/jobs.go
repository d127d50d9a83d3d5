// This file examines and modifies registered jobs, whatever format they were written in.

package project

import (
	"cmp"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// The keys in a task's meta block that have Image.Content.
const (
	MetaImage     = "compose_image"
	MetaKubeImage = "kube_image"
)

// MetaKubeOverhead starts the keys in a group's meta block that have the overhead of a pod's RuntimeClass. The
// name of a resource follows.
const MetaKubeOverhead = "kube_overhead_"

// WritesData reports whether the job can change data that outlives its allocations: in a volume, an
// anonymous volume or a host path.
func WritesData(job *cluster.Job) bool {
	return len(WrittenVolumes(job)) > 0 || WritesHostPaths(job) ||
		slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.HasAnonymousVolumes() })
}

// DataWriters returns the jobs through which a job can change data: the job itself, and all
// dependencies of a one-shot service, because a migration changes its database. All of them write data. jobs
// has the project's jobs by ID.
func (r Record) DataWriters(job *cluster.Job, jobs map[string]*cluster.Job) []*cluster.Job {
	all := []*cluster.Job{job}
	if job.IsBatch() && !job.IsTemplate() {
		for _, id := range WithDependencies([]string{job.ID}, r.DependsOn)[1:] {
			all = append(all, jobs[id])
		}
	}
	return slices.DeleteFunc(all, func(j *cluster.Job) bool { return j == nil || !WritesData(j) })
}

// WrittenVolumes returns the volumes that a replica of the job may write to, sorted.
func WrittenVolumes(job *cluster.Job) (names []string) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, v := range g.Volumes {
			for index := 0; index < max(g.Count, 1) && !v.ReadOnly; index++ {
				names = append(names, v.SourceFor(index))
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// WritesHostPaths reports whether a container has a writable host path, or a volume of Docker Engine.
func WritesHostPaths(job *cluster.Job) bool {
	return slices.ContainsFunc(Tasks(job), func(t *cluster.Task) bool {
		onlyConfig := cluster.TaskGroup{Tasks: []cluster.Task{{Config: t.Config}}}
		return onlyConfig.PinnedReason() != ""
	})
}

// RunsOnlyOnce reports whether the job is that of a Kubernetes Job, which only new manifests run again.
func RunsOnlyOnce(job *cluster.Job) bool {
	return job.IsBatch() && !job.IsTemplate() && job.Meta[cluster.MetaKubeObject] != ""
}

// IsStoppable reports whether stopping a project stops the job. One that has completed is left alone,
// because it would run again when the project starts.
func IsStoppable(job *cluster.Job) bool {
	return !job.Stop && (job.Status != cluster.JobStatusDead || !job.IsBatch())
}

// AutoReverts reports whether the servers roll the job back when its deployment fails.
func AutoReverts(job *cluster.Job) bool {
	return slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.Update != nil && g.Update.AutoRevert })
}

// WithoutAutoRevert returns a copy of the job that the servers never roll back.
func WithoutAutoRevert(job *cluster.Job) *cluster.Job {
	next := *job
	next.Update.AutoRevert, next.TaskGroups = false, slices.Clone(job.TaskGroups)
	for i := range next.TaskGroups {
		if g := &next.TaskGroups[i]; g.Update != nil {
			g.Update = new(*g.Update)
			g.Update.AutoRevert = false
		}
	}
	return &next
}

// Tasks returns the tasks of all of the job's groups.
func Tasks(job *cluster.Job) (all []*cluster.Task) {
	for i := range job.TaskGroups {
		for k := range job.TaskGroups[i].Tasks {
			all = append(all, &job.TaskGroups[i].Tasks[k])
		}
	}
	return all
}

// WithOwnTasks returns a copy of the job whose tasks' fields can be set. It shares their maps and lists.
func WithOwnTasks(job *cluster.Job) *cluster.Job {
	next := *job
	next.TaskGroups = slices.Clone(job.TaskGroups)
	for i := range next.TaskGroups {
		next.TaskGroups[i].Tasks = slices.Clone(next.TaskGroups[i].Tasks)
	}
	return &next
}

// TaskImage returns the Reference and Content of a task's image. It is zero for a task without one.
func TaskImage(t *cluster.Task) Image {
	if !t.HasImage() {
		return Image{}
	}
	reference, _ := t.Config["image"].(string)
	return Image{Reference: reference, Content: cmp.Or(t.Meta[MetaImage], t.Meta[MetaKubeImage])}
}

// JobImages returns the images of the job's tasks, and those that its artifacts come from.
func JobImages(job *cluster.Job) (images []Image) {
	for _, t := range Tasks(job) {
		if image := TaskImage(t); image.Reference != "" {
			images = append(images, image)
		}
	}
	for _, name := range artifactImages(job) {
		images = append(images, Image{Reference: name})
	}
	return images
}

func artifactImages(job *cluster.Job) (names []string) {
	for _, t := range Tasks(job) {
		for _, artifact := range t.Artifacts {
			if name, pushed := artifact.ImageName(); pushed {
				names = append(names, name)
			}
		}
	}
	return names
}

// WithImages returns a copy of the job with the references that replace returns, where "" keeps one. It
// also returns the new references, by the old ones.
func WithImages(job *cluster.Job, replace func(reference string) string) (*cluster.Job, map[string]string) {
	next, replaced := WithOwnTasks(job), map[string]string{}
	for _, t := range Tasks(next) {
		before := TaskImage(t).Reference
		if after := replace(before); before != "" && after != "" && after != before {
			t.Config = maps.Clone(t.Config)
			t.Config["image"], replaced[before] = after, after
		}
	}
	return next, replaced
}
