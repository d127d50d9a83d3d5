package work

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// newRenderer is the task's.
func (n *Node) newRenderer(a *cluster.Allocation, spec *cluster.Task, d driver.Driver) *renderer {
	dirs := n.allocDir(a.ID)
	return &renderer{alloc: a, spec: spec, node: n.self.Load(), dirs: dirs, taskDirs: taskDirs(d, dirs, spec.Name), allowHostFiles: n.config.MachineFiles,
		isolated: hasOwnFilesystem(d), defaultUser: defaultUser(d)}
}

// renderAndWrite makes all that the task is given, or all but the files of its templates, and puts it in place. It waits for what is not there yet,
// and says what that is.
func (n *Node) renderAndWrite(ctx context.Context, a *cluster.Allocation, spec *cluster.Task, d driver.Driver, templates bool, notice func(string)) (renderResult, error) {
	reader := n.deps.subscribe(a.ID, spec.Name)
	defer reader.close()
	reader.seed(n.allocDir(a.ID).cachedLookups(spec.Name))
	s := n.newRenderer(a, spec, d)
	s.skipTemplates = !templates
	waited := false
	serverDeadline := time.After(serverWait)
	offline := false // no server answered within serverWait
	defer n.offline.clear(a.ID, spec.Name)
	for {
		updates := reader.updates()
		k, err := s.render(ctx, reader.snapshot())
		if err != nil {
			return k, err
		}
		reader.setLookups(k.lookups)
		if len(k.missing) == 0 {
			if offline && !reader.isCurrent() {
				n.log.Info("no server is reachable; starting the task with cached template values", "alloc", a.ID.String(), "job", a.JobID(), "task", spec.Name)
			}
			if err := k.write(s.dirs, func(*renderedFile) bool { return true }); err != nil {
				return k, err
			}
			if waited {
				notice("The wait is over; starting the task")
			}
			if !templates { // the step that makes those keeps all
				return k, nil
			}
			if err := s.dirs.saveLookups(spec.Name, &k); err != nil {
				n.log.Debug("cannot cache the task's template values", "task", spec.Name, "err", err)
			}
			return k, nil
		}
		if refused := reader.refusalReason(); refused != "" {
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
			reader.seed(s.dirs.offlineLookups(spec.Name))
		case <-ctx.Done():
			return k, context.Cause(ctx)
		}
	}
}

// removeSecrets removes what the tasks of an allocation that has ended were given in secret.
func (n *Node) removeSecrets(r *allocRunner) {
	for _, t := range r.record().Tasks {
		if spec := r.record().group().Task(t.Name); spec == nil || !spec.Informed() {
			continue
		}
		if err := n.allocDir(r.id).unmountSecrets(t.Name); err != nil {
			r.log.Warn("cannot remove the secrets of a finished task", "task", t.Name, "err", err)
		}
	}
}

// syncTemplateWatchers has somebody look after what running tasks were given.
func (r *allocRunner) syncTemplateWatchers(ctx context.Context) {
	for i := range r.rec.Tasks {
		t := &r.rec.Tasks[i]
		running := t.isServing() && r.rec.spec(i).Informed()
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
			// The tender has left the desk by then: so the start begins with what is kept, and not with what was heard since.
			if cause := r.watchTemplates(watchCtx, rec, i, given); cause != "" {
				r.post(watchCtx, func() { r.setRecord(r.rec.withRestart(i, cause, now()), persistWrite) })
			}
		})
	}
}

// templateWatcher looks after what one attempt of a task was given.
type templateWatcher struct {
	cancel  context.CancelFunc
	attempt int
}

