package cluster

import (
	"slices"
	"time"
)

// KeptScalingEvents is the number of scaling events that are kept per group.
const KeptScalingEvents = 20

// ScalingEvent records a change of a group's count, or a message from an autoscaler.
type ScalingEvent struct {
	Time          int64  // unix nanoseconds
	Count         *int64 // the requested count; nil for a message only
	PreviousCount int64  // at the time of the event
	Message       string
	Error         bool
	Meta          map[string]any
	EvalID        *ID // the evaluation for the change, if any
	CreateIndex   uint64
}

// AutoscalerStatus is the result of the autoscaler's last evaluation of a group.
type AutoscalerStatus struct {
	Namespace string
	JobID     string
	TaskGroup string
	Time      int64              // unix nanoseconds
	Count     int                // the group's count at that time
	Running   int                // running allocations
	Figures   map[string]float64 // by check
	Trouble   string             // what prevents correct scaling, if anything
}

// scalingProblem returns the current autoscaling error of a group, or "" if it has ended or the
// count has changed since. A lasting error is repeated as an event every hour.
func scalingProblem(events []ScalingEvent, now time.Time) string {
	if len(events) > 0 && events[0].Error && events[0].Count == nil && now.Sub(time.Unix(0, events[0].Time)) < 61*time.Minute {
		return events[0].Message
	}
	return ""
}

// ScalingRules returns the group's parsed autoscaling policy, or nil if it has none or it is
// disabled.
func (g *TaskGroup) ScalingRules() *ScalingRules {
	if g.Scaling == nil || !g.Scaling.Enabled {
		return nil
	}
	rules, _ := g.Scaling.Rules()
	return rules
}

// Scales reports whether the group's policy changes its count, provided that autoscaling is enabled
// in the cluster.
func (g *TaskGroup) Scales() bool {
	rules := g.ScalingRules()
	return rules != nil && !rules.DryRun
}

// KeepingScaled returns the job with the old version's counts for its autoscaled groups, clamped to
// the new limits. The old counts reflect the load, whereas those in a job file are stale.
func (j *Job) KeepingScaled(old *Job) *Job {
	return j.withCounts(old, (*TaskGroup).Scales)
}

// WithCountsOf returns the job with the counts of the same-named groups in the other job.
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

// CheckCount returns a CodeInvalid error if the count is negative or outside the group's scaling
// limits.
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
