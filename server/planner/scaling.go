// This file implements the horizontal autoscaler.

package planner

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/scheduler/scaling"
	"github.com/cluster/cluster/server/state"
)

const (
	// policyScanInterval is the longest delay until the autoscaler notices a new job's policies.
	policyScanInterval = 5 * time.Second
	// maxConcurrentChecks limits the groups that are evaluated at once. An evaluation spends most
	// of its time waiting for metrics.
	maxConcurrentChecks = 64
	// metricQueryTimeout limits a metric query.
	metricQueryTimeout = 5 * time.Second
	// rejectedScaleDelay is the delay before a rejected count is requested again, because each
	// attempt is a write.
	rejectedScaleDelay = time.Minute
	// eventRepeatInterval is how long the same problem of a group is not reported again.
	eventRepeatInterval = time.Hour
	// maxProblemEvents limits the problem and recovery events within eventRepeatInterval for a
	// group whose count does not change.
	maxProblemEvents = 6
)

// groupKey identifies a task group.
type groupKey struct {
	job   cluster.JobKey
	group string
}

// autoscaler tracks the groups that have scaling policies. Losing it only delays the next
// scale-down.
type autoscaler struct {
	mu        sync.Mutex // guards groups, and each group unless it is busy
	groups    map[groupKey]*scaledGroup
	jobsIndex uint64        // index of the jobs table at the last scan
	done      chan struct{} // has capacity 1; signaled when a group's evaluation finishes
}

// scaledGroup is the autoscaler's state for one group.
type scaledGroup struct {
	groupKey
	policy        *cluster.ScalingPolicy
	rules         *cluster.ScalingRules
	past          scaling.History
	requests      requestCounter
	next          time.Time // time of the next evaluation
	busy          bool
	lastResult    cluster.AutoscalerStatus // result of the last evaluation
	published     cluster.AutoscalerStatus // copy of lastResult that can be read while the group is busy
	problemKind   string                   // kind of problem in the last evaluation
	problemStreak int                      // consecutive evaluations with that kind
}

// runAutoscaler scales groups according to their policies while an operator has enabled
// autoscaling. The scaling history is only in the state.
func (p *Planner) runAutoscaler(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentChecks)
	scaler := &autoscaler{groups: map[groupKey]*scaledGroup{}, done: make(chan struct{}, 1)}
	p.autoscaler.Store(scaler)
	defer p.autoscaler.Store(nil)
	for ctx.Err() == nil {
		snapshot, now := p.store.Snapshot(), time.Now()
		config, err := snapshot.Autoscaling()
		if err != nil {
			return err
		}
		next := time.Time{}
		if config.Enabled {
			next = now.Add(policyScanInterval)
			for _, g := range scaler.due(snapshot, now, &next) {
				group.Go(func() error {
					defer scaler.release(g)
					p.evaluateGroup(ctx, config, g)
					return nil
				})
			}
		}
		Await(ctx, p.store, snapshot.Index(), next, scaler.done, state.AutoscalingKey())
	}
	return group.Wait()
}

// AutoscalerStatuses returns the autoscaler's latest result for each scaled group, or nil if this
// server is not the leader.
func (p *Planner) AutoscalerStatuses() (all []cluster.AutoscalerStatus) {
	scaler := p.autoscaler.Load()
	if scaler == nil {
		return nil
	}
	scaler.mu.Lock()
	defer scaler.mu.Unlock()
	for _, g := range scaler.groups {
		if g.published.Time != 0 {
			all = append(all, g.published)
		}
	}
	return all
}

// due returns the groups to evaluate now and marks them busy. It lowers next to the time of the
// next evaluation.
func (a *autoscaler) due(snapshot *state.Snapshot, now time.Time, next *time.Time) (due []*scaledGroup) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if index := snapshot.KeyIndex(state.TableKey(state.Jobs)); index != a.jobsIndex {
		a.jobsIndex = index
		a.scanPolicies(snapshot, now)
	}
	for _, g := range a.groups {
		switch {
		case g.busy:
		case g.next.After(now):
			*next = Earlier(*next, g.next)
		case len(due) < maxConcurrentChecks:
			g.busy = true
			due = append(due, g)
		}
	}
	return due
}

// scanPolicies finds the groups to scale. A group whose policy has changed starts with fresh state.
func (a *autoscaler) scanPolicies(snapshot *state.Snapshot, now time.Time) {
	seen := map[groupKey]bool{}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		if job.Stop || job.IsTemplate() {
			continue
		}
		for i := range job.TaskGroups {
			g := &job.TaskGroups[i]
			if g.Scaling == nil || !g.Scaling.Enabled {
				continue
			}
			key := groupKey{job.Key(), g.Name}
			known := a.groups[key]
			same := known != nil && (known.policy == g.Scaling || reflect.DeepEqual(known.policy.Policy, g.Scaling.Policy))
			switch {
			case same:
				seen[key] = true
			case known != nil && known.busy:
				a.jobsIndex = 0 // scan again when it is no longer busy
			default:
				if rules, _ := g.Scaling.Rules(); rules != nil {
					a.groups[key] = &scaledGroup{groupKey: key, policy: g.Scaling, rules: rules, next: now}
					seen[key] = true
				}
			}
		}
	}
	maps.DeleteFunc(a.groups, func(key groupKey, g *scaledGroup) bool { return !g.busy && !seen[key] })
}

