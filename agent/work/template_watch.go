// This file writes a task's templates, watches their data and applies change_mode.

package work

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

func (n *Node) newRenderer(a *cluster.Allocation, spec *cluster.Task, d driver.Driver) *render.Renderer {
	dirs := n.allocDir(a.ID)
	self := n.self.Load()
	return &render.Renderer{
		Alloc: a, Spec: spec, Node: self, Dirs: dirs, TaskDirs: taskDirs(d, dirs, spec.Name), Drivers: n.config.Drivers,
		AllowHostFiles: n.config.MachineFiles, Isolated: hasOwnFilesystem(d), User: cmp.Or(taskUser(a, spec, self), defaultUser(d)),
	}
}

// renderAndWrite renders and writes the task's secrets and tokens and, if templates is set, its
// templates. It waits for missing data, and reports that through notice.
func (n *Node) renderAndWrite(ctx context.Context, a *cluster.Allocation, spec *cluster.Task, d driver.Driver, templates bool, notice func(string)) (render.Result, error) {
	sub := n.deps.Subscribe(a.ID, spec.Name)
	defer sub.Close()
	sub.Seed(render.CachedLookups(n.allocDir(a.ID), spec.Name))
	s := n.newRenderer(a, spec, d)
	s.SkipTemplates = !templates
	waited := false
	serverDeadline := time.After(serverWait)
	offline := false // no server answered within serverWait
	defer n.offline.clear(a.ID, spec.Name)
	for {
		updates := sub.Updates()
		k, err := s.Render(ctx, sub.Snapshot())
		if err != nil {
			return k, err
		}
		sub.SetLookups(k.Lookups)
		if len(k.Missing) == 0 {
			if offline && !sub.IsCurrent() {
				n.log.Info("no server is reachable; starting the task with cached template values", "alloc", a.ID.String(), "job", a.JobID(), "task", spec.Name)
			}
			if err := s.Write(&k, func(*render.File) bool { return true }); err != nil {
				return k, err
			}
			if waited {
				notice("The wait is over; starting the task")
			}
			if !templates { // the template step caches all lookups
				return k, nil
			}
			if err := render.SaveLookups(s.Dirs, spec.Name, &k); err != nil {
				n.log.Debug("cannot cache the task's template values", "task", spec.Name, "err", err)
			}
			return k, nil
		}
		if refused := sub.RefusalReason(); refused != "" {
			return k, fmt.Errorf("render the task's files: the servers refused: %s", refused)
		}
		switch {
		case !k.Pending:
			waited, offline, serverDeadline = true, false, nil
			n.offline.clear(a.ID, spec.Name)
			notice("waiting: " + strings.Join(k.Missing, "; "))
		case offline:
			waited = true
			needs := k.DescribePending()
			if n.offline.set(a, spec.Name, needs) {
				n.log.Warn("task cannot start until a server is reachable", "alloc", a.ID.String(), "job", a.JobID(), "task", spec.Name, "for", needs)
			}
			notice("waiting: no server is reachable to provide " + needs)
		}
		select {
		case <-updates:
		case <-serverDeadline:
			offline = true
			sub.Seed(render.OfflineLookups(s.Dirs, spec.Name))
		case <-ctx.Done():
			return k, context.Cause(ctx)
		}
	}
}

// removeSecrets removes the secrets of a finished allocation.
func (n *Node) removeSecrets(r *allocRunner) {
	for _, t := range r.record().Tasks {
		if spec := r.record().group().Task(t.Name); spec == nil || !spec.UsesClusterData() {
			continue
		}
		if err := n.allocDir(r.id).UnmountSecrets(t.Name); err != nil {
			r.log.Warn("cannot remove the secrets of a finished task", "task", t.Name, "err", err)
		}
	}
}

// syncTemplateWatchers keeps one template watcher for each running task that needs one.
func (r *allocRunner) syncTemplateWatchers(ctx context.Context) {
	for i := range r.rec.Tasks {
		t := &r.rec.Tasks[i]
		running := t.isServing() && r.rec.spec(i).UsesClusterData()
		watcher := r.templateWatchers[t.Name]
		if watcher.cancel != nil && (!running || watcher.attempt != t.Attempt) {
			watcher.cancel()
			delete(r.templateWatchers, t.Name)
			watcher.cancel = nil
		}
		if !running || watcher.cancel != nil {
			continue
		}
		watchCtx, cancel := context.WithCancel(ctx)
		r.templateWatchers[t.Name] = templateWatcher{cancel, t.Attempt}
		rec, given := r.rec, r.rendered[t.Name]
		r.goroutines.Go(func() {
			// watchTemplates has closed its subscription by now, so the restart uses the cached
			// results and not later updates.
			if cause := r.watchTemplates(watchCtx, rec, i, given); cause != "" {
				r.post(watchCtx, func() { r.setRecord(r.rec.withRestart(i, cause, r.now()), persistWrite) })
			}
		})
	}
}

// templateWatcher is the handle of the goroutine that watches one attempt's templates.
type templateWatcher struct {
	cancel  context.CancelFunc
	attempt int
}

