// This file decides whether a service has started, is healthy, has completed or has failed.

package deploy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Container is one task of one allocation, in Docker's terms.
type Container struct {
	Name string // PROJECT-SERVICE-NUMBER, as in Docker
	// ContainerName is the name for people, such as shop/web-2; see cluster.Allocation.ContainerName.
	ContainerName string
	Service       string
	State         string // created, running, restarting, exited or lost
	Health        string // starting, healthy, unhealthy, or "" without a health check
	ExitCode      int    // of the last exit; 0 while it runs
	Restarts      int
	Node          string
	AllocID       cluster.ID
	NextRun       time.Time `json:",omitzero"`  // see Engine.Schedules
	Stopping      bool      `json:",omitempty"` // it still runs, but is being stopped or replaced

	hookFailure string // see postStartFailure
	backedOff   bool   // see handleBackoff
}

// The values of Container.State and Container.Health.
const (
	Created    = "created"
	Running    = "running"
	Restarting = "restarting"
	Exited     = "exited"
	Lost       = "lost"
	Scheduled  = "scheduled" // this and the next are the states of Engine.Schedules
	Stopped    = "stopped"

	Starting  = "starting"
	Healthy   = "healthy"
	Unhealthy = "unhealthy"
)

// exitNotStarted is Docker's exit code for a container that could not start.
const exitNotStarted = 125

// NewContainer describes a task of an allocation. checks are the allocation's, and may be nil.
func NewContainer(project string, a api.AllocListStub, service string, checks map[string]cluster.CheckStatus) Container {
	t := a.TaskStates[service]
	c := Container{Name: fmt.Sprintf("%s-%s-%d", project, service, rollout.Number(a)), Service: service, State: Created,
		Restarts: int(t.Restarts), Node: a.NodeName, AllocID: a.ID}
	if c.ContainerName = a.Container(service); a.ContainerName == "" && project != "" { // the server is too old to name it
		c.ContainerName = fmt.Sprintf("%s/%s-%d", project, service, rollout.Number(a))
	}
	c.Stopping = rollout.IsStopping(a)
	exited := false
	c.hookFailure = postStartFailure(t)
	for _, e := range t.Events {
		if code, ok := exitCodeOf(e); ok {
			exited, c.ExitCode = true, code
		} else if e.Type == cluster.EventDriverFailure.String() || e.Type == cluster.EventSetupFailure.String() {
			exited = false // it could not start again, so the code of its last run is out of date
		}
	}
	switch {
	case a.ClientStatus == cluster.ClientLost || a.ClientStatus == cluster.ClientUnknown:
		c.State = Lost
	case t.State == cluster.TaskRunning:
		c.State, c.ExitCode = Running, 0
	case t.State == cluster.TaskDead || a.ClientStatus.Terminal():
		if c.State = Exited; !exited && a.ClientStatus == cluster.ClientFailed {
			c.ExitCode = exitNotStarted
		}
	case t.Restarts > 0:
		if c.State = Restarting; !exited {
			c.ExitCode = exitNotStarted
		}
	}
	for _, check := range checks {
		if check.Task == service && check.IsContainerHealth() && c.State == Running {
			c.Health = cmp.Or(map[string]string{cluster.CheckSuccess: Healthy, cluster.CheckFailure: Unhealthy}[check.Status], Starting)
		}
	}
	return c
}

// postStartFailure returns why a task that is not running was stopped after a post_start hook, or "".
func postStartFailure(t cluster.TaskStateView) (message string) {
	started, failure := false, ""
	for _, e := range t.Events {
		switch e.Type {
		case cluster.EventStarted.String():
			started, failure = true, ""
		case cluster.EventSetupFailure.String():
			if started {
				failure, message = e.DisplayMessage, e.DisplayMessage
			}
		case cluster.EventTerminated.String():
			started, message = false, failure
		}
	}
	if t.State == cluster.TaskRunning {
		return ""
	}
	return message
}

