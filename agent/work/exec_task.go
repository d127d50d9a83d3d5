// This file runs commands inside running tasks, including template change scripts.

package work

import (
	"context"
	"errors"
	"fmt"

	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// setupForExec rebuilds the setup of the running i-th task, which was started with the given
// values.
func (r *allocRunner) setupForExec(ctx context.Context, rec *allocRecord, i int, given cluster.TaskInputs) (*taskSetup, error) {
	t := rec.Tasks[i]
	p := r.node.newTaskSetup(*rec, i, taskID(r.id, t.Name, t.Attempt), r.driver(rec.spec(i)), func(string) {})
	p.rendered, p.redactor = &render.Result{Given: given}, redact.New(p.alloc, p.spec, given)
	p.scope = p.alloc.TaskScopeWith(p.node, p.spec.Name, p.taskDirs, given)
	return p, p.configure(ctx)
}

// exec runs a command in the task.
func (s *taskSetup) exec(ctx context.Context, e driver.ExecRequest) (driver.Exit, error) {
	within, ok := s.driver.(driver.Executor)
	if !ok {
		return driver.Exit{}, cluster.Errorf(cluster.CodeRejected, "exec in task %q: driver %q does not support exec", s.spec.Name, s.spec.Driver)
	}
	exit, err := within.Exec(ctx, s.task, e)
	return exit, s.redactor.Err(err)
}

// execAs is exec as a user of the task's container; "" is the task's own.
func (s *taskSetup) execAs(ctx context.Context, user string, e driver.ExecRequest) (driver.Exit, error) {
	if user == "" {
		return s.exec(ctx, e)
	}
	d, err := s.containerDriver("exec as another user")
	if err != nil {
		return driver.Exit{}, err
	}
	exit, err := d.ExecAs(ctx, s.task, user, e)
	return exit, s.redactor.Err(err)
}

// runChangeScripts runs scripts in the i-th task in order, and records each result as a task event.
// Their output may contain secrets and is discarded.
func (r *allocRunner) runChangeScripts(ctx context.Context, rec allocRecord, i int, k *render.Result, scripts []*cluster.ChangeScript) {
	for _, script := range scripts {
		err := r.runChangeScript(ctx, &rec, i, k, script)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			text := fmt.Sprintf("The change_script %s ran", script.Command)
			r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone) })
			continue
		}
		text := fmt.Sprintf("The change_script %s failed: %v", script.Command, err)
		r.log.Warn("template change_script failed", "task", rec.Tasks[i].Name, "err", err)
		r.post(ctx, func() {
			if script.FailOnError {
				r.setRecord(r.rec.withFailure(i, text, r.now()), persistWrite)
				return
			}
			r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone)
		})
	}
}

func (r *allocRunner) runChangeScript(ctx context.Context, rec *allocRecord, i int, k *render.Result, script *cluster.ChangeScript) error {
	errTimeout := fmt.Errorf("timed out after %v", script.Timeout)
	ctx, cancel := context.WithTimeoutCause(ctx, script.Timeout, errTimeout)
	defer cancel()
	p, err := r.setupForExec(ctx, rec, i, k.Given)
	if err != nil {
		return err
	}
	command := []string{p.scope.Interpolate(script.Command)}
	for _, arg := range script.Args {
		command = append(command, p.scope.Interpolate(arg))
	}
	exit, err := p.exec(ctx, driver.ExecRequest{Command: command})
	switch {
	case errors.Is(context.Cause(ctx), errTimeout):
		return errTimeout
	case err != nil:
		return err
	case exit.Signal != 0:
		return fmt.Errorf("killed by signal %d", exit.Signal)
	case !exit.Successful():
		return fmt.Errorf("exited with status %d", exit.Code)
	}
	return nil
}
