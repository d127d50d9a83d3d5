package cluster

import (
	"slices"
	"time"
)

// KeptScalingEvents is how many events a job remembers of each group.
const KeptScalingEvents = 20

// ScalingEvent is what happened to a group's count: a change, or what an autoscaler notes about one.
type ScalingEvent struct {
	Time          int64  // unix nanoseconds
	Count         *int64 // what was asked for; nil: the event only says something
	PreviousCount int64  // at the time of the event
	Message       string
	Error         bool
	Meta          map[string]any
	EvalID        *ID // that of the change, nil if there was none
	CreateIndex   uint64
}

// ScalingLook is what the leader saw when it last looked at a group that it scales.
type ScalingLook struct {
	Namespace string
	JobID     string
	TaskGroup string
	Time      int64              // unix nanoseconds
	Count     int                // that there was
	Running   int                // how many of them ran
	Figures   map[string]float64 // by check
	Trouble   string             // what keeps the count from being right, "" if nothing does
}

// scalingProblem is what has lately kept a group's count from being right, "" if it is over or the count was changed since. While it lasts there is an
// event each hour.
func scalingProblem(events []ScalingEvent, now time.Time) string {
	if len(events) > 0 && events[0].Error && events[0].Count == nil && now.Sub(time.Unix(0, events[0].Time)) < 61*time.Minute {
		return events[0].Message
	}
	return ""
}

// ScalingRules are those by which the cluster looks after the group's count, where that is switched on; nil if it does not.
func (g *TaskGroup) ScalingRules() *ScalingRules {
	if g.Scaling == nil || !g.Scaling.Enabled {
		return nil
	}
	rules, _ := g.Scaling.Rules()
	return rules
}

// Scales reports whether the group's policy has the cluster change its count, where that is switched on.
func (g *TaskGroup) Scales() bool {
	rules := g.ScalingRules()
	return rules != nil && !rules.DryRun
}

// KeepingScaled is the job with the counts that its groups which the cluster scales have in the old version, as far as the job's bounds allow: the old
// version's are what the work needs, and the job's those of the day when somebody wrote them.
func (j *Job) KeepingScaled(old *Job) *Job {
	return j.withCounts(old, (*TaskGroup).Scales)
}

// WithCountsOf is the job with the counts that groups of the same names have in the other one.
func (j *Job) WithCountsOf(other *Job) *Job {
	return j.withCounts(other, func(*TaskGroup) bool { return true })
}

func (j *Job) withCounts(of *Job, wanted func(*TaskGroup) bool) *Job {
	next := *j
	next.TaskGroups = slices.Clone(j.TaskGroups)
	for i := range next.TaskGroups {
		g := &next.TaskGroups[i]
		was := of.Group(g.Name)
		if was == nil || !wanted(g) {
			continue
		}
		g.Count = was.Count
		if g.Scaling != nil && g.Scaling.Min != nil {
			g.Count = max(g.Count, int(*g.Scaling.Min))
		}
		if g.Scaling != nil && g.Scaling.Max != nil {
			g.Count = min(g.Count, int(*g.Scaling.Max))
		}
	}
	return &next
}

// CheckCount is an error of CodeInvalid if the group's scaling block does not allow the count, or none could.
func (g *TaskGroup) CheckCount(count int64) error {
	if count < 0 {
		return Errorf(CodeInvalid, "scale group %q: the count can't be negative, got %d", g.Name, count)
	}
	s := g.Scaling
	switch {
	case s == nil:
		return nil
	case s.Min != nil && count < *s.Min:
		return Errorf(CodeInvalid, "group count was less than scaling policy minimum: %d < %d (group %q)", count, *s.Min, g.Name)
	case s.Max != nil && count > *s.Max:
		return Errorf(CodeInvalid, "group count was greater than scaling policy maximum: %d > %d (group %q)", count, *s.Max, g.Name)
	}
	return nil
}