// release marks the end of a group's evaluation.
func (a *autoscaler) release(g *scaledGroup) {
	a.mu.Lock()
	g.busy, g.published = false, g.lastResult
	a.mu.Unlock()
	wakeup.Send(a.done)
}

// evaluateGroup collects a group's metrics and acts on the scaling decision.
func (p *Planner) evaluateGroup(ctx context.Context, config cluster.AutoscalingConfig, g *scaledGroup) {
	start := time.Now()
	g.next = start.Add(g.rules.Interval)
	snapshot := p.config.Snapshot()
	job := snapshot.Job(g.job.Namespace, g.job.ID)
	if job == nil || job.Stop || job.Group(g.group) == nil || job.Group(g.group).Scaling == nil {
		return
	}
	if hasSchedule(g.rules) && p.config.Clock.IsBehind() {
		return
	}
	group := job.Group(g.group)
	allocs := runningAllocs(snapshot, job, group)
	in := scaling.Input{Now: start, Rules: g.rules, Count: group.Count, Min: 0, Max: cluster.MaxCount, Past: g.past,
		Changed: lastScaledAt(snapshot, job, group, start), Figures: p.collectMetrics(ctx, config, g, group, allocs, start)}
	if minCount := group.Scaling.Min; minCount != nil {
		in.Min = int(*minCount)
	}
	if maxCount := group.Scaling.Max; maxCount != nil {
		in.Max = int(*maxCount)
	}
	for _, i := range allocs {
		in.Running = append(in.Running, i.since)
	}
	if ctx.Err() != nil {
		return
	}
	d := scaling.Decide(in)
	g.past = d.Past
	if d.Trouble.Kind != g.problemKind {
		g.problemKind, g.problemStreak = d.Trouble.Kind, 0
	}
	g.problemStreak++
	values, seen := map[string]any{}, map[string]float64{}
	for i, f := range in.Figures {
		if check := &g.rules.Checks[i]; f.Missing == "" && check.Fault == "" && check.Strategy.Name != cluster.ScaleFixed && check.Hours.Open(start) {
			values[check.Name], seen[check.Name] = f.Value, f.Value
		}
	}
	g.lastResult = cluster.AutoscalerStatus{Namespace: job.Namespace, JobID: job.ID, TaskGroup: group.Name, Time: start.UnixNano(), Count: group.Count,
		Running: len(allocs), Figures: seen, Trouble: d.Trouble.Text}
	switch dry := config.DryRun || g.rules.DryRun; {
	case d.Count != in.Count && dry:
		p.recordScalingEvent(ctx, snapshot, job, group, fmt.Sprintf("%s%d", topicDryRun, d.Count), cluster.ScalingEvent{
			Message: fmt.Sprintf("dry run: the count would become %d: %s", d.Count, d.Why), Meta: values})
	case d.Count != in.Count:
		if p.scale(ctx, job, group, d, values) {
			g.next = start.Add(max(g.rules.Interval, rejectedScaleDelay))
		}
	case g.problemStreak < 3: // do not report transient conditions
	case d.Trouble.Kind != "":
		p.recordScalingEvent(ctx, snapshot, job, group, d.Trouble.Kind, cluster.ScalingEvent{Message: d.Trouble.Text, Error: true, Meta: values})
	default:
		p.recordScalingEvent(ctx, snapshot, job, group, topicRecovered, cluster.ScalingEvent{Message: "autoscaling is working normally again", Meta: values})
	}
}

// hasSchedule reports whether the policy or one of its checks depends on the time of day.
func hasSchedule(rules *cluster.ScalingRules) bool {
	return rules.Hours != nil || slices.ContainsFunc(rules.Checks, func(c cluster.ScalingCheck) bool { return c.Hours != nil })
}

// scale commits a new job version with the decided count, and reports whether that was rejected.
func (p *Planner) scale(ctx context.Context, job *cluster.Job, group *cluster.TaskGroup, d scaling.Decision, values map[string]any) (refused bool) {
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobScaling, now)
	_, err := p.config.Apply(ctx, &state.ScaleJob{At: now.UnixNano(), Namespace: job.Namespace, ID: job.ID, Group: group.Name, JobModifyIndex: job.JobModifyIndex,
		Eval: &eval, Event: cluster.ScalingEvent{Count: new(int64(d.Count)), Message: d.Why, Meta: values}})
	switch {
	case err == nil:
		p.logger.Info("group scaled", "job", job.ID, "group", group.Name, "objects", d.Count, "why", d.Why)
	case ctx.Err() != nil, cluster.CodeOf(err) == cluster.CodeConflict: // the next evaluation sees the concurrent change
	default:
		if p.recordScalingEvent(ctx, p.store.Snapshot(), job, group, "refused", cluster.ScalingEvent{Error: true, Meta: values,
			Message: fmt.Sprintf("cannot scale to %d: %v", d.Count, err)}) {
			p.logger.Warn("cannot scale group", "job", job.ID, "group", group.Name, "objects", d.Count, "err", err)
		}
		return true
	}
	return false
}