// watchTemplates rewrites the task's files when their data changes, and applies change_mode. It
// returns the reason when the task must restart, or "" when ctx is done. given is what the task
// started with, or nil if a previous agent started it.
func (r *allocRunner) watchTemplates(ctx context.Context, rec allocRecord, i int, current *render.Result) (restart string) {
	name := rec.Tasks[i].Name
	sub := r.node.deps.Subscribe(r.id, name)
	defer sub.Close()
	if current == nil {
		sub.Seed(render.CachedLookups(r.node.allocDir(r.id), name))
	}
	s := r.node.newRenderer(rec.Alloc, rec.spec(i), r.driver(rec.spec(i)))
	if current != nil {
		r.runChangeScripts(ctx, rec, i, current, render.FirstRenderScripts(current))
	}
	lastMessage := ""
	for ctx.Err() == nil {
		updates := sub.Updates()
		next, err := s.Render(ctx, sub.Snapshot())
		sub.SetLookups(next.Lookups)
		reason := render.RejectReason(current, &next, err)
		complete := reason == "" && !next.Pending
		var retry <-chan time.Time
		var changedFiles []*render.File
		if complete && current != nil && len(current.ChangedFiles(&next)) > 0 {
			if next, complete = render.AwaitQuiescence(ctx, s, sub, current, next); !complete {
				continue
			}
			changedFiles = current.ChangedFiles(&next)
			if err := s.Write(&next, func(f *render.File) bool { return slices.Contains(changedFiles, f) }); err != nil { // the disk may have space again soon
				reason, complete, retry = err.Error(), false, time.After(10*time.Second)
			}
		}
		if reason != "" && reason != lastMessage && ctx.Err() == nil {
			text := "the task keeps its current files: " + redact.New(s.Alloc, s.Spec, next.Given).Text(reason)
			r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone) })
		}
		lastMessage = reason
		if complete {
			current = &next
			mustRestart := len(changedFiles) > 0 && r.applyChangeMode(ctx, rec, i, current, changedFiles)
			if r.loopCtx.Err() != nil { // the next agent detects the change from the cache, and applies it
				return ""
			}
			kept := current
			if mustRestart || ctx.Err() != nil { // the restart may come long after the change: use the newest data if it is complete
				if later, err := s.Render(r.loopCtx, sub.Snapshot()); render.RejectReason(current, &later, err) == "" {
					kept = &later
				}
			}
			if err := render.SaveLookups(s.Dirs, name, kept); err != nil {
				r.log.Debug("cannot cache the task's template values", "task", name, "err", err)
			}
			if mustRestart { // always use the restart slot, because other allocations wait for it
				return render.DescribeChanges(changedFiles)
			}
		}
		var due <-chan time.Time
		if next.RenewAt > 0 {
			due = time.After(max(time.Duration(next.RenewAt-now()), time.Second))
		}
		select {
		case <-updates:
		case <-due:
			sub.Refresh()
		case <-retry:
		case <-ctx.Done():
		}
	}
	return ""
}

// applyChangeMode applies the change_mode of the changed files, and reports whether the task must
// restart now.
func (r *allocRunner) applyChangeMode(ctx context.Context, rec allocRecord, i int, next *render.Result, files []*render.File) bool {
	name := rec.Tasks[i].Name
	actions := render.ActionsFor(files)
	if !actions.Restart && len(actions.Signals)+len(actions.Scripts) == 0 {
		r.post(ctx, func() {
			r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, render.DescribeChanges(files), now()), persistNone)
		})
		return false
	}
	if actions.Splay > 0 && !timeutil.Sleep(ctx, rand.N(actions.Splay)) {
		return false
	}
	if actions.Restart {
		return r.awaitRestartSlot(ctx, i, render.DescribeChanges(files))
	}
	id := taskID(r.id, name, rec.Tasks[i].Attempt)
	for _, signal := range actions.Signals {
		text := render.DescribeChanges(files) + ": sending " + signal
		if err := r.driver(rec.spec(i)).Signal(ctx, id, signal); err != nil {
			text = fmt.Sprintf("%s, but sending %s to the task failed: %v", render.DescribeChanges(files), signal, err)
		}
		r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventSignaling, text, now()), persistNone) })
	}
	r.runChangeScripts(ctx, rec, i, next, actions.Scripts)
	return false
}

// awaitRestartSlot waits until the servers allow the i-th task to restart for a change. While no
// server responds, the task keeps running.
func (r *allocRunner) awaitRestartSlot(ctx context.Context, i int, reason string) bool {
	lastMessage := ""
	for failures := 1; ; failures++ {
		err := r.node.config.Control.Turn(ctx, r.node.ID(), r.id, func(what string) {
			if what != lastMessage {
				lastMessage = what
				r.post(ctx, func() {
					r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, reason+": the restart is waiting for "+what, now()), persistNone)
				})
			}
		})
		if err == nil || ctx.Err() != nil {
			return ctx.Err() == nil
		}
		r.log.Debug("cannot get permission from the servers to restart the task", "task", r.record().Tasks[i].Name, "err", err)
		timeutil.Sleep(ctx, timeutil.RetryDelay(failures))
	}
}
