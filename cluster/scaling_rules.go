// This file parses the autoscaling policy in a group's scaling block.

package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ScalingRules is the parsed autoscaling policy of a group.
type ScalingRules struct {
	// Interval is the time between evaluations.
	Interval time.Duration
	// Cooldown is how long all checks must recommend a lower count before the group scales down. It
	// is also the time between two steps of a threshold strategy.
	Cooldown time.Duration
	// CooldownUp is the minimum time between two scale-ups.
	CooldownUp time.Duration
	// DryRun only records decisions as events.
	DryRun bool
	// Hours is when the policy is active; nil means always.
	Hours  *ScalingHours
	Checks []ScalingCheck
}

// ScalingCheck is one metric, and the strategy that derives a count from it.
type ScalingCheck struct {
	Name, Source, Query string
	// Together is the check's group. A check that recommends no change does not block others in its
	// group.
	Together string
	// Window is the period that the query covers.
	Window time.Duration
	// Strict prevents all scaling while this metric is unavailable.
	Strict   bool
	Hours    *ScalingHours // nil means always
	Strategy ScalingStrategy
	// Fault explains why the check is invalid, or is "". An invalid check never has a value.
	Fault string
}

// ScalingStrategy derives an allocation count from a metric. Name selects the fields that apply.
type ScalingStrategy struct {
	Name string
	// Target is the desired metric value, and Tolerance the accepted deviation as a fraction of it.
	Target, Tolerance float64
	// Value is an allocation count.
	Value float64
	// Lower and Upper are the optional bounds within which one of Delta, Percentage or Absolute
	// applies.
	Lower, Upper *float64
	Delta        *float64
	Percentage   *float64
	Absolute     *float64
	// Trigger is the number of samples in the window that must be within the bounds.
	Trigger int
	// MaxUp and MaxDown limit one change; 0 means no limit.
	MaxUp, MaxDown int
}

// Metric sources.
const (
	ScalingSourceUse        = "nomad-apm"  // CPU and memory usage of the group's allocations
	ScalingSourcePrometheus = "prometheus" // a query to the configured Prometheus server
	ScalingSourceURL        = "url"        // a number fetched from a URL
	ScalingSourceIngress    = "ingress"    // requests from external clients
)

// Queries for ScalingSourceIngress. Both are totals over all allocations.
const (
	IngressQueryRequests = "requests" // requests per second
	IngressQueryOpen     = "open"     // requests in flight, including those that wait for an allocation
)

// Scaling strategies.
const (
	ScaleToTarget    = "target-value" // keep a per-allocation average near the target
	ScalePerInstance = "per-instance" // divide a total by the target
	ScaleByThreshold = "threshold"    // take a step while the metric is within the bounds
	ScalePassThrough = "pass-through" // the metric is the count
	ScaleFixed       = "fixed-value"  // a constant count, usually on a schedule
)

var (
	scalingSources    = []string{ScalingSourceUse, ScalingSourcePrometheus, ScalingSourceURL, ScalingSourceIngress}
	scalingStrategies = []string{ScaleToTarget, ScalePerInstance, ScaleByThreshold, ScalePassThrough, ScaleFixed}
)

const (
	minScalingInterval = time.Second
	maxScalingChecks   = 32
)

// Rules parses the policy. Invalid parts have no effect and are returned as problems, with their
// path in the policy. The rules are nil if there is no check.
func (p *ScalingPolicy) Rules() (*ScalingRules, Problems) {
	if p == nil || isEmptyBody(p.Policy) {
		return nil, nil
	}
	var problems, unexpected Problems
	b := &policyBlock{tree: p.Policy, problems: &problems, unknown: &unexpected}
	r := &ScalingRules{
		Interval: b.duration("evaluation_interval", 10*time.Second), Cooldown: b.duration("cooldown", 5*time.Minute),
		CooldownUp: b.duration("cooldown_on_scale_up", 0), DryRun: b.flag("dry_run"), Hours: b.hours(),
	}
	if r.Interval < minScalingInterval {
		problems.add("evaluation_interval", "%s is too short: metrics are evaluated every %s", r.Interval, minScalingInterval)
		r.Interval = minScalingInterval
	}
	strict := b.strict("on_check_error", false)
	b.skip("target") // it only names the group itself
	for _, body := range b.labelled("check") {
		if len(r.Checks) == maxScalingChecks {
			problems.add("", "more than %d checks: the rest have no effect", maxScalingChecks)
			break
		}
		r.Checks = append(r.Checks, body.check(strict))
	}
	b.reportUnknown()
	problems = append(problems, unexpected...)
	if len(r.Checks) == 0 {
		problems.add("", `autoscaling requires a check, such as check "cpu" { query = "avg_cpu-allocated" strategy "target-value" { target = 70 } }`)
		return nil, problems
	}
	return r, problems
}

