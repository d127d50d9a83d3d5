// This file serves the routes with which users pause and resume the processes of a task.

package work

import (
	"context"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
)

func (n *Node) serveFreeze(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	frozen, err := boolParam(r.URL.Query(), "frozen", true)
	if err != nil {
		return err
	}
	rec := run.record()
	i, err := execRequest{task: r.URL.Query().Get("task")}.selectTask(rec)
	if err != nil {
		return err
	}
	name, verb := rec.Tasks[i].Name, "pause"
	id := taskID(run.id, name, rec.Tasks[i].Attempt)
	switch {
	case !frozen:
		verb, err = "resume", n.volumes.ThawForUser(r.Context(), id)
	case rec.Tasks[i].Shutdown.Why != reasonNone:
		return cluster.Errorf(cluster.CodeRejected, "pause task %q: it is being stopped", name)
	default:
		err = n.volumes.FreezeForUser(r.Context(), rec.spec(i).Driver, id)
	}
	if err != nil {
		return cluster.Errorf(cluster.CodeRejected, "%s task %q: %v", verb, name, err)
	}
	run.post(r.Context(), func() {
		run.setRecord(run.rec.withEvent(i, cluster.EventHookMessage, "A user has "+verb+"d the task", now()), persistWrite)
	})
	return writeJSON(w, r, cluster.IndexResponse{})
}

func (n *Node) serveFrozen(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	names := []string{}
	for _, t := range run.record().Tasks {
		if t.Stage == stageRunning && n.volumes.IsFrozenByUser(taskID(run.id, t.Name, t.Attempt)) {
			names = append(names, t.Name)
		}
	}
	return writeJSON(w, r, names)
}

// thawForSignal resumes a task that a user has paused, so that it can handle a signal.
func (r *allocRunner) thawForSignal(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := r.node.volumes.ThawForUser(ctx, id); err != nil {
		r.log.Warn("cannot resume a paused task yet, so it handles its signal later", "err", err)
	}
}