// Status returns the container's state as `docker ps` words it.
func (c Container) Status() string {
	switch {
	case c.State == Scheduled:
		return c.scheduleStatus()
	case c.State == Exited || c.State == Restarting:
		return fmt.Sprintf("%s (%d)", c.State, c.ExitCode)
	case c.Stopping:
		return c.State + " (stopping)"
	case c.Health == Starting:
		return "running (health: starting)"
	case c.Health != "":
		return "running (" + c.Health + ")"
	}
	return c.State
}

// withService returns the allocations of the groups that have the service's task.
func withService(job *cluster.Job, service string, allocs []api.AllocListStub) []api.AllocListStub {
	return slices.DeleteFunc(slices.Clone(allocs), func(a api.AllocListStub) bool {
		g := job.Group(a.TaskGroup)
		return g == nil || g.Task(service) == nil
	})
}

// replicaCount returns the total count of the groups that have the service's task.
func replicaCount(job *cluster.Job, service string) (count int) {
	for i := range job.TaskGroups {
		if g := &job.TaskGroups[i]; g.Task(service) != nil {
			count += g.Count
		}
	}
	return count
}

// Progress is how far a service has come.
type Progress struct {
	Started   bool   // all replicas have started
	Healthy   bool   // they run and pass their health checks, or have completed
	Completed bool   // they have exited with code 0
	Exited    bool   // at least one has
	Failure   string // why it will not become healthy without help, or ""
	CrashLoop bool   // the failure is that a container keeps restarting
}

// Meets reports whether the condition of a dependency holds.
func (p Progress) Meets(condition string) bool {
	switch condition {
	case project.ConditionHealthy:
		return p.Healthy && !p.Exited
	case project.ConditionCompleted:
		return p.Completed
	}
	return p.Started
}

// CrashLoopRestarts is the number of restarts after which a container counts as failed. It is high
// enough for one that exits until its database is ready.
const CrashLoopRestarts = 10

// Assess returns the progress of a service with the wanted number of replicas. deployment is nil
// unless the caller's change has started one. restartsBefore has the restarts that the containers had
// when the caller first saw them.
func Assess(containers []Container, wanted int, deployment *cluster.Deployment, restartsBefore map[cluster.ID]int) Progress {
	all := len(containers) >= wanted
	p := Progress{Started: all, Healthy: all, Completed: all}
	for _, c := range containers {
		if c.hookFailure != "" {
			return Progress{Failure: c.ContainerName + ": " + c.hookFailure, CrashLoop: c.State == Restarting}
		}
		done, looping := c.State == Exited && c.ExitCode == 0, c.backedOff || c.Restarts-restartsBefore[c.AllocID] >= CrashLoopRestarts
		p.Started = p.Started && c.State != Created && c.State != Lost && (c.State == Running || c.ExitCode != exitNotStarted)
		p.Healthy = p.Healthy && (done || c.State == Running && (c.Health == "" || c.Health == Healthy))
		p.Completed, p.Exited = p.Completed && done, p.Exited || done
		p.CrashLoop = p.CrashLoop || looping
		switch {
		case c.ExitCode == exitNotStarted && (c.State == Exited || c.State == Restarting && looping):
			p.Failure = c.ContainerName + " could not start"
		case c.State == Exited && !done:
			p.Failure = fmt.Sprintf("%s exited with code %d", c.ContainerName, c.ExitCode)
		case c.Health == Unhealthy:
			p.Failure = c.ContainerName + " is unhealthy"
		case c.State == Lost:
			p.Failure = fmt.Sprintf("node %s, which has %s, is unreachable", c.Node, c.ContainerName)
		case looping:
			p.Failure = fmt.Sprintf("%s keeps exiting with code %d", c.ContainerName, c.ExitCode)
		}
	}
	return p.during(deployment)
}

// during returns the progress as limited by a deployment, which can be nil.
func (p Progress) during(deployment *cluster.Deployment) Progress {
	if deployment != nil && deployment.Status != cluster.DeploymentSuccessful && !p.Completed {
		p.Healthy = false
		if deployment.Status == cluster.DeploymentFailed || deployment.Status == cluster.DeploymentCancelled {
			p.Failure = cmp.Or(p.Failure, fmt.Sprintf("the deployment %s: %s", deployment.Status, deployment.StatusDescription))
		}
	}
	return p
}