// ScalingFaults returns a message for each group whose scaling policy is partly invalid. Such a job
// runs, but may not scale as its author expects.
func (j *Job) ScalingFaults() (texts []string) {
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		if g.Scaling == nil {
			continue
		}
		if _, unexpected := g.Scaling.Rules(); len(unexpected) > 0 {
			text := unexpected[0].Text
			if unexpected[0].Path != "" {
				text = string(unexpected[0].Path) + ": " + text
			}
			texts = append(texts, fmt.Sprintf("the scaling policy of group %s has a problem: %s", quote(g.Name), text))
		}
	}
	return texts
}

func (b *policyBlock) check(strict bool) ScalingCheck {
	already := len(*b.problems)
	c := ScalingCheck{Name: b.label, Source: b.text("source"), Query: b.text("query"), Together: b.text("group"), Strict: b.strict("on_error", strict), Hours: b.hours()}
	var strategies []string
	for _, s := range b.labelled("strategy") {
		strategies = append(strategies, s.label)
		c.Strategy = s.strategy()
	}
	if len(strategies) != 1 {
		b.problems.add(b.at, "a check must have exactly one strategy (%s), got %d", oneOf(scalingStrategies), len(strategies))
	}
	if c.Source == "" {
		c.Source = ScalingSourceUse
	}
	fallback := time.Minute
	switch {
	case c.Strategy.Name == ScaleFixed:
		c.Source, c.Query = "", ""
	case c.Source == ScalingSourceUse:
		fallback = 0
		if _, err := ParseUseQuery(c.Query); err != nil {
			b.problems.add(b.at.Field("query"), "%v", err)
		}
	case c.Source == ScalingSourcePrometheus, c.Source == ScalingSourceURL:
		b.errorIf(c.Query == "", "query", "is missing: expected %s", map[string]string{ScalingSourcePrometheus: "a query that returns a single value", ScalingSourceURL: "a URL such as http://queue.example/length"}[c.Source])
	case c.Source == ScalingSourceIngress:
		fallback = 0
		b.ingressCheck(&c, len(*b.problems) == already)
	default:
		b.problems.add(b.at.Field("source"), "unknown source %s: expected %s%s", quote(c.Source), oneOf(scalingSources), didYouMean(c.Source, scalingSources))
	}
	c.Window = b.duration("query_window", fallback)
	b.skip("query_window_offset", "query_instant")
	if found := (*b.problems)[already:]; len(found) > 0 {
		c.Fault = found[0].Text
	}
	b.reportUnknown()
	return c
}

// ingressCheck validates a check with the ingress source. Its metric is a total, so target-value is
// equivalent to per-instance. read reports whether the strategy was valid.
func (b *policyBlock) ingressCheck(c *ScalingCheck, read bool) {
	known := []string{IngressQueryRequests, IngressQueryOpen}
	b.errorIf(!slices.Contains(known, c.Query), "query", `must be "requests" (per second) or "open" (requests in flight), got %s%s`, quote(c.Query), didYouMean(c.Query, known))
	switch s := &c.Strategy; s.Name {
	case ScaleToTarget, ScalePerInstance:
		b.errorIf(read && s.Target == 0, "target", "must be greater than 0: it is the load per allocation")
		s.Name = ScalePerInstance
	case "":
	default:
		b.problems.add(b.at.Field("strategy"), "%s cannot be used with source %q: expected %s", quote(s.Name), ScalingSourceIngress, oneOf([]string{ScalePerInstance, ScaleToTarget}))
	}
}

func (b *policyBlock) strategy() ScalingStrategy {
	s := ScalingStrategy{Name: b.label, Tolerance: 0.01}
	switch s.Name {
	case ScaleToTarget, ScalePerInstance:
		target := b.number("target")
		b.errorIf(target == nil, "target", "is required by this strategy")
		if target != nil {
			s.Target = *target
			b.errorIf(*target < 0 || *target == 0 && s.Name == ScalePerInstance, "target", "must be greater than 0, got %g", *target)
		}
		if tolerance := b.number("threshold"); tolerance != nil {
			s.Tolerance = *tolerance
			b.errorIf(*tolerance < 0 || *tolerance >= 1, "threshold", "is a fraction of the target: expected 0 to 1, got %g", *tolerance)
		}
	case ScaleFixed:
		value := b.number("value")
		b.errorIf(value == nil, "value", "is required: the strategy needs an allocation count")
		if value != nil {
			s.Value = *value
		}
	case ScaleByThreshold:
		s.Lower, s.Upper = b.number("lower_bound"), b.number("upper_bound")
		s.Delta, s.Percentage, s.Absolute = b.number("delta"), b.number("percentage"), b.number("value")
		b.errorIf(s.Lower == nil && s.Upper == nil, "lower_bound", "or upper_bound is required")
		b.errorIf(s.Lower != nil && s.Upper != nil && *s.Lower > *s.Upper, "upper_bound", "must not be less than lower_bound")
		steps := 0
		for _, step := range []*float64{s.Delta, s.Percentage, s.Absolute} {
			if step != nil {
				steps++
			}
		}
		b.errorIf(steps != 1, "delta", "or percentage or value sets the change: expected exactly one of them, got %d", steps)
		s.Trigger = 5
		if n := b.number("within_bounds_trigger"); n != nil {
			s.Trigger = int(min(max(*n, 1), 1000))
		}
	case ScalePassThrough:
	default:
		b.problems.add(b.at, "unknown strategy %s: expected %s%s", quote(s.Name), oneOf(scalingStrategies), didYouMean(s.Name, scalingStrategies))
		return s
	}
	s.MaxUp, s.MaxDown = b.stepLimit("max_scale_up"), b.stepLimit("max_scale_down")
	b.reportUnknown()
	return s
}

