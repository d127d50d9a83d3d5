// Package scaling decides how many instances of a group there should be, from what its policy says and what figures tell. A value goes in
// and a value comes out: time is an input, and who asks brings back what the last decision wanted remembered. Forgetting it makes the
// next decisions more careful, never wrong.
//
// Each check says between which two numbers the need lies: the lower one is what is needed for certain, the upper one what could be. More
// instances are started as soon as the lower one is above what there is; instances are stopped when the upper one has been below it for as
// long as the cooldown. So a figure that is missing, one that does not know the newest instances yet, and one that goes up and down all
// leave the group as it is.
package scaling

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Input is all that a decision is made of.
type Input struct {
	Now   time.Time
	Rules *cluster.ScalingRules
	// Min and Max are the bounds of the group's count. They hold whatever else is said.
	Min, Max int
	// Count is how many instances are wanted now.
	Count int
	// Running is since when each of the instances has run that do.
	Running []time.Time
	// Figures are those of the rules' checks, in their order.
	Figures []Figure
	// Changed is when the count was last changed, by whomever; zero: long ago.
	Changed time.Time
	// Past is that of the last decision about the group, zero if nobody remembers it.
	Past Past
}

// Figure is what a check's query answered.
type Figure struct {
	Value float64
	// Of is how many instances an average is about; 0: those that have run for the check's window.
	Of int
	// Busy says that the group is at work, however small the value is: it keeps an instance.
	Busy bool
	// Missing says why there is none, "" if there is.
	Missing string
}

// Decision is how many instances there should be.
type Decision struct {
	// Count is the input's if nothing is to be changed.
	Count int
	// Why is a sentence with the figures. It may also be there where nothing is changed.
	Why string
	// Trouble is what somebody should do something about.
	Trouble Trouble
	Past    Past
}

// Trouble is something that keeps a group from having as many instances as it should. Kind is the same for as long as it lasts.
type Trouble struct{ Kind, Text string }

// The kinds of trouble; "" is none.
const (
	TroubleFigure = "figure" // one is missing
	TroubleMax    = "max"    // more instances are needed than there may be
)

// Past is what the next decision wants to know of the earlier ones.
type Past struct {
	// Since is from when on there has been a figure at every look.
	Since time.Time
	// Needs are the upper numbers within the cooldown, the oldest first.
	Needs []Need
	// Seen are the figures within the windows of the checks that count them, by the check's place.
	Seen map[int][]Seen
}

// Need is how many instances could have been needed at a time.
type Need struct {
	At    time.Time
	Count int
}

// Seen is what a figure was at a time.
type Seen struct {
	At    time.Time
	Value float64
}

// maxMissedEvaluations is how many looks may fail in a row before what was seen earlier is no proof any more.
const maxMissedEvaluations = 3

// Decide is how many instances the group should have.
func Decide(in Input) Decision {
	d := Decision{Count: min(max(in.Count, in.Min), in.Max), Past: Past{Since: in.Past.Since, Seen: map[int][]Seen{}}}
	if d.Count != in.Count {
		d.Why = fmt.Sprintf("min is %d and max is %d", in.Min, in.Max)
		return d
	}
	if !in.Rules.Hours.Open(in.Now) {
		d.Past = Past{}
		return d
	}
	recs, missing := in.recommendations(&d.Past)
	if len(missing) > 0 {
		d.Trouble = Trouble{TroubleFigure, strings.Join(missing, "; ")}
	}
	if len(recs) == 0 || slices.ContainsFunc(recs, func(o recommendation) bool { return o.veto }) {
		d.Past.Needs = in.Past.Needs
		return d
	}
	most := slices.MaxFunc(recs, func(a, b recommendation) int { return cmp.Compare(a.low, b.low) })
	if most.low > in.Max {
		d.Trouble = Trouble{TroubleMax, fmt.Sprintf("%s, and max is %d", most.why(most.low), in.Max)}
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

// scaleUpCooldown is how long after a change more instances may be started. What follows from a step says nothing about how many more are needed.
func (in *Input) scaleUpCooldown(o recommendation) time.Duration {
	if o.strategy.Name == cluster.ScaleByThreshold && in.Rules.CooldownUp == 0 {
		return in.Rules.Cooldown
	}
	return in.Rules.CooldownUp
}

// recordNeed keeps what is younger than the cooldown. Where there was no figure for long, it begins anew.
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

// recommendation is what a check makes of its figure.
type recommendation struct {
	check     *cluster.ScalingCheck
	strategy  *cluster.ScalingStrategy
	value     float64
	low, high int
	idle      bool // it asks for nothing: see ScalingCheck.Together
	veto      bool
}

// why says what the check makes of its figure.
func (o recommendation) why(need int) string {
	name := fmt.Sprintf("check %q", o.check.Name)
	switch o.strategy.Name {
	case cluster.ScaleToTarget, cluster.ScalePerInstance:
		return fmt.Sprintf("%s: %s, with a target of %s, needs %s", name, formatValue(o.value), formatValue(o.strategy.Target), formatCount(need))
	case cluster.ScaleByThreshold:
		return fmt.Sprintf("%s: %s is within its bounds, which calls for %s", name, formatValue(o.value), formatCount(need))
	}
	return fmt.Sprintf("%s calls for %s", name, formatCount(need))
}

func formatCount(n int) string {
	if n == 1 {
		return "1 allocation"
	}
	return fmt.Sprintf("%d allocations", n)
}

// formatValue is a figure for people.
func formatValue(f float64) string {
	if math.Abs(f) >= 1000 {
		return fmt.Sprintf("%.0f", f)
	}
	return fmt.Sprintf("%.3g", f)
}

// recommendations asks the checks whose hours it is. Of those that belong together, those which ask for nothing are left out where another asks for
// something.
func (in *Input) recommendations(past *Past) (all []recommendation, missing []string) {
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

func (in *Input) evaluate(i int, o *recommendation, past *Past) {
	s := o.strategy
	switch s.Name {
	case cluster.ScaleFixed:
		o.low = ceilCount(s.Value)
		o.high = o.low
	case cluster.ScaleAsTold:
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

// withinTolerance reports whether a need is as good as what there is.
func withinTolerance(need, have, tolerance float64) bool {
	return math.Abs(need-have) <= tolerance*have
}

// toTarget takes the figure for the average of the instances that it knows. Others that run may do nothing, or be as busy as they should be.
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
		if o.check.Source == cluster.ScalingSourceUse { // without an instance nobody would know when one is needed
			o.low, o.high = max(o.low, 1), max(o.high, 1)
		}
	}
}

// byThreshold takes a step while the figure is within bounds, and has been at enough looks within the window.
func (in *Input) byThreshold(i int, o *recommendation, past *Past) {
	s := o.strategy
	within := func(v float64) bool { return (s.Lower == nil || v >= *s.Lower) && (s.Upper == nil || v <= *s.Upper) }
	seen := []Seen{}
	for _, one := range in.Past.Seen[i] {
		if in.Now.Sub(one.At) < o.check.Window {
			seen = append(seen, one)
		}
	}
	seen = append(seen, Seen{in.Now, o.value})
	past.Seen[i] = seen
	times := 0
	for _, one := range seen {
		if within(one.Value) {
			times++
		}
	}
	samples := max(int(o.check.Window/in.Rules.Interval), 1) // which may be fewer than the trigger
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

// ceilCount is a number of instances that is enough. What a division leaves behind the point asks for none.
func ceilCount(need float64) int {
	return int(min(max(math.Ceil(need-1e-9), 0), cluster.MaxCount))
}
