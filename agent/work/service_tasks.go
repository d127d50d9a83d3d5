// This file lists the container tasks of services, whose images the agent copies to other nodes.

package work

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// ServiceTask is a container task of a service or system job that has started. It may have
// finished, as a prestart task does, but its allocation has not.
type ServiceTask struct {
	ID    string // changes with each start
	Alloc *cluster.Allocation
	Spec  *cluster.Task
	// Inspect calls f with the task as its driver got it, and removes secrets from the error.
	Inspect func(ctx context.Context, f func(driver.Task) error) error
}

// ServiceTasks returns the node's service tasks, except those that are restarting.
func (n *Node) ServiceTasks() (all []ServiceTask) {
	for _, r := range n.allRunners() {
		rec := r.record()
		if rec.Status.Terminal() || rec.Alloc.Job.IsBatch() {
			continue
		}
		for i, t := range rec.Tasks {
			if t.StartedAt == 0 || t.Stage == stageStarting || !rec.spec(i).HasImage() {
				continue
			}
			all = append(all, ServiceTask{ID: taskID(r.id, t.Name, t.Attempt), Alloc: rec.Alloc, Spec: rec.spec(i),
				Inspect: func(ctx context.Context, f func(driver.Task) error) error {
					setup, err := r.setupForExec(ctx, rec, i, r.cachedValues(ctx, rec, i))
					if err == nil {
						err = f(setup.task)
					}
					return setup.redactor.Err(err)
				}})
		}
	}
	return all
}

// TaskStarted returns a channel that holds a token after a task has started. It supports a single
// receiver.
func (n *Node) TaskStarted() <-chan struct{} { return n.taskStarted }

func (n *Node) notifyTaskStarted() {
	wakeup.Send(n.taskStarted)
}