// stepLimit parses a limit on one change; 0 means no limit.
func (b *policyBlock) stepLimit(key string) int {
	n := b.number(key)
	if n == nil {
		return 0
	}
	b.errorIf(*n < 1, key, "is an allocation count: expected 1 or more, got %g", *n)
	return int(min(max(*n, 0), MaxCount))
}

// MaxCount limits the count that a metric can recommend.
const MaxCount = 1 << 20

// UseQuery is a query for the resource usage of a group's allocations.
type UseQuery struct {
	Operation string // avg, min, max or sum
	Metric    string // see useMetrics
}

var (
	useOperations = []string{"avg", "min", "max", "sum"}
	useMetrics    = []string{"cpu", "cpu-allocated", "memory", "memory-allocated"}
)

// ParseUseQuery parses a query such as avg_cpu. cpu is in percent of one core and memory in bytes;
// with -allocated, both are in percent of the reservation.
func ParseUseQuery(text string) (UseQuery, error) {
	short, _, _ := strings.Cut(strings.TrimPrefix(text, "taskgroup_"), "/")
	operation, metric, _ := strings.Cut(short, "_")
	if slices.Contains(useOperations, operation) && slices.Contains(useMetrics, metric) {
		return UseQuery{operation, metric}, nil
	}
	known := []string{}
	for _, o := range useOperations {
		for _, m := range useMetrics {
			known = append(known, o+"_"+m)
		}
	}
	return UseQuery{}, Errorf(CodeInvalid, "%s is not a valid %s query: expected avg, min, max or sum and a metric, such as %s%s", quote(text), ScalingSourceUse, `"avg_cpu-allocated", "avg_memory-allocated", "avg_cpu" or "avg_memory"`, didYouMean(text, known))
}

// ScalingHours is a recurring time window: from each start for a duration, or until the next end.
type ScalingHours struct {
	start, end *Schedule
	length     time.Duration
}

// Open reports whether the time is within the window. A nil window is always open.
func (h *ScalingHours) Open(now time.Time) bool {
	if h == nil || h.start == nil {
		return h == nil
	}
	if h.end == nil {
		return !h.start.Last(now.Add(-h.length), now).IsZero()
	}
	const longest = 366 * 24 * time.Hour
	start := h.start.Last(now.Add(-longest), now)
	return !start.IsZero() && h.end.Next(start).After(now)
}

// hours parses the schedule block of a policy or check, and returns nil if there is none. An
// invalid schedule is never open.
func (b *policyBlock) hours() *ScalingHours {
	blocks := b.blocks("schedule")
	if len(blocks) == 0 {
		return nil
	}
	s := blocks[0]
	zone, start, end, length := s.text("time_zone"), s.text("start"), s.text("end"), s.duration("duration", 0)
	s.reportUnknown()
	read := func(key, text string) *Schedule {
		cron, err := (&PeriodicConfig{Spec: text, TimeZone: zone}).Schedule()
		if err != nil {
			s.problems.add(s.at.Field(key), "%v", err)
		}
		return cron
	}
	if len(blocks) > 1 || start == "" || (end == "") == (length <= 0) {
		s.problems.add(s.at, `expected one schedule with a start and either an end or a duration, such as schedule { start = "0 8 * * MON-FRI" duration = "10h" }`)
		return new(ScalingHours)
	}
	h := &ScalingHours{start: read("start", start), length: length}
	if end != "" {
		if h.end = read("end", end); h.end == nil {
			return new(ScalingHours)
		}
	}
	return h
}

// policyBlock parses a free-form block of a policy, and tracks which of its keys are known.
type policyBlock struct {
	label    string
	at       Path
	tree     map[string]any
	known    []string
	problems *Problems // invalid values
	unknown  *Problems // unknown keys
}

