// Package syncjob defines the batch job that a project's run executes as. The leader creates the job, a
// node's driver prepares its container, and a hidden command of this binary runs in it.
//
// The container has only the binary, the project's files and the task API socket. Its token is the task's
// workload identity, which the servers accept for one project while the run lasts.
package syncjob

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Driver is the name of the task driver. Only servers may register a job that uses it.
const Driver = "project"

// GitAttribute is "1" on the nodes whose driver can fetch repositories.
const GitAttribute = "driver.project.git"

// TaskName is the name of the job's only group, and of its only task.
const TaskName = "sync"

// MetaProject is the key of the job's metadata that names its project.
const MetaProject = "sync_of"

// The paths in the container.
const (
	SpecFile  = "/run/project.json" // an api.ProjectRunSpec
	SourceDir = "/source"           // the root of the repository or upload, read-only
	TempDir   = "/tmp"
)

// Command returns the arguments of the binary in the container. The environment has CLUSTER_ADDR,
// CLUSTER_TOKEN and CLUSTER_NAMESPACE.
func Command() []string { return []string{"project", "run-task"} }

// KillTimeout is the time that a canceled run has to release the project's lock.
const KillTimeout = 10 * time.Second

// The task's reservations. The driver allows it more memory.
const cpuMHz, memoryMB = 50, 64

// JobID returns the ID of a run's job.
func JobID(project, runID string) string { return project + "/sync-" + runID }

// kubePrefix starts the value of cluster.MetaComposeProject in the jobs of Kubernetes manifests.
const kubePrefix = "kube."

// ProjectOf returns the name of the project that a job belongs to, or "". The job of a run belongs to none.
func ProjectOf(job *cluster.Job) string {
	return strings.TrimPrefix(job.Meta[cluster.MetaComposeProject], kubePrefix)
}

// UsesDriver reports whether a task of the job uses the driver.
func UsesDriver(job *cluster.Job) bool {
	return slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.Driver == Driver })
	})
}

// Spec is all that a job is made from.
type Spec struct {
	Project, RunID      string
	Namespace, NodePool string
	NeedsGit            bool
}

// Job returns the job. It runs at most once, because the leader decides about retries.
func (s Spec) Job() (*cluster.Job, error) {
	type object = map[string]any
	constraints := []object{}
	if s.NeedsGit {
		constraints = append(constraints, object{"LTarget": "${attr." + GitAttribute + "}", "Operand": "=", "RTarget": "1"})
	}
	text, err := json.Marshal(object{"ID": JobID(s.Project, s.RunID), "Namespace": s.Namespace, "Type": cluster.JobTypeBatch,
		"NodePool": s.NodePool, "Meta": object{MetaProject: s.Project}, "Constraints": constraints,
		"TaskGroups": []object{{"Name": TaskName, "Count": 1,
			"RestartPolicy":    object{"Attempts": 0, "Mode": "fail"},
			"ReschedulePolicy": object{"Attempts": 0, "Unlimited": false},
			"Disconnect":       object{"Replace": false, "LostAfter": time.Second},
			"EphemeralDisk":    object{"SizeMB": 30},
			"Tasks": []object{{"Name": TaskName, "Driver": Driver, "Config": object{}, "KillTimeout": KillTimeout,
				"Identity":  object{"Env": true},
				"LogConfig": object{"MaxFiles": 2, "MaxFileSizeMB": 5},
				"Resources": object{"CPU": cpuMHz, "MemoryMB": memoryMB}}}}}})
	if err != nil {
		return nil, err
	}
	return cluster.DecodeJob(text)
}
