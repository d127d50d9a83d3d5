// This file implements `alloc exec` over a WebSocket.

package work

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/execstream"
)

// execRequest is a request to run a command or a named action in a task.
type execRequest struct {
	task, action string
	command      []string
	terminal     bool
}

func parseExecRequest(q url.Values) (e execRequest, err error) {
	e = execRequest{task: q.Get("task"), action: q.Get("action")}
	if text := q.Get("tty"); text != "" {
		if e.terminal, err = strconv.ParseBool(text); err != nil {
			return e, cluster.Errorf(cluster.CodeInvalid, "parameter tty must be true or false, not %.40q", text)
		}
	}
	if e.action != "" {
		return e, nil
	}
	if err := json.Unmarshal([]byte(q.Get("command")), &e.command); err != nil || len(e.command) == 0 || e.command[0] == "" {
		return e, cluster.Errorf(cluster.CodeInvalid, `parameter command must be a JSON array, such as ["ls","-l"]`)
	}
	return e, nil
}

// selectTask returns the index of the running task that the request names, or of the only
// candidate.
func (e execRequest) selectTask(rec *allocRecord) (int, error) {
	var candidates []string
	for i, t := range rec.Tasks {
		if e.task == t.Name || e.task == "" && (e.action == "" || rec.spec(i).Action(e.action) != nil) {
			candidates = append(candidates, t.Name)
		}
	}
	if main := slices.DeleteFunc(slices.Clone(candidates), func(name string) bool { return rec.group().Task(name).Lifecycle != nil }); len(main) == 1 {
		candidates = main // prefer the main task to lifecycle hooks
	}
	switch {
	case len(candidates) == 0 && e.task != "":
		return 0, cluster.Errorf(cluster.CodeNotFound, "unknown task name %q", e.task)
	case len(candidates) == 0:
		return 0, cluster.Errorf(cluster.CodeNotFound, "no task has the action %.128q", e.action)
	case len(candidates) > 1:
		return 0, cluster.Errorf(cluster.CodeInvalid, "allocation %s has several tasks; specify one: %s", rec.Alloc.ID.Short(), strings.Join(candidates, ", "))
	}
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == candidates[0] })
	if rec.Tasks[i].Stage != stageRunning {
		return 0, cluster.Errorf(cluster.CodeRejected, "task %q is not running: see `cluster alloc status %s`", candidates[0], rec.Alloc.ID.Short())
	}
	return i, nil
}

// commandLine returns the command to run. That of an action is interpolated.
func (e execRequest) commandLine(p *taskSetup) ([]string, error) {
	if e.action == "" {
		return e.command, nil
	}
	action := p.spec.Action(e.action)
	if action == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "task %q has no action %.128q", p.spec.Name, e.action)
	}
	line := []string{p.scope.Interpolate(action.Command)}
	for _, arg := range action.Args {
		line = append(line, p.scope.Interpolate(arg))
	}
	return line, nil
}

// cachedValues returns the task's secrets and template variables, as far as the node has them.
func (r *allocRunner) cachedValues(ctx context.Context, rec *allocRecord, i int) cluster.TaskInputs {
	spec := rec.spec(i)
	if !spec.UsesClusterData() {
		return cluster.TaskInputs{}
	}
	sub := r.node.deps.Subscribe(r.id, spec.Name)
	defer sub.Close()
	sub.Seed(render.CachedLookups(r.node.allocDir(r.id), spec.Name))
	k, err := r.node.newRenderer(rec.Alloc, spec, r.driver(spec)).Render(ctx, sub.Snapshot())
	if err != nil || len(k.Missing) > 0 {
		r.log.Debug("exec command runs without part of the task's environment", "task", spec.Name, "err", err)
	}
	return k.Given
}

// setupRunningTask returns the setup of the task that the request selects.
func (r *allocRunner) setupRunningTask(ctx context.Context, req execRequest) (*taskSetup, error) {
	rec := r.record()
	i, err := req.selectTask(rec)
	if err != nil {
		return nil, err
	}
	return r.setupForExec(ctx, rec, i, r.cachedValues(ctx, rec, i))
}

// serveExec runs a command in a task over a WebSocket, for as long as the client is connected.
func (n *Node) serveExec(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	return n.serveCommand(run, w, r, "")
}

// serveExecAs is serveExec as another user, which the servers authorize separately.
func (n *Node) serveExecAs(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	user := r.URL.Query().Get("user")
	if user == "" {
		return cluster.Errorf(cluster.CodeInvalid, "parameter user is required")
	}
	return n.serveCommand(run, w, r, user)
}

func (n *Node) serveCommand(run *allocRunner, w http.ResponseWriter, r *http.Request, user string) error {
	req, err := parseExecRequest(r.URL.Query())
	if err != nil {
		return err
	}
	p, err := run.setupRunningTask(r.Context(), req)
	if err != nil {
		return err
	}
	if n.volumes.IsFrozenByUser(p.task.ID) {
		return cluster.Errorf(cluster.CodeRejected, "task %q is paused: resume it with `cluster compose unpause`", p.spec.Name)
	}
	line, err := req.commandLine(p)
	if err != nil {
		return err
	}
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return cluster.Errorf(cluster.CodeInvalid, "this route requires a WebSocket connection: use `cluster alloc exec %s COMMAND`", run.id.Short())
	}
	return n.serveStreams(w, r, req.terminal, func(ctx context.Context, s execstream.Streams) (int, error) {
		return execStatus(p.execAs(ctx, user, driver.ExecRequest{Command: line, Stdin: s.Stdin, Stdout: s.Stdout, Stderr: s.Stderr, Terminal: s.Terminal, KeepBackground: true}))
	})
}

// serveStreams runs a command for a WebSocket client. Run cancels it and waits for it, so that it is
// killed before the agent's exit closes its input.
func (n *Node) serveStreams(w http.ResponseWriter, r *http.Request, terminal bool, command execstream.Command) error {
	n.streams.RLock()
	defer n.streams.RUnlock()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	live := n.runContext()
	if live == nil || live.Err() != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "the agent is starting or stopping: try again")
	}
	defer context.AfterFunc(live, cancel)()
	execstream.Serve(w, r.WithContext(ctx), terminal, command)
	return nil
}

// execStatus converts a driver's result to an exit status, or to an error with a code.
func execStatus(exit driver.Exit, err error) (int, error) {
	switch {
	case errors.Is(err, driver.ErrInvalid):
		return 0, cluster.Errorf(cluster.CodeInvalid, "%v", err)
	case errors.Is(err, driver.ErrUnknown):
		return 0, cluster.Errorf(cluster.CodeRejected, "%v", err)
	case err != nil:
		return 0, err
	case exit.Unknown:
		return 0, cluster.Errorf(cluster.CodeRejected, "the command's exit status is unknown, so its output may be incomplete")
	case exit.Signal != 0:
		return 128 + exit.Signal, nil // the shell convention
	}
	return exit.Code, nil
}
