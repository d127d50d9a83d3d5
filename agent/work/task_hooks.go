// This file runs a task's post_start and pre_stop hooks. A hook that an agent restart
// interrupts runs again, with those before it.

package work

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/work/internal/probe"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

const postStartNotice = "waiting for the post_start hooks to finish"

// runPostStart does not occupy the task's action, so that a stop need not wait for the hooks. They end
// with the task.
func (r *allocRunner) runPostStart(ctx context.Context, i int) {
	r.ops[i].InHook = true
	r.setRecord(r.rec.withNotice(i, postStartNotice, "", now()), persistNone)
	rec, given := r.rec, r.rendered[r.rec.Tasks[i].Name]
	hooksCtx := r.hooksContext(ctx, i)
	var err error
	r.runAsync(ctx, func() { err = r.runHooks(hooksCtx, &rec, i, given, "post_start", rec.spec(i).PostStart) }, func() {
		if r.rec.Tasks[i].Attempt == rec.Tasks[i].Attempt {
			r.setRecord(r.rec.withPostStartResult(i, err, r.now()), persistWrite)
		}
	})
}

// hooksContext returns the context for the next hooks of the i-th task; see syncHooks.
func (r *allocRunner) hooksContext(ctx context.Context, i int) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	previous := r.cancelHooks[i] // post_start hooks may still be running
	r.cancelHooks[i] = func() {
		if previous != nil {
			previous()
		}
		cancel()
	}
	return ctx
}

// syncHooks ends the hooks of the tasks that have exited, or are due to be killed.
func (r *allocRunner) syncHooks() {
	for i, cancel := range r.cancelHooks {
		if t := &r.rec.Tasks[i]; cancel != nil && (t.Stage != stageRunning || t.Shutdown.KillAt != 0 && t.Shutdown.KillAt <= r.now()) {
			cancel()
			r.cancelHooks[i] = nil
		}
	}
}

// withPostStartResult lets the i-th task count as running, or restarts it by its restart policy.
func (r allocRecord) withPostStartResult(i int, err error, now int64) allocRecord {
	switch {
	case !r.Tasks[i].isServing():
		return r
	case err == nil:
		return r.editTask(i, func(t *taskRecord) {
			t.PostStart, t.State = false, cluster.TaskRunning
			t.Events = slices.DeleteFunc(slices.Clone(t.Events), func(e cluster.TaskEvent) bool { return e.DisplayMessage() == postStartNotice })
		})
	}
	return r.editTask(i, func(t *taskRecord) {
		t.addEvent(now, cluster.EventSetupFailure, &cluster.EventDetails{Message: err.Error(), Cause: cluster.CauseStartFailed})
		t.Shutdown = taskShutdown{Why: reasonRestart, SignalAt: now, Counts: true}
	})
}

// preStopFunc returns a function that runs the i-th task's pre_stop hooks within the timeout, outside the
// loop. A fenced or forced stop has no time for them.
func (r *allocRunner) preStopFunc(ctx context.Context, i int, timeout time.Duration) func() {
	rec, given := r.rec, r.rendered[r.rec.Tasks[i].Name]
	if len(rec.spec(i).PreStop) == 0 || timeout == 0 || rec.Fenced || rec.Forced != nil {
		return func() {}
	}
	ctx = r.hooksContext(ctx, i)
	return func() {
		limited, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("it has not finished within %s", timeout.Round(100*time.Millisecond)))
		defer cancel()
		r.thawForSignal(limited, taskID(r.id, rec.Tasks[i].Name, rec.Tasks[i].Attempt))
		if err := r.runHooks(limited, &rec, i, given, "pre_stop", rec.spec(i).PreStop); err != nil && ctx.Err() == nil {
			r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, err.Error(), now()), persistWrite) })
		}
	}
}

