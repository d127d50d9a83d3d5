package planner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler/scaling"
	"github.com/cluster/cluster/server/state"
)

const (
	// maxUsageSamples bounds how many uses of a task are remembered, the newest.
	maxUsageSamples = 1000
	// recommendationInterval is how long a group gets no other advice. Events of its scalings, which its cooldown counts from, stand beside it, and are few.
	recommendationInterval = 24 * time.Hour
	// topicSizes is what advice is about.
	topicSizes = "sizes"
)

// groupSizing is a group of which tasks are sized. Losing what is known of it only makes the next advice come later.
type groupSizing struct {
	resources     map[taskResource]*resourceSizing
	recommendedAt time.Time
}

// taskResource names one resource of a task.
type taskResource struct{ task, kind string }

type resourceSizing struct {
	samples []float64
	next    time.Time
	size    int    // what would do, 0 if that is what the task reserves
	text    string // says so
}

// runSizing advises what tasks should reserve, where their scaling blocks ask for that and an operator has switched autoscaling on.
func (p *Planner) runSizing(ctx context.Context) error {
	known := map[groupKey]*groupSizing{}
	for ctx.Err() == nil {
		snapshot, now := p.store.Snapshot(), time.Now()
		config, err := snapshot.Autoscaling()
		if err != nil {
			return err
		}
		next := time.Time{}
		if config.Enabled {
			next = now.Add(policyScanInterval)
			p.sizeAll(ctx, snapshot, known, now)
		} else {
			clear(known)
		}
		Await(ctx, p.store, snapshot.Index(), next, nil, state.AutoscalingKey())
	}
	return nil
}

// sizeAll looks at the tasks whose time has come.
func (p *Planner) sizeAll(ctx context.Context, snapshot *state.Snapshot, known map[groupKey]*groupSizing, now time.Time) {
	seen := map[groupKey]bool{}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		for i := range job.TaskGroups {
			g := &job.TaskGroups[i]
			if job.Stop || job.IsTemplate() || !slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.Sizes() }) {
				continue
			}
			key := groupKey{job.Key(), g.Name}
			if seen[key] = true; known[key] == nil {
				known[key] = &groupSizing{resources: map[taskResource]*resourceSizing{}}
			}
			p.sizeGroup(ctx, snapshot, job, g, known[key], now)
		}
	}
	maps.DeleteFunc(known, func(key groupKey, _ *groupSizing) bool { return !seen[key] })
}

// sizeGroup looks at a group's tasks, and says in one event what all of them should reserve.
func (p *Planner) sizeGroup(ctx context.Context, snapshot *state.Snapshot, job *cluster.Job, g *cluster.TaskGroup, group *groupSizing, now time.Time) {
	seen, updated := map[taskResource]bool{}, false
	measure := sync.OnceValue(func() []allocUsage {
		queryCtx, cancel := context.WithTimeout(ctx, metricQueryTimeout)
		defer cancel()
		return p.queryUsage(queryCtx, runningAllocs(snapshot, job, g), now.Add(-time.Minute))
	})
	for i := range g.Tasks {
		t := &g.Tasks[i]
		for k := range t.ScalingPolicies {
			policy := &t.ScalingPolicies[k]
			if policy.Enabled != nil && !*policy.Enabled {
				continue
			}
			key := taskResource{t.Name, policy.Type}
			if seen[key] = true; group.resources[key] == nil {
				group.resources[key] = &resourceSizing{}
			}
			if part := group.resources[key]; !part.next.After(now) {
				part.update(t, policy, measure(), now)
				updated = true
			}
		}
	}
	maps.DeleteFunc(group.resources, func(key taskResource, _ *resourceSizing) bool { return !seen[key] })
	if !updated || now.Sub(group.recommendedAt) < recommendationInterval {
		return
	}
	sizes, texts := map[string]any{}, []string{}
	for _, key := range slices.SortedFunc(maps.Keys(group.resources), func(a, b taskResource) int {
		return cmp.Or(strings.Compare(a.task, b.task), strings.Compare(a.kind, b.kind))
	}) {
		if part := group.resources[key]; part.size != 0 {
			sizes[key.task+" "+resourceField(key.kind)] = float64(part.size)
			texts = append(texts, part.text)
		}
	}
	if len(texts) == 0 || alreadyRecommended(snapshot, job, g, sizes, now) {
		return
	}
	if p.recordScalingEvent(ctx, snapshot, job, g, topicSizes, cluster.ScalingEvent{Meta: sizes, Message: strings.Join(texts, "; ")}) {
		group.recommendedAt = now
	}
}

// resourceField is the field of a task's resources that a policy of the type is about.
func resourceField(kind string) string {
	if kind == "vertical_mem" {
		return "memory"
	}
	return "cpu"
}

// update adds what instances use now, and finds what the task should reserve.
func (r *resourceSizing) update(t *cluster.Task, policy *cluster.TaskScalingPolicy, uses []allocUsage, now time.Time) {
	rules, _ := policy.Rules()
	r.next = now.Add(rules.Interval)
	in := scaling.Sizing{Parts: rules.Parts, Reserved: t.Resources.CPU, Min: policy.Min, Max: policy.Max}
	unit, field := "MHz", resourceField(policy.Type)
	if field == "memory" {
		in.Memory, in.Reserved, unit = true, t.Resources.MemoryMB, "MB"
	}
	for _, u := range uses {
		if use, runs := u.Tasks[t.Name]; u.err == nil && runs {
			mhz, mb := scaling.Uses(use.ResourceUsage)
			r.samples = append(r.samples, map[bool]float64{false: mhz, true: mb}[in.Memory])
		}
	}
	r.samples = r.samples[max(0, len(r.samples)-maxUsageSamples):]
	in.Uses = r.samples
	size, why := scaling.Size(in)
	if r.size = size; in.Reserved == 0 {
		r.size = 0
	}
	r.text = fmt.Sprintf("task %q reserves %d %s, and %s: %s = %d is recommended", t.Name, in.Reserved, unit, why, field, size)
}

// alreadyRecommended reports whether the newest advice said the same, more or less, or is of the last day.
func alreadyRecommended(snapshot *state.Snapshot, job *cluster.Job, g *cluster.TaskGroup, sizes map[string]any, now time.Time) bool {
	for _, e := range snapshot.ScalingEvents(job.Namespace, job.ID)[g.Name] {
		if e.Meta[topicKey] != topicSizes {
			continue
		}
		if now.Sub(time.Unix(0, e.Time)) < recommendationInterval {
			return true
		}
		for what, size := range sizes {
			if before, ok := e.Meta[what].(float64); !ok || !scaling.Alike(int(size.(float64)), int(before)) {
				return false
			}
		}
		return true
	}
	return false
}
