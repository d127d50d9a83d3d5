// This file recommends CPU and memory reservations for tasks (vertical scaling).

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
	// maxUsageSamples limits the recent usage samples that are kept per task resource.
	maxUsageSamples = 1000
	// recommendationInterval is the minimum time between recommendations for a group. They share a
	// short event list with its scaling events, from which its cooldown is computed.
	recommendationInterval = 24 * time.Hour
	// topicSizes is the topic of recommendation events.
	topicSizes = "sizes"
)

// groupSizing is the sizing state of a group. Losing it only delays the next recommendation.
type groupSizing struct {
	resources     map[taskResource]*resourceSizing
	recommendedAt time.Time
}

// taskResource identifies one resource of a task.
type taskResource struct{ task, kind string }

type resourceSizing struct {
	samples []float64
	next    time.Time
	size    int    // recommended size, or 0 if the reservation is right
	text    string // the recommendation as a message
}

// runSizing recommends resources for tasks with a scaling block, while an operator has enabled
// autoscaling.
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

// sizeAll samples the tasks that are due.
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

// sizeGroup samples a group's tasks, and records the recommendations for all of them in one event.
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

// resourceField returns the field of a task's resources that a policy type applies to.
func resourceField(kind string) string {
	if kind == "vertical_mem" {
		return "memory"
	}
	return "cpu"
}

// update adds the current usage samples and computes the recommendation.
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

// alreadyRecommended reports whether the latest recommendation is similar, or less than a day old.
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