// watchTemplates renews what the task was given when that changes, until ctx ends or it is the task's turn to be started anew: then it says why. given
// is what it started with, nil if a former agent knew that.
func (r *allocRunner) watchTemplates(ctx context.Context, rec allocRecord, i int, given *renderResult) (restart string) {
	name := rec.Tasks[i].Name
	reader := r.node.deps.subscribe(r.id, name)
	defer reader.close()
	if given == nil {
		reader.seed(r.node.allocDir(r.id).cachedLookups(name))
	}
	s := r.node.newRenderer(rec.Alloc, rec.spec(i), r.driver(rec.spec(i)))
	if given != nil {
		r.runChangeScripts(ctx, rec, i, given, firstRenderScripts(given))
	}
	lastMessage := ""
	for ctx.Err() == nil {
		updates := reader.updates()
		next, err := s.render(ctx, reader.snapshot())
		reader.setLookups(next.lookups)
		reason := rejectReason(given, &next, err)
		complete := reason == "" && !next.pending
		var retry <-chan time.Time
		var fresh []*renderedFile
		if complete && given != nil && len(given.changedFiles(&next)) > 0 {
			if next, complete = awaitQuiescence(ctx, s, reader, given, next); !complete {
				continue
			}
			fresh = given.changedFiles(&next)
			if err := next.write(s.dirs, func(f *renderedFile) bool { return slices.Contains(fresh, f) }); err != nil { // there may be room for it soon
				reason, complete, retry = err.Error(), false, time.After(10*time.Second)
			}
		}
		if reason != "" && reason != lastMessage && ctx.Err() == nil {
			text := "the task keeps its current files: " + newRedactor(s.alloc, s.spec, next.given).text(reason)
			r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone) })
		}
		lastMessage = reason
		if complete {
			given = &next
			mustRestart := len(fresh) > 0 && r.applyChangeMode(ctx, rec, i, given, fresh)
			if r.loopCtx.Err() != nil { // the next agent sees the change by what is kept, and does what follows from it
				return ""
			}
			kept := given
			if mustRestart || ctx.Err() != nil { // a start comes, maybe long after the change: it gets the newest, unless that lacks something
				if later, err := s.render(r.loopCtx, reader.snapshot()); rejectReason(given, &later, err) == "" {
					kept = &later
				}
			}
			if err := s.dirs.saveLookups(name, kept); err != nil {
				r.log.Debug("cannot cache the task's template values", "task", name, "err", err)
			}
			if mustRestart { // which is used in any case, as others wait for that
				return describeChanges(fresh)
			}
		}
		var due <-chan time.Time
		if next.renewAt > 0 {
			due = time.After(max(time.Duration(next.renewAt-now()), time.Second))
		}
		select {
		case <-updates:
		case <-due:
			reader.refresh()
		case <-retry:
		case <-ctx.Done():
		}
	}
	return ""
}

// rejectReason says why a running task does not get the next kit: it cannot be made, or lacks what the one that the task has does not lack. ""
// says nothing against it.
func rejectReason(given, next *renderResult, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case next.pending:
		return ""
	case len(next.missing) > 0:
		return strings.Join(next.missing, "; ")
	case given == nil:
		return ""
	}
	if lost := given.newGaps(next); len(lost) > 0 {
		return strings.Join(lost, ", ") + " any more; to continue without it, replace the allocation with `cluster alloc stop`"
	}
	return ""
}

// awaitQuiescence waits until what changed has been the same for as long as the templates say, and returns that; not ok: it is as before, or not whole.
func awaitQuiescence(ctx context.Context, s *renderer, reader *subscription, given *renderResult, next renderResult) (renderResult, bool) {
	var minWait, maxWait time.Duration
	for _, f := range given.changedFiles(&next) {
		if w := f.onChange.wait; w != nil {
			minWait, maxWait = max(minWait, w.Min), max(maxWait, w.Max)
		}
	}
	until := time.Now().Add(maxWait)
	for minWait > 0 {
		updates := reader.updates()
		pause := time.NewTimer(min(minWait, max(time.Until(until), 0)))
		select {
		case <-pause.C:
			minWait = 0
		case <-updates:
			pause.Stop()
			later, err := s.render(ctx, reader.snapshot())
			if later.pending || rejectReason(given, &later, err) != "" {
				return next, false
			}
			next = later
		case <-ctx.Done():
			return next, false
		}
	}
	return next, ctx.Err() == nil
}

// applyChangeMode does what follows from the files of the kit that are new, and reports whether it is the task's turn to be started anew for them.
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
	if splay > 0 && !sleepCtx(ctx, rand.N(splay)) {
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

// awaitRestartSlot waits until the i-th task may be started anew for a change. While no server answers it goes on as it is.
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
		sleepCtx(ctx, backoff(failures))
	}
}

// describeChanges says in words what is new.
func describeChanges(files []*renderedFile) string {
	var what []string
	for _, f := range files {
		what = append(what, f.description)
	}
	return strings.Join(what, ", ") + " changed"
}
