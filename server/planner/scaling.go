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
	"github.com/cluster/cluster/scheduler/scaling"
	"github.com/cluster/cluster/server/state"
)

const (
	// policyScanInterval is how long it takes at most until a new job's groups are looked after.
	policyScanInterval = 5 * time.Second
	// maxConcurrentChecks bounds how many groups are looked at at once. Most of a look's time is the wait for answers.
	maxConcurrentChecks = 64
	// metricQueryTimeout is how long the answer to one query may take.
	metricQueryTimeout = 5 * time.Second
	// rejectedScaleDelay is how long nobody asks again for a count that was refused: each time is a write.
	rejectedScaleDelay = time.Minute
	// eventRepeatInterval is how long nothing more is said about the same trouble of a group.
	eventRepeatInterval = time.Hour
	// maxProblemEvents bounds how often within eventRepeatInterval troubles and their ends are told of a group whose count stays as it is.
	maxProblemEvents = 6
)

// groupKey names a group of a job.
type groupKey struct {
	job   cluster.JobKey
	group string
}

// autoscaler remembers the groups that the cluster scales. Losing it only makes the next instances be stopped later.
type autoscaler struct {
	mu        sync.Mutex // guards groups, and what they point to but while they are busy
	groups    map[groupKey]*scaledGroup
	jobsIndex uint64        // index of the jobs that were gone through last
	done      chan struct{} // has room for one: a look has ended
}

// scaledGroup is a group that the cluster scales.
type scaledGroup struct {
	groupKey
	policy        *cluster.ScalingPolicy
	rules         *cluster.ScalingRules
	past          scaling.Past
	requests      requestCounter
	next          time.Time // of the next look
	busy          bool
	lastResult    cluster.ScalingLook // by the last look
	published     cluster.ScalingLook // the same, from the end of the look on; it may be read while the group is busy
	problemKind   string              // the kind of the last look
	problemStreak int                 // how many looks in a row had it
}

// runAutoscaler changes the counts of groups as their policies say, while an operator has switched that on. What was done is in the state alone.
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

// Looks are what the leader last saw of the groups that it scales; nothing from another server.
func (p *Planner) Looks() (all []cluster.ScalingLook) {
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

// due are the groups to be looked at now, which are busy then. next becomes the time of the next look, if that is earlier.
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

// scanPolicies finds the groups that are to be scaled. A policy that has changed is looked after anew.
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
				a.jobsIndex = 0 // look again when it is not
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

// release says that a look has ended.
func (a *autoscaler) release(g *scaledGroup) {
	a.mu.Lock()
	g.busy, g.published = false, g.lastResult
	a.mu.Unlock()
	select {
	case a.done <- struct{}{}:
	default:
	}
}

// evaluateGroup asks for a group's figures and does what follows from them.
func (p *Planner) evaluateGroup(ctx context.Context, config cluster.AutoscalingConfig, g *scaledGroup) {
	start := time.Now()
	g.next = start.Add(g.rules.Interval)
	snapshot := p.config.Snapshot()
	job := snapshot.Job(g.job.Namespace, g.job.ID)
	if job == nil || job.Stop || job.Group(g.group) == nil || job.Group(g.group).Scaling == nil {
		return
	}
	group := job.Group(g.group)
	allocs := runningAllocs(snapshot, job, group)
	in := scaling.Input{Now: start, Rules: g.rules, Count: group.Count, Min: 0, Max: cluster.MaxCount, Past: g.past,
		Changed: lastScaledAt(snapshot, job, group), Figures: p.collectMetrics(ctx, config, g, group, allocs, start)}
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
	g.lastResult = cluster.ScalingLook{Namespace: job.Namespace, JobID: job.ID, TaskGroup: group.Name, Time: start.UnixNano(), Count: group.Count,
		Running: len(allocs), Figures: seen, Trouble: d.Trouble.Text}
	switch dry := config.DryRun || g.rules.DryRun; {
	case d.Count != in.Count && dry:
		p.recordScalingEvent(ctx, snapshot, job, group, fmt.Sprintf("%s%d", topicDryRun, d.Count), cluster.ScalingEvent{
			Message: fmt.Sprintf("dry run: the count would become %d: %s", d.Count, d.Why), Meta: values})
	case d.Count != in.Count:
		if p.scale(ctx, job, group, d, values) {
			g.next = start.Add(max(g.rules.Interval, rejectedScaleDelay))
		}
	case g.problemStreak < 3: // what passes by itself is no news
	case d.Trouble.Kind != "":
		p.recordScalingEvent(ctx, snapshot, job, group, d.Trouble.Kind, cluster.ScalingEvent{Message: d.Trouble.Text, Error: true, Meta: values})
	default:
		p.recordScalingEvent(ctx, snapshot, job, group, topicRecovered, cluster.ScalingEvent{Message: "autoscaling is working normally again", Meta: values})
	}
}

// scale has the job's next version with another count, and reports whether that was refused.
func (p *Planner) scale(ctx context.Context, job *cluster.Job, group *cluster.TaskGroup, d scaling.Decision, values map[string]any) (refused bool) {
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobScaling, now)
	_, err := p.config.Apply(ctx, &state.ScaleJob{At: now.UnixNano(), Namespace: job.Namespace, ID: job.ID, Group: group.Name, JobModifyIndex: job.JobModifyIndex,
		Eval: &eval, Event: cluster.ScalingEvent{Count: new(int64(d.Count)), Message: d.Why, Meta: values}})
	switch {
	case err == nil:
		p.logger.Info("group scaled", "job", job.ID, "group", group.Name, "objects", d.Count, "why", d.Why)
	case ctx.Err() != nil, cluster.CodeOf(err) == cluster.CodeConflict: // somebody was faster: the next look sees it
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
	// topicKey is under what an event's figures say what else it is about: a kind of trouble, or one of those below.
	topicKey       = "about"
	topicDryRun    = "dry run, " // and the count
	topicRecovered = "end"       // of a trouble
)

// shouldRecordEvent reports whether an event that changes nothing is worth a write after the group's events, the newest first. A dry run is told once within
// eventRepeatInterval for each count. A trouble is told unless it is the last word anyway, whatever numbers its text has by now; its end only while there is room
// to tell the next, so that the last word about a source that comes and goes is a warning.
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
		return len(events) > 0 && (events[0].Meta[topicKey] == scaling.TroubleFigure || events[0].Meta[topicKey] == scaling.TroubleMax) && problems+1 < maxProblemEvents
	}
	repeated := len(recent) > 0 && recent[0].Meta[topicKey] == topic && slices.Equal(words(recent[0].Message), words(message))
	return !repeated && problems < maxProblemEvents
}

// words are those of a text, without its numbers.
func words(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) })
}

// recordScalingEvent writes an event about a group that changes nothing, if it is news, and reports whether it did.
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

// lastScaledAt is when the group's count was last changed, by whomever. A job that is younger than its events was made anew.
func lastScaledAt(snapshot *state.Snapshot, job *cluster.Job, group *cluster.TaskGroup) time.Time {
	for _, e := range snapshot.ScalingEvents(job.Namespace, job.ID)[group.Name] {
		if e.Count != nil && *e.Count != e.PreviousCount {
			return time.Unix(0, e.Time)
		}
	}
	return time.Time{}
}

// runningAlloc is one of a group that runs.
type runningAlloc struct {
	alloc *cluster.Allocation
	since time.Time
}

// runningAllocs are the group's instances whose tasks run. Their nodes' clocks count no further than between the servers' notes of their beginning and of
// the last that was heard of them.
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
