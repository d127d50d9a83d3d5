// Package scaling makes autoscaling decisions: it computes a group's count from its policy and
// metrics. It is pure. Time is an input, and the caller passes back the history from the previous
// decision. Losing that history makes later decisions more conservative, never wrong.
//
// Each check recommends a range: the lower bound is certainly needed, and the upper bound might be.
// The group scales up as soon as the lower bound exceeds its count, and down once the upper bound
// has been below it for the cooldown. A metric that is missing, lags behind new allocations or
// fluctuates therefore leaves the count unchanged.
package scaling

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Input holds everything that a decision depends on.
type Input struct {
	Now   time.Time
	Rules *cluster.ScalingRules
	// Min and Max limit the count, and override everything else.
	Min, Max int
	// Count is the current desired count.
	Count int
	// Running holds the start time of each running allocation.
	Running []time.Time
	// Figures holds the metric of each check, in order.
	Figures []Metric
	// Changed is the time of the last change of the count from any source; zero means long ago.
	Changed time.Time
	// Past is the history from the group's previous decision, or zero.
	Past History
}

// Metric is the result of a check's query.
type Metric struct {
	Value float64
	// Of is the number of allocations that an average covers. 0 means those that have run for the
	// check's window.
	Of int
	// Busy keeps at least one allocation, however small the value is.
	Busy bool
	// Missing explains why there is no value, or is "".
	Missing string
	// Partial explains why the value may be based on incomplete data, or is "". Such a value can
	// scale a group up, but otherwise counts as missing.
	Partial string
}

// Decision is the recommended count for a group.
type Decision struct {
	// Count equals the input's if nothing should change.
	Count int
	// Why explains the decision with its metrics. It can be set without a change.
	Why string
	// Trouble is a problem that needs an operator's attention.
	Trouble Problem
	Past    History
}

// Problem is a problem that keeps a group from its proper count. Kind stays the same while it
// lasts.
type Problem struct{ Kind, Text string }

// Problem kinds. "" means none.
const (
	ProblemMissingMetric = "figure" // a metric is missing
	ProblemAtMax         = "max"    // the needed count exceeds the maximum
)

// History is the history that the next decision needs.
type History struct {
	// Since is the time from which every evaluation has had its metrics.
	Since time.Time
	// Needs holds the upper bounds within the cooldown, oldest first.
	Needs []Need
	// Seen holds the samples within the window of each threshold check, by check index.
	Seen map[int][]Sample
}

// Need is the upper bound of the needed count at one time.
type Need struct {
	At    time.Time
	Count int
}

// Sample is a metric sample.
type Sample struct {
	At    time.Time
	Value float64
}

// maxMissedEvaluations is the number of consecutive failed evaluations after which the history is
// discarded.
const maxMissedEvaluations = 3

// Decide returns the count that the group should have.
func Decide(in Input) Decision {
	d := Decision{Count: min(max(in.Count, in.Min), in.Max), Past: History{Since: in.Past.Since, Seen: map[int][]Sample{}}}
	if d.Count != in.Count {
		d.Why = fmt.Sprintf("min is %d and max is %d", in.Min, in.Max)
		return d
	}
	if !in.Rules.Hours.Open(in.Now) {
		d.Past = History{}
		return d
	}
	recs, missing := in.recommendations(&d.Past)
	if len(missing) > 0 {
		d.Trouble = Problem{ProblemMissingMetric, strings.Join(missing, "; ")}
	}
	if len(recs) == 0 || slices.ContainsFunc(recs, func(o recommendation) bool { return o.veto }) {
		d.Past.Needs = in.Past.Needs
		return d
	}
	most := slices.MaxFunc(recs, func(a, b recommendation) int { return cmp.Compare(a.low, b.low) })
	if most.low > in.Max {
		d.Trouble = Problem{ProblemAtMax, fmt.Sprintf("%s, and max is %d", most.why(most.low), in.Max)}
	}
	upper := slices.MaxFunc(recs, func(a, b recommendation) int { return cmp.Compare(a.high, b.high) })
	d.recordNeed(in, upper.high, len(missing) > 0)
	if up := min(most.low, in.Max); up > in.Count {
		if in.Now.Sub(in.Changed) < in.scaleUpCooldown(most) {
			return d
		}
		if d.Count, d.Why = up, most.why(most.low); up < most.low {
			d.Why = d.Trouble.Text
		}
		return d
	}
	if len(missing) > 0 || in.Now.Sub(in.Changed) < in.Rules.Cooldown || in.Now.Sub(d.Past.Since) < in.Rules.Cooldown {
		return d
	}
	need := upper.high
	for _, n := range d.Past.Needs {
		need = max(need, n.Count)
	}
	if upper.strategy.MaxDown > 0 {
		need = max(need, in.Count-upper.strategy.MaxDown)
	}
	if down := max(need, in.Min); down < in.Count {
		d.Count, d.Why = down, upper.why(upper.high)
		if need > upper.high {
			d.Why += fmt.Sprintf(", and at most %d over the last %s", need, in.Rules.Cooldown)
		}
	}
	return d
}

