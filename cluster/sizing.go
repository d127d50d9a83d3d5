package cluster

import (
	"slices"
	"time"
)

// SizingRules are what the policy of a task's scaling block says, read: how the cluster finds out what the task should reserve. It says so, and changes
// nothing: another size is another version of the job.
type SizingRules struct {
	// Interval is between two looks at what instances use.
	Interval time.Duration
	// Parts are which part of all that was seen has to fit, one for each check, from 0 to 1; the largest result counts. A negative one stands for the average.
	Parts []float64
}

// The strategies by which tasks are sized.
const (
	sizeByPercentile = "app-sizing-percentile"
	sizeByAverage    = "app-sizing-avg"
	sizeByMax        = "app-sizing-max"
)

var sizingStrategies = []string{sizeByPercentile, sizeByAverage, sizeByMax}

// Rules reads the policy. What it cannot read has no effect, and a problem says so. Without a check the largest use counts.
func (p *TaskScalingPolicy) Rules() (*SizingRules, Problems) {
	var problems, unexpected Problems
	b := &policyBlock{tree: p.Policy, problems: &problems, unknown: &unexpected}
	r := &SizingRules{Interval: max(b.duration("evaluation_interval", time.Minute), minScalingInterval)}
	b.skip("cooldown", "target")
	for _, check := range b.labelled("check") {
		check.skip("source", "query", "query_window", "group")
		for _, s := range check.labelled("strategy") {
			switch s.label {
			case sizeByPercentile:
				part := 95.0
				if n := s.number("percentile"); n != nil {
					part = *n
				}
				s.errorIf(part <= 0 || part > 100, "percentile", "must be greater than 0 and at most 100")
				r.Parts = append(r.Parts, min(max(part, 1), 100)/100)
			case sizeByAverage:
				r.Parts = append(r.Parts, -1)
			case sizeByMax:
				r.Parts = append(r.Parts, 1)
			default:
				s.problems.add(s.at, "strategy %s cannot be used for task sizing: expected %s%s", quote(s.label), oneOf(sizingStrategies), didYouMean(s.label, sizingStrategies))
				continue
			}
			s.reportUnknown()
		}
		check.reportUnknown()
	}
	b.reportUnknown()
	if len(r.Parts) == 0 {
		r.Parts = []float64{1}
	}
	return r, append(problems, unexpected...)
}

// Sizes reports whether the cluster is to find out what the task should reserve.
func (t *Task) Sizes() bool {
	return slices.ContainsFunc(t.ScalingPolicies, func(p TaskScalingPolicy) bool { return p.Enabled == nil || *p.Enabled })
}
