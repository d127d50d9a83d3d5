// This file implements the leader's loop, which takes the steps of all projects and starts their checks.

package projects

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// historyGCInterval is the time between two searches for the histories of projects that are gone.
const historyGCInterval = time.Hour

// Config is what the leader's loop needs of its server.
type Config struct {
	Store *state.Store
	Apply func(context.Context, state.Command) (state.Result, error)
	// ApplyWithoutAdmission is Apply without the rules and quotas of namespaces.
	ApplyWithoutAdmission func(context.Context, state.Command) (state.Result, error)

	Sealer   vars.Sealer
	Open     vars.Open
	CallNode func(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error
	Checks   *Checks
	Logger   *slog.Logger

	ClusterTime func() time.Time // decides whether an owner's token has expired
}

// controller is one term of the leader's loop.
type controller struct {
	Config
	records map[Key]cachedRecord // parsed once for each change, because each poll wakes the loop
	images  imageCache
	nextGC  time.Time
	workers sync.WaitGroup
}

type cachedRecord struct {
	project *Project
	index   uint64
}

// Deploy deploys projects until ctx is done, or a write fails.
func Deploy(ctx context.Context, config Config) error {
	c := &controller{Config: config, nextGC: time.Now().Add(historyGCInterval)}
	defer c.Checks.forget()
	defer c.workers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for ctx.Err() == nil {
		if err := c.round(ctx); err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
			return err
		}
	}
	return nil
}

// round takes one step for each project, and then waits until there can be another.
func (c *controller) round(ctx context.Context) error {
	waitCtx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	c.Checks.onChange(interrupt)
	sn, now := c.Store.Snapshot(), time.Now()
	projects, keys := c.load(sn), append(WatchKeys(), registries.Changed())
	wake := c.startChecks(ctx, sn, projects, now)
	for _, p := range projects {
		s := nextStep(sn, p, now, c.ClusterTime(), NewID(rand.Text()))
		if err := c.take(ctx, sn, p.Key, s, now); err != nil {
			return fmt.Errorf("project %s: %w", p.Key, err)
		}
		wake, keys = earliest(wake, s.wake), append(keys, vars.PathKey(p.Namespace, api.ProjectVariablePath(p.Name)))
		for _, id := range p.Deferred {
			keys = append(keys, state.JobKey(p.Namespace, id))
		}
		for _, run := range p.Runs {
			if run.State == api.RunRunning || sn.Job(p.Namespace, run.JobID) != nil {
				keys = append(keys, state.JobKey(p.Namespace, run.JobID), state.JobAllocsKey(p.Namespace, run.JobID))
			}
		}
	}
	for range sn.Metas(metakey.ProjectHistoryPrefix) {
		if !now.Before(c.nextGC) {
			c.nextGC = now.Add(historyGCInterval)
			return c.deleteOldHistories(ctx, sn, now)
		}
		wake = earliest(wake, c.nextGC)
		break
	}
	if !wake.IsZero() {
		defer time.AfterFunc(time.Until(wake), interrupt).Stop()
	}
	_, _ = c.Store.Wait(waitCtx, sn.Index(), keys...) // its only error is that of the context
	return nil
}

func (c *controller) load(sn *state.Snapshot) (all []*Project) {
	records := map[Key]cachedRecord{}
	for _, key := range storedKeys(sn, metakey.ProjectPrefix, cluster.AllNamespaces) {
		cached, index := c.records[key], sn.KeyIndex(state.MetaKey(recordKey(key)))
		if cached.index != index {
			cached = cachedRecord{Read(sn, key), index}
		}
		if records[key] = cached; cached.project != nil {
			all = append(all, cached.project)
		}
	}
	c.records = records
	return all
}

func (c *controller) take(ctx context.Context, sn *state.Snapshot, key Key, s step, now time.Time) error {
	switch {
	case s.edit != nil:
		return c.commit(ctx, sn, key, s.edit)
	case s.stop != nil:
		_, err := c.Apply(ctx, StopCommand(s.stop, s.purge, now))
		return err
	case s.register != nil:
		err := c.register(ctx, sn, key, s.register, now)
		if code := cluster.CodeOf(err); err != nil && code != cluster.CodeUnavailable && code != cluster.CodeConflict { // such as a quota
			return c.commit(ctx, sn, key, finishing(s.register, interrupted("cannot start its job: %v", err)).edit)
		}
		return err
	}
	return nil
}

func newEval(job *cluster.Job, trigger string, now time.Time) *cluster.Evaluation {
	var seed [16]byte
	rand.Read(seed[:])
	return new(job.NewEval(cluster.IDFrom(seed, 0), trigger, now))
}

// StopCommand returns the command that stops the job of a run.
func StopCommand(job *cluster.Job, purge bool, now time.Time) state.Command {
	return &state.DeregisterJob{At: now.UnixNano(), Namespace: job.Namespace, ID: job.ID, Purge: purge, Eval: newEval(job, cluster.TriggerJobDeregister, now)}
}

func (c *controller) register(ctx context.Context, sn *state.Snapshot, key Key, run *Run, now time.Time) error {
	job, err := syncjob.Spec{Project: key.Name, RunID: run.ID, Namespace: key.Namespace, NodePool: defaultPool(sn, key.Namespace), NeedsGit: run.needsGit()}.Job()
	if err != nil {
		return err
	}
	apply := c.Apply
	if ns := sn.Namespace(key.Namespace); ns != nil && ns.Allows(job) != nil {
		apply = c.ApplyWithoutAdmission // its rules for drivers and networks apply to the jobs that the run submits
	}
	_, err = apply(ctx, &state.RegisterJob{At: now.UnixNano(), Job: job, Eval: newEval(job, cluster.TriggerJobRegister, now), EnforceIndex: true})
	return err
}

// commit stores a change, if there is one. It fails with CodeConflict if sn is out of date.
func (c *controller) commit(ctx context.Context, sn *state.Snapshot, key Key, change func(*Edit)) error {
	e := NewEdit(sn, key, time.Now())
	change(e)
	swaps := e.Swaps()
	if len(swaps) == 0 {
		return nil
	}
	_, err := c.Apply(ctx, &state.SwapMeta{At: e.Now.UnixNano(), Swaps: swaps})
	return err
}

// deleteOldHistories deletes the histories of the projects that have neither jobs nor a record.
func (c *controller) deleteOldHistories(ctx context.Context, sn *state.Snapshot, now time.Time) error {
	jobs := JobsByProject(sn, cluster.AllNamespaces)
	command := &state.SwapMeta{At: now.UnixNano()}
	for _, key := range storedKeys(sn, metakey.ProjectHistoryPrefix, cluster.AllNamespaces) {
		if len(jobs[key]) == 0 && !Exists(sn, key) {
			command.Swaps = append(command.Swaps, state.MetaSwap{Key: historyKey(key), Old: sn.Meta(historyKey(key))})
		}
	}
	if len(command.Swaps) == 0 {
		return nil
	}
	_, err := c.Apply(ctx, command)
	return err
}
