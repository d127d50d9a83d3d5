// This file decides what happens when the data of a running task's templates changes.

package render

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/depwatch"
	"github.com/cluster/cluster/cluster"
)

// changePolicy says what happens when a file changes while its task is running.
type changePolicy struct {
	mode   string // noop, restart, signal or script
	signal string
	script *cluster.ChangeScript
	splay  time.Duration
	wait   *cluster.WaitConfig
	once   bool // never render again
}

// newGaps returns the gaps that later has and r does not.
func (r *Result) newGaps(later *Result) []string {
	return slices.DeleteFunc(slices.Clone(later.Gaps), func(gap string) bool { return slices.Contains(r.Gaps, gap) })
}

// ChangedFiles returns the files that differ in later, except those rendered once. A file with
// unchanged inputs counts as unchanged, even if it uses randomness or the time.
func (r *Result) ChangedFiles(later *Result) []*File {
	var files []*File
	for i := range later.Files {
		f := &later.Files[i]
		before := slices.IndexFunc(r.Files, func(old File) bool { return old.Path == f.Path })
		if !f.onChange.once && (before < 0 || !bytes.Equal(r.Files[before].text, f.text) && (f.inputs == nil || !reflect.DeepEqual(r.Files[before].inputs, f.inputs))) {
			files = append(files, f)
		}
	}
	return files
}

// RejectReason returns why a running task keeps its current files: rendering failed, or the new
// result lacks data that the current one has. It returns "" if there is no objection.
func RejectReason(current, next *Result, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case next.Pending:
		return ""
	case len(next.Missing) > 0:
		return strings.Join(next.Missing, "; ")
	case current == nil:
		return ""
	}
	if lost := current.newGaps(next); len(lost) > 0 {
		return strings.Join(lost, ", ") + " any more; to continue without it, replace the allocation with `cluster alloc stop`"
	}
	return ""
}

// AwaitQuiescence implements the templates' wait block: it waits until the data has stopped
// changing, and returns the newest result. It reports false if that is incomplete or ctx is done.
func AwaitQuiescence(ctx context.Context, s *Renderer, sub *depwatch.Subscription, current *Result, next Result) (Result, bool) {
	var minWait, maxWait time.Duration
	for _, f := range current.ChangedFiles(&next) {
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
			later, err := s.Render(ctx, sub.Snapshot())
			if later.Pending || RejectReason(current, &later, err) != "" {
				return next, false
			}
			next = later
		case <-ctx.Done():
			return next, false
		}
	}
	return next, ctx.Err() == nil
}

// Actions are what the change_mode of changed files requires. A restart replaces the others.
type Actions struct {
	Restart bool
	Signals []string                // each once
	Scripts []*cluster.ChangeScript // each once
	Splay   time.Duration           // the limit of the random delay before them
}

// ActionsFor combines the change_mode of the changed files.
func ActionsFor(files []*File) (a Actions) {
	for _, f := range files {
		switch {
		case f.onChange.mode == "restart":
			a.Restart = true
		case f.onChange.mode == "signal" && !slices.Contains(a.Signals, f.onChange.signal):
			a.Signals = append(a.Signals, f.onChange.signal)
		case f.onChange.mode == "script":
			a.Scripts = addChangeScript(a.Scripts, f.onChange.script)
		case f.onChange.mode != "signal":
			continue
		}
		a.Splay = max(a.Splay, f.onChange.splay)
	}
	return a
}

// addChangeScript appends the script unless it is nil or already listed.
func addChangeScript(all []*cluster.ChangeScript, one *cluster.ChangeScript) []*cluster.ChangeScript {
	if one == nil || slices.ContainsFunc(all, func(other *cluster.ChangeScript) bool { return reflect.DeepEqual(other, one) }) {
		return all
	}
	return append(all, one)
}

// FirstRenderScripts returns the change scripts that have run_on_first_render.
func FirstRenderScripts(k *Result) (all []*cluster.ChangeScript) {
	for _, f := range k.Files {
		if f.onChange.mode == "script" && f.onChange.script != nil && f.onChange.script.RunOnFirstRender {
			all = addChangeScript(all, f.onChange.script)
		}
	}
	return all
}

// DescribeChanges names the changed files for a task event.
func DescribeChanges(files []*File) string {
	var what []string
	for _, f := range files {
		what = append(what, f.description)
	}
	return strings.Join(what, ", ") + " changed"
}