// scaleUpCooldown returns the minimum time between a change and the next scale-up. A threshold step
// does not indicate how many more allocations are needed, so it waits for the full cooldown.
func (in *Input) scaleUpCooldown(o recommendation) time.Duration {
	if o.strategy.Name == cluster.ScaleByThreshold && in.Rules.CooldownUp == 0 {
		return in.Rules.Cooldown
	}
	return in.Rules.CooldownUp
}

// recordNeed keeps the upper bounds within the cooldown. After a long gap in the metrics, it
// restarts the history.
func (d *Decision) recordNeed(in Input, need int, missing bool) {
	last := in.Past.Since
	for _, n := range in.Past.Needs {
		last = n.At
		if in.Now.Sub(n.At) <= in.Rules.Cooldown {
			d.Past.Needs = append(d.Past.Needs, n)
		}
	}
	if missing {
		return
	}
	if last.IsZero() || in.Now.Sub(last) > maxMissedEvaluations*in.Rules.Interval+time.Second || in.Now.Before(last) {
		d.Past.Since, d.Past.Needs = in.Now, nil
	}
	d.Past.Needs = append(d.Past.Needs, Need{in.Now, need})
}

// recommendation is one check's range for the count.
type recommendation struct {
	check     *cluster.ScalingCheck
	strategy  *cluster.ScalingStrategy
	value     float64
	low, high int
	idle      bool // it recommends no change; see ScalingCheck.Together
	veto      bool
}

// why explains the recommendation.
func (r recommendation) why(need int) string {
	name := fmt.Sprintf("check %q", r.check.Name)
	switch r.strategy.Name {
	case cluster.ScaleToTarget, cluster.ScalePerInstance:
		return fmt.Sprintf("%s: %s, with a target of %s, needs %s", name, formatValue(r.value), formatValue(r.strategy.Target), formatCount(need))
	case cluster.ScaleByThreshold:
		return fmt.Sprintf("%s: %s is within its bounds, which calls for %s", name, formatValue(r.value), formatCount(need))
	}
	return fmt.Sprintf("%s calls for %s", name, formatCount(need))
}

func formatCount(n int) string {
	if n == 1 {
		return "1 allocation"
	}
	return fmt.Sprintf("%d allocations", n)
}

// formatValue formats a metric for display.
func formatValue(f float64) string {
	if math.Abs(f) >= 1000 {
		return fmt.Sprintf("%.0f", f)
	}
	return fmt.Sprintf("%.3g", f)
}

// recommendations evaluates the checks whose schedule is active. Within a check group, those that
// recommend no change are dropped if another recommends one.
func (in *Input) recommendations(past *History) (all []recommendation, missing []string) {
	busy := map[string]bool{}
	for i := range in.Rules.Checks {
		check := &in.Rules.Checks[i]
		if !check.Hours.Open(in.Now) {
			continue
		}
		o := recommendation{check: check, strategy: &check.Strategy, low: 0, high: in.Count}
		if why := in.missing(i); why != "" {
			missing = append(missing, fmt.Sprintf("check %q has no data: %s", check.Name, why))
			o.veto = check.Strict
			if seen := in.Past.Seen[i]; len(seen) > 0 {
				past.Seen[i] = seen
			}
		} else {
			if check.Strategy.Name != cluster.ScaleFixed {
				o.value = in.Figures[i].Value
				if why := in.Figures[i].Partial; why != "" {
					missing = append(missing, fmt.Sprintf("check %q has partial data: %s", check.Name, why))
					o.veto = check.Strict
				}
			}
			in.evaluate(i, &o, past)
			busy[check.Together] = busy[check.Together] || !o.idle
		}
		all = append(all, o)
	}
	return slices.DeleteFunc(all, func(o recommendation) bool { return o.idle && o.check.Together != "" && busy[o.check.Together] }), missing
}

