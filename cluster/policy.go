// This file defines the restart, reschedule, update and migrate policies, and the defaults that
// depend on the job type.

package cluster

import (
	"cmp"
	"time"
)

// Values of RestartPolicy.Mode, which applies when the attempts are exhausted.
const (
	RestartModeFail  = "fail"  // the task fails
	RestartModeDelay = "delay" // restarts resume after the interval
)

// RestartPolicy controls how often a task that exits is restarted on the same node.
type RestartPolicy struct {
	// Attempts is the number of restarts allowed per interval.
	Attempts int `hcl:"attempts"`
	// Interval is the period over which attempts are counted.
	Interval time.Duration `hcl:"interval"`
	// Delay is the wait before a restart, plus up to 25% random jitter.
	Delay time.Duration `hcl:"delay"`
	// MaxDelay turns on exponential backoff: the delay doubles with each restart, up to this limit. A
	// requested restart, or a new version of the job, ends the wait and resets the delay.
	MaxDelay time.Duration `hcl:"max_delay" json:",omitzero"`
	// ResetAfter is how long the task must run to reset its backoff. Defaults to twice max_delay.
	ResetAfter time.Duration `hcl:"reset_after" json:",omitzero"`
	// Mode specifies what happens when the attempts are exhausted: fail marks the allocation as
	// failed so that it is rescheduled, and delay resumes restarts after the interval.
	Mode string `hcl:"mode" enum:"fail delay"`
	// OnlyOnFailure leaves a main task of a service or system job stopped after exit code 0. An
	// allocation whose main tasks have all exited like that is complete, and is not replaced until
	// the job changes or is started again.
	OnlyOnFailure bool `hcl:"only_on_failure"`
	// RenderTemplates renders the task's templates again on each restart.
	RenderTemplates bool `hcl:"render_templates,replace"`
}

// spellOutZeros replaces the zeros with which a task overrides its group's backoff by values of the same
// effect. JSON omits those zeros, so the next decoder would make the task inherit the group's values.
func (r *RestartPolicy) spellOutZeros(group RestartPolicy) {
	if r.MaxDelay == 0 && group.MaxDelay != 0 {
		r.MaxDelay = cmp.Or(r.Delay, group.MaxDelay)
	}
	if r.ResetAfter == 0 && group.ResetAfter != 0 {
		r.ResetAfter = cmp.Or(2*r.MaxDelay, group.ResetAfter)
	}
}

// ReschedulePolicy controls how a failed allocation is replaced.
type ReschedulePolicy struct {
	// Attempts is the number of reschedule attempts allowed per interval.
	Attempts int `hcl:"attempts"`
	// Interval is the period over which attempts are counted.
	Interval time.Duration `hcl:"interval"`
	// Delay is the wait before the first attempt.
	Delay time.Duration `hcl:"delay"`
	// DelayFunction specifies how the delay grows between attempts (backoff).
	DelayFunction string `hcl:"delay_function" enum:"constant exponential fibonacci"`
	// MaxDelay is the upper limit of the delay.
	MaxDelay time.Duration `hcl:"max_delay"`
	// Unlimited allows any number of attempts.
	Unlimited bool `hcl:"unlimited"`
}

// Values of UpdateStrategy.HealthCheck.
const (
	HealthCheckChecks     = "checks"      // tasks are running and checks pass
	HealthCheckTaskStates = "task_states" // tasks are running
	HealthCheckManual     = "manual"      // a user marks it healthy
)

// Values of UpdateStrategy.Strategy. The default is a rolling update.
const (
	StrategyRecreate = "recreate"
	StrategyStateful = "stateful"
)

// UpdateStrategy configures rolling updates, canary deployments and automatic rollback. A container
// that has a service or an alias and writes nothing outside its allocation runs alongside the old
// allocation until it is healthy. For any other task, the old allocation is stopped once the new one is ready
// to start (its image, binary, command, user and network are available), and the new one starts
// after the old one has exited.
type UpdateStrategy struct {
	// MaxParallel is the number of allocations updated at a time. 0 replaces all at once, without a
	// deployment.
	MaxParallel int `hcl:"max_parallel"`
	// HealthCheck specifies what makes an allocation healthy: passing health checks, running tasks,
	// or a manual decision.
	HealthCheck string `hcl:"health_check" enum:"checks task_states manual"`
	// MinHealthyTime is how long an allocation must stay healthy before the next one is updated.
	MinHealthyTime time.Duration `hcl:"min_healthy_time"`
	// HealthyDeadline is how long an allocation has to become healthy before it is marked
	// unhealthy.
	HealthyDeadline time.Duration `hcl:"healthy_deadline"`
	// ProgressDeadline is how long the deployment may go without a newly healthy allocation before
	// it fails. With 0, the first unhealthy allocation fails it.
	ProgressDeadline time.Duration `hcl:"progress_deadline"`
	// AutoRevert rolls back to the latest stable version when the deployment fails. If the rollback
	// fails too, the job is left as it is.
	AutoRevert bool `hcl:"auto_revert"`
	// AutoPromote promotes the canaries once all of them are healthy.
	AutoPromote bool `hcl:"auto_promote"`
	// Canary is the number of canaries: allocations of the new version that run alongside the old
	// ones until they are promoted.
	Canary int `hcl:"canary"`
	// StopFirst stops each old allocation before its replacement starts, even if the two could
	// overlap. The replacement stays on the same node if it fits there.
	StopFirst bool `hcl:"stop_first"`
	// Strategy changes how a service job is updated. With recreate, all old allocations exit before a new
	// one starts. With stateful, they are replaced one at a time: first those that are not ready, then from
	// the highest index, and a ready one only while all others are ready.
	Strategy string `hcl:"strategy" enum:"recreate stateful" json:",omitempty"`
	// Stagger is an older form of min_healthy_time. The longer of the two applies, but stagger is
	// capped at half of progress_deadline, and its default of 30s is ignored.
	Stagger time.Duration `hcl:"stagger"`
}