// child returns a parser for a nested block.
func (b *policyBlock) child(at Path, label string, tree map[string]any) *policyBlock {
	return &policyBlock{label: label, at: at, tree: tree, problems: b.problems, unknown: b.unknown}
}

func (b *policyBlock) value(key string) any {
	b.skip(key)
	return b.tree[key]
}

// skip marks the keys as known.
func (b *policyBlock) skip(keys ...string) { b.known = append(b.known, keys...) }

// reportUnknown reports the unknown keys. They do not disable the rest of the block.
func (b *policyBlock) reportUnknown() {
	for _, key := range slices.Sorted(maps.Keys(b.tree)) {
		if !slices.Contains(b.known, key) && b.tree[key] != nil {
			known := slices.Compact(slices.Sorted(slices.Values(b.known)))
			b.unknown.add(b.at, "unknown key %s has no effect: valid keys are %s%s", quote(key), strings.Join(known, ", "), didYouMean(key, known))
		}
	}
}

func (b *policyBlock) errorIf(invalid bool, key, format string, args ...any) {
	if invalid {
		b.problems.add(b.at.Field(key), "%s", key+" "+fmt.Sprintf(format, args...))
	}
}

// text returns a string argument, or "" if it is absent.
func (b *policyBlock) text(key string) string {
	switch v := b.value(key).(type) {
	case nil:
	case string:
		return v
	default:
		b.errorIf(true, key, "must be a string")
	}
	return ""
}

func (b *policyBlock) flag(key string) bool {
	switch v := b.value(key).(type) {
	case nil:
	case bool:
		return v
	case string:
		if yes, err := strconv.ParseBool(v); err == nil {
			return yes
		}
		b.errorIf(true, key, "must be true or false, got %s", quote(v))
	default:
		b.errorIf(true, key, "must be true or false")
	}
	return false
}

// number returns a numeric argument, or nil if it is absent or invalid.
func (b *policyBlock) number(key string) *float64 {
	n, ok := 0.0, false
	switch v := b.value(key).(type) {
	case nil:
		return nil
	case float64:
		n, ok = v, true
	case int:
		n, ok = float64(v), true
	case int64:
		n, ok = float64(v), true
	case json.Number:
		f, err := v.Float64()
		n, ok = f, err == nil
	case string:
		f, err := strconv.ParseFloat(v, 64)
		n, ok = f, err == nil
	}
	if !ok || math.IsNaN(n) || math.IsInf(n, 0) {
		b.errorIf(true, key, "must be a number")
		return nil
	}
	return &n
}

func (b *policyBlock) duration(key string, fallback time.Duration) time.Duration {
	value := b.value(key)
	if value == nil {
		return fallback
	}
	if text, ok := value.(string); ok {
		d, err := time.ParseDuration(text)
		if err == nil && d >= 0 {
			return d
		}
		b.errorIf(true, key, `must be a duration such as "30s", got %s: using %s`, quote(text), fallback)
		return fallback
	}
	if n := b.number(key); n != nil && *n >= 0 && *n < math.MaxInt64 {
		return time.Duration(*n)
	}
	return fallback
}

// strict parses an on_error setting, and reports whether it is "fail".
func (b *policyBlock) strict(key string, fallback bool) bool {
	switch text := b.text(key); text {
	case "":
		return fallback
	case "fail", "ignore":
		return text == "fail"
	default:
		b.errorIf(true, key, `must be "fail" or "ignore", got %s`, quote(text))
		return fallback
	}
}

// blocks returns the unlabelled blocks with that name.
func (b *policyBlock) blocks(name string) (found []*policyBlock) {
	for _, tree := range jsonObjects(b.value(name)) {
		found = append(found, b.child(b.at.Field(name), "", tree))
	}
	return found
}

// labelled returns the labelled blocks with that name. Job files produce [{"LABEL": [{…}]}], and
// hand-written JSON has {"LABEL": {…}}.
func (b *policyBlock) labelled(name string) (found []*policyBlock) {
	for _, tree := range jsonObjects(b.value(name)) {
		if _, bare := tree["strategy"]; bare && name == "check" { // without a label
			found = append(found, b.child(b.at.Field(name), "", tree))
			continue
		}
		for _, label := range slices.Sorted(maps.Keys(tree)) {
			for _, inner := range jsonObjects(tree[label]) {
				found = append(found, b.child(b.at.Label(name, label), label, inner))
			}
		}
	}
	return found
}

// jsonObjects returns the objects in a list, or a single object as a list.
func jsonObjects(value any) (found []map[string]any) {
	switch v := value.(type) {
	case map[string]any:
		return []map[string]any{v}
	case []any:
		for _, item := range v {
			if object, ok := item.(map[string]any); ok {
				found = append(found, object)
			}
		}
	case []map[string]any:
		return v
	}
	return found
}
