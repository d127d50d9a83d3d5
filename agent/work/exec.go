// This file implements `alloc exec` over a WebSocket.

package work

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

const (
	// maxExecMessage is the size limit of a WebSocket message from the client, in bytes.
	maxExecMessage = 4 << 20
	// terminalSizeTimeout is how long to wait for the terminal size before starting a command,
	// which may query it immediately.
	terminalSizeTimeout = 200 * time.Millisecond
	// pingInterval is the time between WebSocket pings, and pingTimeout the time allowed for a
	// pong.
	pingInterval, pingTimeout = 15 * time.Second, 30 * time.Second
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
	sub.Seed(cachedLookups(r.node.allocDir(r.id), spec.Name))
	k, err := r.node.newRenderer(rec.Alloc, spec, r.driver(spec)).render(ctx, sub.Snapshot())
	if err != nil || len(k.missing) > 0 {
		r.log.Debug("exec command runs without part of the task's environment", "task", spec.Name, "err", err)
	}
	return k.given
}

// serveExec runs a command in a task over a WebSocket, for as long as the client is connected.
func (n *Node) serveExec(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	req, err := parseExecRequest(r.URL.Query())
	if err != nil {
		return err
	}
	rec := run.record()
	i, err := req.selectTask(rec)
	if err != nil {
		return err
	}
	p, err := run.setupForExec(r.Context(), rec, i, run.cachedValues(r.Context(), rec, i))
	if err != nil {
		return err
	}
	line, err := req.commandLine(p)
	if err != nil {
		return err
	}
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return cluster.Errorf(cluster.CodeInvalid, "this route requires a WebSocket connection: use `cluster alloc exec %s COMMAND`", run.id.Short())
	}
	// The API server has already checked the origin.
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true})
	if err != nil {
		return nil // Accept has written the response
	}
	defer conn.CloseNow()
	conn.SetReadLimit(maxExecMessage)
	s := &execSession{conn: conn}
	s.serve(r.Context(), p, line, req.terminal)
	return nil
}

// execSession connects a WebSocket client to a command in a task.
type execSession struct {
	conn         *websocket.Conn
	stdinBlocked atomic.Bool // the command is not reading its input, so pongs are not read either
}

// serve runs the command until it exits or the client disconnects.
func (s *execSession) serve(ctx context.Context, p *taskSetup, line []string, terminal bool) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer s.conn.CloseNow()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stdinR, stdinW := io.Pipe()
	defer stdinR.Close()
	sizes, sized := make(chan cluster.TerminalSize, 1), make(chan struct{})
	wg.Go(func() {
		defer cancel()
		defer stdinW.Close()
		s.readInput(stdinW, sizes, sync.OnceFunc(func() { close(sized) }))
	})
	wg.Go(func() {
		defer cancel()
		s.keepAlive(ctx)
	})
	e := driver.ExecRequest{Command: line, Stdin: stdinR, Stdout: &execWriter{s, ctx, false}, Stderr: &execWriter{s, ctx, true}, KeepBackground: true}
	if terminal {
		e.Terminal = sizes
		select {
		case <-sized:
		case <-time.After(terminalSizeTimeout):
		case <-ctx.Done():
		}
	}
	exit, err := p.exec(ctx, e)
	if ctx.Err() == nil {
		s.sendExit(ctx, exit, err)
	}
}

// readInput reads client messages until the connection closes. Only the newest terminal size is
// kept.
func (s *execSession) readInput(stdin *io.PipeWriter, sizes chan cluster.TerminalSize, sized func()) {
	for {
		_, text, err := s.conn.Read(context.Background()) // closing the connection ends the read
		if err != nil {
			return
		}
		var in cluster.ExecInput
		if err := json.Unmarshal(text, &in); err != nil {
			s.conn.Close(websocket.StatusInvalidFramePayloadData, "invalid exec message")
			return
		}
		if in.TTYSize != nil {
			select {
			case <-sizes:
			default:
			}
			sizes <- *in.TTYSize
			sized()
		}
		if in.Stdin == nil {
			continue
		}
		if len(in.Stdin.Data) > 0 {
			s.stdinBlocked.Store(true)
			stdin.Write(in.Stdin.Data) // fails once the command has exited
			s.stdinBlocked.Store(false)
		}
		if in.Stdin.Close {
			stdin.Close()
		}
	}
}

// keepAlive pings the client, and returns when it stops responding.
func (s *execSession) keepAlive(ctx context.Context) {
	ticker := time.NewTicker(pingInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		callCtx, cancel := context.WithTimeout(ctx, pingTimeout)
		err := s.conn.Ping(callCtx)
		cancel()
		if err != nil && !(s.stdinBlocked.Load() && errors.Is(err, context.DeadlineExceeded)) {
			return
		}
	}
}

// sendExit sends the exit status, or the error that prevented the command from running.
func (s *execSession) sendExit(ctx context.Context, exit driver.Exit, err error) {
	if err == nil {
		status := exit.Code
		if exit.Signal != 0 {
			status = 128 + exit.Signal // the shell convention
		}
		s.send(ctx, cluster.ExecOutput{Stdout: &cluster.ExecBytes{Close: true}})
		s.send(ctx, cluster.ExecOutput{Stderr: &cluster.ExecBytes{Close: true}})
		s.send(ctx, cluster.ExecOutput{Exited: true, Result: &cluster.ExecResult{ExitCode: status}})
		s.conn.Close(websocket.StatusNormalClosure, "")
		return
	}
	code, status := cluster.CodeOf(err), websocket.StatusPolicyViolation
	switch {
	case errors.Is(err, driver.ErrInvalid):
		code = cluster.CodeInvalid
	case errors.Is(err, driver.ErrUnknown):
		code = cluster.CodeRejected
	case code == cluster.CodeInternal:
		status = websocket.StatusInternalError
	}
	s.send(ctx, cluster.ExecOutput{Error: &cluster.ExecError{Code: code, Text: err.Error()}})
	const limit = 123 // WebSocket limit for a close reason, in bytes
	reason := err.Error()
	s.conn.Close(status, strings.ToValidUTF8(reason[:min(len(reason), limit)], ""))
}

func (s *execSession) send(ctx context.Context, out cluster.ExecOutput) error {
	text, err := json.Marshal(out)
	if err != nil {
		return err
	}
	return s.conn.Write(ctx, websocket.MessageText, text)
}

// execWriter sends a command's stdout or stderr to the client.
type execWriter struct {
	session *execSession
	ctx     context.Context
	stderr  bool
}

// Write implements io.Writer.
func (w *execWriter) Write(p []byte) (int, error) {
	out := cluster.ExecOutput{Stdout: &cluster.ExecBytes{Data: p}}
	if w.stderr {
		out = cluster.ExecOutput{Stderr: out.Stdout}
	}
	if err := w.session.send(w.ctx, out); err != nil {
		return 0, err
	}
	return len(p), nil
}
