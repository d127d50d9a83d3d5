package work

import (
	"github.com/cluster/cluster/cluster"
)

// healthCriteria says by what the allocation is found healthy: in a deployment by the group's update strategy, outside of
// one, for a drain may wait for it, by how the group migrates. Nil: nobody asks.
func (r allocRecord) healthCriteria() *cluster.MigrateStrategy {
	group := r.group()
	switch u := group.Update; {
	case r.Alloc.DeploymentID.IsZero():
		return group.Migrate
	case u != nil && u.HealthCheck == cluster.HealthCheckManual: // the servers are told
	case u != nil:
		minimum, deadline := u.Settling()
		return &cluster.MigrateStrategy{HealthCheck: u.HealthCheck, MinHealthyTime: minimum, HealthyDeadline: deadline}
	}
	return nil
}

// meetsHealthCriteria reports whether all holds now that the allocation's health asks for: every task that lasts runs and,
// unless only the tasks count, every check that counts passes.
func (r allocRecord) meetsHealthCriteria() bool {
	if !r.isServing("") {
		return r.isPaused()
	}
	if v := r.healthCriteria(); v == nil || v.HealthCheck == cluster.HealthCheckTaskStates {
		return true
	}
	for _, c := range r.checks() {
		if longRunning := c.owner == "" || r.group().Task(c.owner).Lasts(); longRunning && !c.allowsHealthy(r.Checks[c.id]) {
			return false
		}
	}
	return true
}

// decideHealth is the record with its health decided, if that is possible now, and when to ask again (0: when
// something changes). Health is decided once, and anew in another deployment: healthy after all was good for min_healthy_time without
// a break, unhealthy when a task ended for good or healthy_deadline passed. The deadline counts from the moment at
// which every task had been started once: what an image takes to arrive is not the job's failure. Of tasks
// that do their part and end nothing is asked but not to fail.
// confirmed says that what the record holds to be good was seen by this process too.
func (r allocRecord) decideHealth(confirmed bool, now int64) (allocRecord, int64) {
	rules := r.healthCriteria()
	if r.Health != cluster.HealthUnknown || rules == nil || r.Alloc.ServerTerminal() {
		return r, 0
	}
	start := r.Watched
	for i, t := range r.Tasks {
		longRunning := r.spec(i).Lasts()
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
	case !confirmed: // asked again when that changes
		return r, 0
	case r.GoodSince == 0:
		goodAt = 0
	}
	if rules.HealthyDeadline <= 0 {
		deadline = 0
	}
	return r, earlier(goodAt, deadline)
}

func (r allocRecord) withHealth(h cluster.HealthStatus, now int64) allocRecord {
	r.Health, r.HealthTime = h, now
	return r
}