// HealthTimings returns the effective minimum healthy time and healthy deadline, taking Stagger into
// account.
func (u *UpdateStrategy) HealthTimings() (least, deadline time.Duration) {
	least = u.Stagger
	if u.ProgressDeadline > 0 { // otherwise no allocation could become healthy in time
		least = min(least, u.ProgressDeadline/2)
	}
	if u.Stagger == DefaultUpdate().Stagger || least <= u.MinHealthyTime {
		return u.MinHealthyTime, u.HealthyDeadline
	}
	return least, u.HealthyDeadline + least - u.MinHealthyTime
}

// HasManualHealth reports whether the group has health_check = "manual", which version 0.1.0 does not
// support.
func (g *TaskGroup) HasManualHealth() bool {
	return g.Update != nil && g.Update.HealthCheck == HealthCheckManual
}

// MigrateStrategy controls how allocations are moved off a draining node.
type MigrateStrategy struct {
	// MaxParallel is the number of the group's allocations that may be unavailable at a time. With
	// 0, none moves before the drain deadline.
	MaxParallel int `hcl:"max_parallel" default:"1"`
	// HealthCheck specifies what makes a replacement healthy.
	HealthCheck string `hcl:"health_check" enum:"checks task_states" default:"checks"`
	// MinHealthyTime is how long a replacement must stay healthy before the next allocation moves.
	MinHealthyTime time.Duration `hcl:"min_healthy_time" default:"10s"`
	// HealthyDeadline is how long to wait for a replacement to become healthy before the next
	// allocation moves anyway.
	HealthyDeadline time.Duration `hcl:"healthy_deadline" default:"5m"`
}

// DefaultJob returns the defaults of a job of the given type.
func DefaultJob(jobType string) Job {
	j := Job{
		Namespace:   DefaultNamespace,
		Region:      GlobalRegion,
		Type:        jobType,
		Priority:    50,
		Datacenters: []string{"*"},
		NodePool:    DefaultNodePool,
	}
	if !j.IsBatch() {
		j.Update = DefaultUpdate()
	}
	return j
}

// DefaultUpdate returns the default update strategy of service and system jobs.
func DefaultUpdate() UpdateStrategy {
	return UpdateStrategy{
		MaxParallel:      1,
		HealthCheck:      HealthCheckChecks,
		MinHealthyTime:   10 * time.Second,
		HealthyDeadline:  5 * time.Minute,
		ProgressDeadline: 10 * time.Minute,
		Stagger:          30 * time.Second,
	}
}

// IsBatch reports whether the job runs to completion: a batch or sysbatch job.
func (j *Job) IsBatch() bool { return j.Type == JobTypeBatch || j.Type == JobTypeSysBatch }

// IsSystem reports whether the job has one allocation on every eligible node: a system or
// sysbatch job.
func (j *Job) IsSystem() bool { return j.Type == JobTypeSystem || j.Type == JobTypeSysBatch }

// DefaultGroup returns the defaults of a group in the job, whose other fields must be decoded
// already.
func DefaultGroup(j *Job) TaskGroup {
	g := defaults[TaskGroup]()
	g.Count = 1
	g.RestartPolicy = RestartPolicy{Attempts: 2, Interval: 30 * time.Minute, Delay: 15 * time.Second, Mode: RestartModeFail}
	if j.IsBatch() {
		g.RestartPolicy.Attempts, g.RestartPolicy.Interval = 3, 24*time.Hour
	} else {
		update := j.Update
		g.Update = &update
	}
	switch j.Type {
	case JobTypeBatch:
		g.ReschedulePolicy = &ReschedulePolicy{Attempts: 1, Interval: 24 * time.Hour, Delay: 5 * time.Second, DelayFunction: "constant"}
	case JobTypeService:
		g.ReschedulePolicy = &ReschedulePolicy{Delay: 30 * time.Second, DelayFunction: "exponential", MaxDelay: time.Hour, Unlimited: true}
		g.Migrate = new(defaults[MigrateStrategy]())
	}
	return g
}

// DefaultTask returns the defaults of a task in the group, whose other fields must be decoded
// already.
func DefaultTask(g *TaskGroup) Task {
	t := defaults[Task]()
	t.RestartPolicy = g.RestartPolicy
	t.Resources.CPU = 100
	return t
}

// DefaultSidecarTask returns the defaults of a sidecar_task block, which are those of any task.
func DefaultSidecarTask() SidecarTask {
	t := DefaultTask(&TaskGroup{})
	return SidecarTask{KillTimeout: t.KillTimeout, Resources: &t.Resources, LogConfig: &t.LogConfig}
}

// DefaultService returns the defaults of a service. The default name is set later, from the job,
// group and task names.
func DefaultService() Service { return defaults[Service]() }

// DefaultCheck returns the defaults of a check in the service.
func DefaultCheck(s *Service) Check {
	check := Check{OnUpdate: s.OnUpdate}
	if s.CheckRestart != nil {
		check.CheckRestart = new(*s.CheckRestart)
	}
	return check
}
