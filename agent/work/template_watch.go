// This file writes a task's templates, watches their data and applies change_mode.

package work

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/depwatch"
	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/timeutil"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func (n *Node) newRenderer(a *cluster.Allocation, spec *cluster.Task, d driver.Driver) *renderer {
	dirs := n.allocDir(a.ID)
	return &renderer{alloc: a, spec: spec, node: n.self.Load(), dirs: dirs, taskDirs: taskDirs(d, dirs, spec.Name), allowHostFiles: n.config.MachineFiles,
		isolated: hasOwnFilesystem(d), defaultUser: defaultUser(d), drivers: n.config.Drivers}
}

// renderAndWrite renders and writes the task's secrets and tokens and, if templates is set, its
// templates. It waits for missing data, and reports that through notice.
func (n *Node) renderAndWrite(ctx context.Context, a *cluster.Allocation, spec *cluster.Task, d driver.Driver, templates bool, notice func(string)) (renderResult, error) {
	sub := n.deps.Subscribe(a.ID, spec.Name)
	defer sub.Close()
	sub.Seed(cachedLookups(n.allocDir(a.ID), spec.Name))
	s := n.newRenderer(a, spec, d)
	s.skipTemplates = !templates
	waited := false
	serverDeadline := time.After(serverWait)
	offline := false // no server answered within serverWait
	defer n.offline.clear(a.ID, spec.Name)
	for {
		updates := sub.Updates()
		k, err := s.render(ctx, sub.Snapshot())
		if err != nil {
			return k, err
		}
		sub.SetLookups(k.lookups)
		if len(k.missing) == 0 {
			if offline && !sub.IsCurrent() {
				n.log.Info("no server is reachable; starting the task with cached template values", "alloc", a.ID.String(), "job", a.JobID(), "task", spec.Name)
			}
			if err := s.write(&k, func(*renderedFile) bool { return true }); err != nil {
				return k, err
			}
			if waited {
				notice("The wait is over; starting the task")
			}
			if !templates { // the template step caches all lookups
				return k, nil
			}
			if err := saveLookups(s.dirs, spec.Name, &k); err != nil {
				n.log.Debug("cannot cache the task's template values", "task", spec.Name, "err", err)
			}
			return k, nil
		}
		if refused := sub.RefusalReason(); refused != "" {
			return k, fmt.Errorf("render the task's files: the servers refused: %s", refused)
		}
		switch {
		case !k.pending:
			waited, offline, serverDeadline = true, false, nil
			n.offline.clear(a.ID, spec.Name)
			notice("waiting: " + strings.Join(k.missing, "; "))
		case offline:
			waited = true
			needs := k.describePending()
			if n.offline.set(a, spec.Name, needs) {
				n.log.Warn("task cannot start until a server is reachable", "alloc", a.ID.String(), "job", a.JobID(), "task", spec.Name, "for", needs)
			}
			notice("waiting: no server is reachable to provide " + needs)
		}
		select {
		case <-updates:
		case <-serverDeadline:
			offline = true
			sub.Seed(offlineLookups(s.dirs, spec.Name))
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
				r.post(watchCtx, func() { r.setRecord(r.rec.withRestart(i, cause, now()), persistWrite) })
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
func (r *allocRunner) watchTemplates(ctx context.Context, rec allocRecord, i int, current *renderResult) (restart string) {
	name := rec.Tasks[i].Name
	sub := r.node.deps.Subscribe(r.id, name)
	defer sub.Close()
	if current == nil {
		sub.Seed(cachedLookups(r.node.allocDir(r.id), name))
	}
	s := r.node.newRenderer(rec.Alloc, rec.spec(i), r.driver(rec.spec(i)))
	if current != nil {
		r.runChangeScripts(ctx, rec, i, current, firstRenderScripts(current))
	}
	lastMessage := ""
	for ctx.Err() == nil {
		updates := sub.Updates()
		next, err := s.render(ctx, sub.Snapshot())
		sub.SetLookups(next.lookups)
		reason := rejectReason(current, &next, err)
		complete := reason == "" && !next.pending
		var retry <-chan time.Time
		var changedFiles []*renderedFile
		if complete && current != nil && len(current.changedFiles(&next)) > 0 {
			if next, complete = awaitQuiescence(ctx, s, sub, current, next); !complete {
				continue
			}
			changedFiles = current.changedFiles(&next)
			if err := s.write(&next, func(f *renderedFile) bool { return slices.Contains(changedFiles, f) }); err != nil { // the disk may have space again soon
				reason, complete, retry = err.Error(), false, time.After(10*time.Second)
			}
		}
		if reason != "" && reason != lastMessage && ctx.Err() == nil {
			text := "the task keeps its current files: " + redact.New(s.alloc, s.spec, next.given).Text(reason)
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
				if later, err := s.render(r.loopCtx, sub.Snapshot()); rejectReason(current, &later, err) == "" {
					kept = &later
				}
			}
			if err := saveLookups(s.dirs, name, kept); err != nil {
				r.log.Debug("cannot cache the task's template values", "task", name, "err", err)
			}
			if mustRestart { // always use the restart slot, because other allocations wait for it
				return describeChanges(changedFiles)
			}
		}
		var due <-chan time.Time
		if next.renewAt > 0 {
			due = time.After(max(time.Duration(next.renewAt-now()), time.Second))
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

// rejectReason returns why a running task keeps its current files: rendering failed, or the new
// result lacks data that the current one has. It returns "" if there is no objection.
func rejectReason(current, next *renderResult, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case next.pending:
		return ""
	case len(next.missing) > 0:
		return strings.Join(next.missing, "; ")
	case current == nil:
		return ""
	}
	if lost := current.newGaps(next); len(lost) > 0 {
		return strings.Join(lost, ", ") + " any more; to continue without it, replace the allocation with `cluster alloc stop`"
	}
	return ""
}

// awaitQuiescence implements the templates' wait block: it waits until the data has stopped
// changing, and returns the newest result. It reports false if that is incomplete or ctx is done.
func awaitQuiescence(ctx context.Context, s *renderer, sub *depwatch.Subscription, current *renderResult, next renderResult) (renderResult, bool) {
	var minWait, maxWait time.Duration
	for _, f := range current.changedFiles(&next) {
		if w := f.onChange.wait; w != nil {
			minWait, maxWait = max(minWait, w.Min), max(maxWait, w.Max)
		}
	}
	until := time.Now().Add(maxWait)
	for minWait > 0 {
		updates := sub.Updates()
		pause := time.NewTimer(min(minWait, max(time.Until(until), 0)))
		select {
		case <-pause.C:
			minWait = 0
		case <-updates:
			pause.Stop()
			later, err := s.render(ctx, sub.Snapshot())
			if later.pending || rejectReason(current, &later, err) != "" {
				return next, false
			}
			next = later
		case <-ctx.Done():
			return next, false
		}
	}
	return next, ctx.Err() == nil
}

// applyChangeMode applies the change_mode of the changed files, and reports whether the task must
// restart now.
func (r *allocRunner) applyChangeMode(ctx context.Context, rec allocRecord, i int, next *renderResult, files []*renderedFile) bool {
	name := rec.Tasks[i].Name
	var restart, signals []string
	var scripts []*cluster.ChangeScript
	var splay time.Duration
	for _, f := range files {
		switch {
		case f.onChange.mode == "restart":
			restart = append(restart, f.description)
		case f.onChange.mode == "signal" && !slices.Contains(signals, f.onChange.signal):
			signals = append(signals, f.onChange.signal)
		case f.onChange.mode == "script":
			scripts = addChangeScript(scripts, f.onChange.script)
		case f.onChange.mode != "signal":
			continue
		}
		splay = max(splay, f.onChange.splay)
	}
	if len(restart)+len(signals)+len(scripts) == 0 {
		r.post(ctx, func() {
			r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, describeChanges(files), now()), persistNone)
		})
		return false
	}
	if splay > 0 && !timeutil.Sleep(ctx, rand.N(splay)) {
		return false
	}
	if len(restart) > 0 {
		return r.awaitRestartSlot(ctx, i, describeChanges(files))
	}
	id := taskID(r.id, name, rec.Tasks[i].Attempt)
	for _, signal := range signals {
		text := describeChanges(files) + ": sending " + signal
		if err := r.driver(rec.spec(i)).Signal(ctx, id, signal); err != nil {
			text = fmt.Sprintf("%s, but sending %s to the task failed: %v", describeChanges(files), signal, err)
		}
		r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventSignaling, text, now()), persistNone) })
	}
	r.runChangeScripts(ctx, rec, i, next, scripts)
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
		timeutil.Sleep(ctx, timeutil.Backoff(failures))
	}
}

// describeChanges names the changed files for a task event.
func describeChanges(files []*renderedFile) string {
	var what []string
	for _, f := range files {
		what = append(what, f.description)
	}
	return strings.Join(what, ", ") + " changed"
}