// runHooks runs hooks in the i-th task until one fails. It is not an error if the task exits first.
// given is what the task was started with, or nil if a previous agent started it.
func (r *allocRunner) runHooks(ctx context.Context, rec *allocRecord, i int, given *render.Result, block string, hooks []cluster.TaskHook) error {
	if given == nil {
		given = &render.Result{Given: r.cachedValues(ctx, rec, i)}
	}
	s, err := r.setupForExec(ctx, rec, i, given.Given)
	if err != nil {
		return fmt.Errorf("the %s hooks cannot run: %w", block, s.redactor.Err(err))
	}
	for k, hook := range hooks {
		var err error
		switch {
		case hook.Sleep > 0:
			if !timeutil.Sleep(ctx, hook.Sleep) {
				err = context.Cause(ctx)
			}
		case hook.HTTPGet != "":
			err = r.runHTTPHook(ctx, s, i, hook, block == "post_start")
		default:
			err = s.runHook(ctx, hook)
		}
		if err == nil {
			continue
		}
		if !errors.As(err, new(*hookExitError)) && r.exitsSoon(ctx, i, rec.Tasks[i].Attempt) {
			return nil
		}
		return fmt.Errorf("hook %s[%d] failed: %w", block, k, err)
	}
	return nil
}

// listenWait is how long a post_start hook retries a request that the task refuses.
const listenWait = 10 * time.Second

// runHTTPHook sends a hook's request to the i-th task. Any response is a success, as in Kubernetes. A task
// that is starting may not listen yet.
func (r *allocRunner) runHTTPHook(ctx context.Context, s *taskSetup, i int, hook cluster.TaskHook, starting bool) error {
	protocol, port, path, _ := hook.HTTPTarget()
	address, err := r.taskAddress(i, port)
	if err != nil {
		return err
	}
	request := cluster.Check{Protocol: protocol, Path: s.scope.Interpolate(path)}
	for end := time.Now().Add(listenWait); ; {
		code, _, err := probe.Get(ctx, request, address)
		switch {
		case code != 0:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !starting || !errors.Is(err, syscall.ECONNREFUSED) || time.Now().After(end):
			return s.redactor.Err(err)
		}
		timeutil.Sleep(ctx, 100*time.Millisecond)
	}
}

// exitsSoon reports whether an attempt of the i-th task has exited. Its exit kills a running hook, and the
// driver can report that first.
func (r *allocRunner) exitsSoon(ctx context.Context, i, attempt int) bool {
	const polls, interval = 40, 50 * time.Millisecond
	for range polls {
		if t := r.record().Tasks[i]; t.Attempt != attempt || t.Stage != stageRunning {
			return true
		}
		if !timeutil.Sleep(ctx, interval) {
			break
		}
	}
	return false
}

// hookExitError is the failure of a hook that has exited by itself.
type hookExitError struct {
	code   int
	output string
}

func (e *hookExitError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("exit status %d: %s", e.code, e.output), ": ")
}

func (s *taskSetup) runHook(ctx context.Context, hook cluster.TaskHook) error {
	var output outputTail
	e := driver.ExecRequest{Command: []string{s.scope.Interpolate(hook.Command)}, WorkDir: s.scope.Interpolate(hook.WorkDir),
		Stdout: &output, Stderr: &output, KeepBackground: true}
	for _, arg := range hook.Args {
		e.Command = append(e.Command, s.scope.Interpolate(arg))
	}
	e.Env, _ = s.scope.InterpolateValue(hook.Env).(map[string]string)
	exit, err := s.execAs(ctx, s.scope.Interpolate(hook.User), e)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil, exit.Successful():
		return err
	case exit.Unknown, exit.Code == 128+9:
		return errors.New("it was killed")
	}
	return &hookExitError{exit.Code, outputSummary(s.redactor.Text(output.String()))}
}

// outputSummary returns the end of a command's output on one line, for a task event.
func outputSummary(output string) string {
	const maxShown = 200
	text := []rune(strings.Join(strings.Fields(output), " "))
	return string(text[max(0, len(text)-maxShown):])
}

// outputTail keeps the end of a command's output.
type outputTail struct {
	mu   sync.Mutex
	data []byte
}

func (t *outputTail) Write(p []byte) (int, error) {
	const limit = 64 << 10 // more than is shown, so that a long secret is still recognized
	t.mu.Lock()
	defer t.mu.Unlock()
	t.data = append(t.data, p...)
	t.data = t.data[max(0, len(t.data)-limit):]
	return len(p), nil
}

func (t *outputTail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.data)
}