const (
	// topicKey is the key in an event's Meta that holds its topic: a kind of problem, or one of the
	// topic constants.
	topicKey       = "about"
	topicDryRun    = "dry run, " // followed by the count
	topicRecovered = "end"       // a problem has ended
)

// shouldRecordEvent reports whether an informational event is worth a write, given the group's
// events, newest first.
//
// A dry run is recorded once per count within eventRepeatInterval. A problem is recorded unless the
// latest event has the same text, ignoring numbers. A recovery is recorded only if the limit leaves
// space for another problem, so that the last event about a flapping source is a warning.
func shouldRecordEvent(events []cluster.ScalingEvent, topic, message string, now time.Time) bool {
	recent := events
	if old := slices.IndexFunc(events, func(e cluster.ScalingEvent) bool { return now.Sub(time.Unix(0, e.Time)) >= eventRepeatInterval }); old >= 0 {
		recent = events[:old]
	}
	if strings.HasPrefix(topic, topicDryRun) {
		return !slices.ContainsFunc(recent, func(e cluster.ScalingEvent) bool { return e.Meta[topicKey] == topic })
	}
	problems := 0
	for _, e := range recent {
		if e.Count != nil {
			break
		}
		if e.Meta[topicKey] == topicRecovered || e.Error && e.Meta[topicKey] != nil {
			problems++
		}
	}
	if topic == topicRecovered {
		return len(events) > 0 && (events[0].Meta[topicKey] == scaling.ProblemMissingMetric || events[0].Meta[topicKey] == scaling.ProblemAtMax) && problems+1 < maxProblemEvents
	}
	repeated := len(recent) > 0 && recent[0].Meta[topicKey] == topic && slices.Equal(words(recent[0].Message), words(message))
	return !repeated && problems < maxProblemEvents
}

// words returns the words of a text, without numbers.
func words(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) })
}

// recordScalingEvent writes an informational event for a group if shouldRecordEvent allows it, and
// reports whether it did.
func (p *Planner) recordScalingEvent(ctx context.Context, snapshot *state.Snapshot, job *cluster.Job, group *cluster.TaskGroup, topic string, event cluster.ScalingEvent) bool {
	now := time.Now()
	if !shouldRecordEvent(snapshot.ScalingEvents(job.Namespace, job.ID)[group.Name], topic, event.Message, now) {
		return false
	}
	event.Meta = maps.Clone(event.Meta)
	event.Meta[topicKey] = topic
	_, err := p.config.Apply(ctx, &state.ScaleJob{At: now.UnixNano(), Namespace: job.Namespace, ID: job.ID, Group: group.Name, JobModifyIndex: job.JobModifyIndex, Event: event})
	if err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeConflict {
		p.logger.Warn("cannot record scaling event", "job", job.ID, "group", group.Name, "err", err)
	}
	return err == nil
}

// lastScaledAt returns the time of the group's last scaling event that changed its count, whoever
// requested it, or zero.
func lastScaledAt(snapshot *state.Snapshot, job *cluster.Job, group *cluster.TaskGroup, now time.Time) time.Time {
	for _, e := range snapshot.ScalingEvents(job.Namespace, job.ID)[group.Name] {
		if e.Count != nil && *e.Count != e.PreviousCount && !isFromTheFuture(e.Time, now) {
			return time.Unix(0, e.Time)
		}
	}
	return time.Time{}
}

// runningAlloc is a running allocation with its start time.
type runningAlloc struct {
	alloc *cluster.Allocation
	since time.Time
}

// runningAllocs returns the group's running allocations. Start times come from the nodes' clocks,
// so they are clamped between the allocation's CreateTime and ModifyTime.
func runningAllocs(snapshot *state.Snapshot, job *cluster.Job, group *cluster.TaskGroup) (all []runningAlloc) {
	for a := range snapshot.AllocsByJob(job.Namespace, job.ID) {
		if a.TaskGroup != group.Name || a.ServerTerminal() || a.ClientStatus != cluster.ClientRunning {
			continue
		}
		start := a.CreateTime
		for i := range a.TaskStates {
			start = max(start, a.TaskStates[i].StartedAt)
		}
		all = append(all, runningAlloc{a, time.Unix(0, min(start, a.ModifyTime))})
	}
	return all
}
