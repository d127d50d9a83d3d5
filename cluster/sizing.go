package cluster

import (
	"slices"
	"time"
)

// SizingRules is the parsed policy of a task's scaling block, from which the cluster recommends a
// reservation. Recommendations are never applied, because a new size is a new job version.
type SizingRules struct {
	// Interval is the time between usage samples.
	Interval time.Duration
	// Parts holds, for each check, the quantile of the observed usage that must fit, from 0 to 1. A
	// negative value means the average. The largest result wins.
	Parts []float64
}

// Sizing strategies.
const (
	sizeByPercentile = "app-sizing-percentile"
	sizeByAverage    = "app-sizing-avg"
	sizeByMax        = "app-sizing-max"
)

var sizingStrategies = []string{sizeByPercentile, sizeByAverage, sizeByMax}

// Rules parses the policy. Invalid parts have no effect and are returned as problems. Without a
// check, the maximum usage applies.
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

// Sizes reports whether the task has an enabled sizing policy.
func (t *Task) Sizes() bool {
	return slices.ContainsFunc(t.ScalingPolicies, func(p TaskScalingPolicy) bool { return p.Enabled == nil || *p.Enabled })
}
