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
	// maxExecMessage is the length of the longest message to a command.
	maxExecMessage = 4 << 20
	// terminalSizeTimeout is how long a command with a terminal waits for the terminal's size, which it may ask for at once.
	terminalSizeTimeout = 200 * time.Millisecond
	// pingInterval is between two looks whether somebody is still there, who has pingTimeout to answer.
	pingInterval, pingTimeout = 15 * time.Second, 30 * time.Second
)

// execRequest is what somebody wants to run in a task: a command, or one of the task's actions.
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

// selectTask finds the running task that is meant: the one named, or the only one that there could be.
func (e execRequest) selectTask(rec *allocRecord) (int, error) {
	var candidates []string
	for i, t := range rec.Tasks {
		if e.task == t.Name || e.task == "" && (e.action == "" || rec.spec(i).Action(e.action) != nil) {
			candidates = append(candidates, t.Name)
		}
	}
	if main := slices.DeleteFunc(slices.Clone(candidates), func(name string) bool { return rec.group().Task(name).Lifecycle != nil }); len(main) == 1 {
		candidates = main // who names none does not mean a hook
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

// commandLine is what to run, as the task would name it.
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

// cachedValues is what the task was given, as far as it is known here.
func (r *allocRunner) cachedValues(ctx context.Context, rec *allocRecord, i int) cluster.Given {
	spec := rec.spec(i)
	if !spec.Informed() {
		return cluster.Given{}
	}
	reader := r.node.deps.subscribe(r.id, spec.Name)
	defer reader.close()
	reader.seed(r.node.allocDir(r.id).cachedLookups(spec.Name))
	k, err := r.node.newRenderer(rec.Alloc, spec, r.driver(spec)).render(ctx, reader.snapshot())
	if err != nil || len(k.missing) > 0 {
		r.log.Debug("exec command runs without part of the task's environment", "task", spec.Name, "err", err)
	}
	return k.given
}

// serveExec runs a command in a task for as long as somebody is there, over a WebSocket.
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
	// Whether a page may ask is decided where people come in.
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true})
	if err != nil {
		return nil // which Accept has answered
	}
	defer conn.CloseNow()
	conn.SetReadLimit(maxExecMessage)
	s := &execSession{conn: conn}
	s.serve(r.Context(), p, line, req.terminal)
	return nil
}

// execSession is one person's time with a command in a task.
type execSession struct {
	conn         *websocket.Conn
	stdinBlocked atomic.Bool // the command does not read what was typed, and so nobody hears what else is said
}

// serve runs the command until it ends, or until nobody is there any more.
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
	e := driver.Errand{Command: line, Stdin: stdinR, Stdout: &execWriter{s, ctx, false}, Stderr: &execWriter{s, ctx, true}}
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

// readInput takes what is said until nobody is there. Of sizes the newest counts.
func (s *execSession) readInput(stdin *io.PipeWriter, sizes chan cluster.TerminalSize, sized func()) {
	for {
		_, text, err := s.conn.Read(context.Background()) // until the connection ends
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
			stdin.Write(in.Stdin.Data) // a command that has ended reads no more
			s.stdinBlocked.Store(false)
		}
		if in.Stdin.Close {
			stdin.Close()
		}
	}
}

// keepAlive returns when nobody answers any more.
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

// sendExit says how the command ended, or why it could not be run.
func (s *execSession) sendExit(ctx context.Context, exit driver.Exit, err error) {
	if err == nil {
		status := exit.Code
		if exit.Signal != 0 {
			status = 128 + exit.Signal // as shells say it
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
	const limit = 123 // bytes of a reason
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

// execWriter is what a command writes, on the way to whoever is there.
type execWriter struct {
	session *execSession
	ctx     context.Context
	stderr  bool
}

// Write sends it.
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
