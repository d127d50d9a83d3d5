// This file keeps a task's API socket open while the task may be running.

package work

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// TaskAPI serves the HTTP API to tasks.
type TaskAPI interface {
	// Listen creates [cluster.TaskAPISocket] in a task's secrets directory. The caller must call
	// serve, which serves the socket until ctx is done and then closes it.
	Listen(secretsDir string, alloc cluster.ID) (serve func(ctx context.Context), err error)
}

// taskAPILifetime returns a context for the socket of the i-th task's next attempt. It ends with
// closeTaskAPI. Only the loop may call either.
func (r *allocRunner) taskAPILifetime(ctx context.Context, i int) context.Context {
	r.closeTaskAPI(i)
	ctx, r.cancelTaskAPI[i] = context.WithCancel(ctx)
	return ctx
}

func (r *allocRunner) closeTaskAPI(i int) {
	if cancel := r.cancelTaskAPI[i]; cancel != nil {
		cancel()
	}
}

// openTaskAPI serves a task's socket until lifetime ends. A failure does not stop the task, because
// most tasks never use the socket. The copy of a service in a test restore gets none.
func (r *allocRunner) openTaskAPI(lifetime context.Context, task string, notice func(string)) {
	if r.node.config.TaskAPI == nil || r.record().Alloc.Job.IsBackupTest() {
		return
	}
	serve, err := r.node.config.TaskAPI.Listen(r.node.allocDir(r.id).Secrets(task), r.id)
	if err != nil {
		r.log.Warn("cannot open the task API socket", "task", task, "err", err)
		notice("The task API is unavailable: " + err.Error())
		return
	}
	r.goroutines.Go(func() { serve(lifetime) })
}

// restoreTaskAPIs reopens the sockets of the tasks that outlived the previous agent.
func (r *allocRunner) restoreTaskAPIs(ctx context.Context) {
	for i, t := range r.rec.Tasks {
		if t.Stage == stageRunning {
			r.openTaskAPI(r.taskAPILifetime(ctx, i), t.Name, func(text string) {
				r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone)
			})
		}
	}
}
