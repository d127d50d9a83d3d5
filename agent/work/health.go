// This file decides allocation health for deployments and drains.

package work

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// healthCriteria returns the rules for the allocation's health: the group's update block during a
// deployment, otherwise its migrate block, because a drain may wait for it. It returns nil if the
// node does not decide health.
func (r allocRecord) healthCriteria() *cluster.MigrateStrategy {
	group := r.group()
	switch u := group.Update; {
	case r.Alloc.DeploymentID.IsZero():
		return group.Migrate
	case u != nil && u.HealthCheck == cluster.HealthCheckManual: // set through the API
	case u != nil:
		minimum, deadline := u.HealthTimings()
		return &cluster.MigrateStrategy{HealthCheck: u.HealthCheck, MinHealthyTime: minimum, HealthyDeadline: deadline}
	}
	return nil
}

// meetsHealthCriteria reports whether all long-running tasks are running and, unless only task
// states count, all readiness probes and relevant checks pass.
func (r allocRecord) meetsHealthCriteria() bool {
	if !r.isServing("") {
		return r.isPaused()
	}
	if v := r.healthCriteria(); v == nil || v.HealthCheck == cluster.HealthCheckTaskStates {
		return true
	}
	if !r.isReady() {
		return false
	}
	for _, c := range r.checks() {
		if i := slices.IndexFunc(r.Tasks, func(t taskRecord) bool { return t.Name == c.owner }); i >= 0 && r.hasCompleted(i) {
			continue
		}
		if longRunning := c.owner == "" || r.group().Task(c.owner).IsLongRunning(); longRunning && !c.allowsHealthy(r.Checks[c.id]) {
			return false
		}
	}
	return true
}

// decideHealth sets the allocation's health if it can be decided now, and returns when to try again
// (0: after the next change).
//
// Health is decided once per deployment. The allocation is healthy after meeting the criteria for
// min_healthy_time without interruption, and unhealthy when a task is dead or healthy_deadline
// passes. The deadline counts from when every task has had its first start attempt, so that image
// pulls do not count against the job. Tasks that run to completion only must not fail, and an
// allocation that completes is healthy. confirmed reports whether this process has itself observed
// the state in the record.
func (r allocRecord) decideHealth(confirmed bool, now int64) (allocRecord, int64) {
	rules := r.healthCriteria()
	if r.Health != cluster.HealthUnknown || rules == nil || r.Alloc.ServerTerminal() {
		return r, 0
	}
	if r.isWorkCompleted() && !r.hasFailed() {
		if r.Status != cluster.ClientComplete { // its other tasks can still fail
			return r, 0
		}
		return r.withHealth(cluster.HealthHealthy, now), 0
	}
	if confirmed && rules.HealthCheck != cluster.HealthCheckTaskStates && r.hasUnhealthyContainer() {
		return r.withHealth(cluster.HealthUnhealthy, now), 0
	}
	start := r.Watched
	for i, t := range r.Tasks {
		longRunning := r.spec(i).IsLongRunning() && !r.hasCompleted(i)
		if t.State == cluster.TaskDead && (longRunning || t.Failed) {
			return r.withHealth(cluster.HealthUnhealthy, now), 0
		}
		if !longRunning || t.Paused {
			continue
		}
		if t.Tried == 0 {
			return r, 0
		}
		start = max(start, t.Tried)
	}
	goodAt, deadline := r.GoodSince+int64(rules.MinHealthyTime), start+int64(rules.HealthyDeadline)
	switch {
	case r.GoodSince != 0 && goodAt <= now && confirmed:
		return r.withHealth(cluster.HealthHealthy, now), 0
	case deadline <= now && rules.HealthyDeadline > 0 && confirmed:
		return r.withHealth(cluster.HealthUnhealthy, now), 0
	case !confirmed: // called again once it is confirmed
		return r, 0
	case r.GoodSince == 0:
		goodAt = 0
	}
	if rules.HealthyDeadline <= 0 {
		deadline = 0
	}
	return r, earlier(goodAt, deadline)
}

// withNewHealthWatch restarts min_healthy_time and healthy_deadline. A decided health stays.
func (r allocRecord) withNewHealthWatch(now int64) allocRecord {
	r.Watched, r.GoodSince = now, 0
	return r.editTasks(func(_ int, t *taskRecord) { t.Tried = min(t.Tried, now) })
}

// withResumedHealthWatch restarts healthy_deadline after a restart of the agent, because no check has
// run meanwhile. The time in which the criteria were met still counts.
func (r allocRecord) withResumedHealthWatch(now int64) allocRecord {
	goodSince := min(r.GoodSince, now)
	r = r.withNewHealthWatch(now)
	r.GoodSince = goodSince
	return r
}

// hasUnhealthyContainer reports whether a container whose health is required has used up the retries
// of its health check during a deployment.
func (r allocRecord) hasUnhealthyContainer() bool {
	return len(r.Checks) > 0 && !r.Alloc.DeploymentID.IsZero() &&
		slices.ContainsFunc(r.checks(), func(c allocCheck) bool { return c.required && r.Checks[c.id] == cluster.CheckFailure })
}

func (r allocRecord) withHealth(h cluster.HealthStatus, now int64) allocRecord {
	r.Health, r.HealthTime = h, now
	return r
}