func (in *Input) missing(i int) string {
	switch check := &in.Rules.Checks[i]; {
	case check.Fault != "":
		return check.Fault
	case check.Strategy.Name == cluster.ScaleFixed:
		return ""
	case i >= len(in.Figures):
		return "it has not been queried"
	case in.Figures[i].Missing != "":
		return in.Figures[i].Missing
	case math.IsNaN(in.Figures[i].Value) || math.IsInf(in.Figures[i].Value, 0):
		return "the result is not a number"
	}
	return ""
}

func (in *Input) evaluate(i int, o *recommendation, past *History) {
	s := o.strategy
	switch s.Name {
	case cluster.ScaleFixed:
		o.low = ceilCount(s.Value)
		o.high = o.low
	case cluster.ScalePassThrough:
		o.low = ceilCount(o.value)
		o.high = o.low
	case cluster.ScalePerInstance:
		o.low = ceilCount(o.value / s.Target)
		if withinTolerance(o.value/s.Target, float64(in.Count), s.Tolerance) {
			o.low = in.Count
		}
		if in.Figures[i].Busy {
			o.low = max(o.low, 1)
		}
		o.high = o.low
	case cluster.ScaleToTarget:
		in.toTarget(i, o)
	case cluster.ScaleByThreshold:
		in.byThreshold(i, o, past)
	}
	if s.MaxUp > 0 {
		o.low = min(o.low, in.Count+s.MaxUp)
	}
}

// withinTolerance reports whether the needed count is close enough to the current one.
func withinTolerance(need, have, tolerance float64) bool {
	return math.Abs(need-have) <= tolerance*have
}

// toTarget treats the metric as the average of the allocations that it covers. Other running
// allocations can be anywhere from idle to at the target.
func (in *Input) toTarget(i int, o *recommendation) {
	factor := o.value
	if o.strategy.Target > 0 {
		factor /= o.strategy.Target
	}
	known := in.Figures[i].Of
	if known == 0 {
		for _, since := range in.Running {
			if in.Now.Sub(since) >= o.check.Window {
				known++
			}
		}
	}
	others := float64(max(len(in.Running)-known, 0))
	switch {
	case in.Count == 0:
		o.low = ceilCount(factor)
		o.high = o.low
	case known == 0:
	case withinTolerance(factor, 1, o.strategy.Tolerance):
		o.low, o.high = known, known+int(others)
	default:
		o.low = ceilCount(factor * float64(known))
		o.high = ceilCount(factor*float64(known) + others)
		if o.check.Source == cluster.ScalingSourceUse { // at zero allocations there would be no metric to scale up on
			o.low, o.high = max(o.low, 1), max(o.high, 1)
		}
	}
}

// byThreshold takes a step if the metric is within the bounds, and has been for enough samples in
// the window.
func (in *Input) byThreshold(i int, o *recommendation, past *History) {
	s := o.strategy
	within := func(v float64) bool { return (s.Lower == nil || v >= *s.Lower) && (s.Upper == nil || v <= *s.Upper) }
	seen := []Sample{}
	for _, one := range in.Past.Seen[i] {
		if in.Now.Sub(one.At) < o.check.Window {
			seen = append(seen, one)
		}
	}
	seen = append(seen, Sample{in.Now, o.value})
	past.Seen[i] = seen
	times := lists.Count(seen, func(one Sample) bool { return within(one.Value) })
	samples := max(int(o.check.Window/in.Rules.Interval), 1) // can be fewer than the trigger
	o.low, o.high = in.Count, in.Count
	if !within(o.value) || times < min(s.Trigger, samples) {
		o.idle = true
		return
	}
	count := float64(in.Count)
	switch {
	case s.Delta != nil:
		count += *s.Delta
	case s.Percentage != nil && *s.Percentage < 0:
		count = math.Floor(count * (1 + *s.Percentage/100))
	case s.Percentage != nil:
		count *= 1 + *s.Percentage/100
	case s.Absolute != nil:
		count = *s.Absolute
	}
	o.low = ceilCount(count)
	o.high = o.low
	o.idle = o.low == in.Count
}

// ceilCount rounds a need up to a count, ignoring floating-point error.
func ceilCount(need float64) int {
	return int(min(max(math.Ceil(need-1e-9), 0), cluster.MaxCount))
}
