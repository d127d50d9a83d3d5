// This file implements running commands and actions in tasks over a WebSocket.

package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/execstream"
)

// The routes of the actions of a job's tasks.
var (
	JobActions = Route{Method: "GET", Path: "/v1/job/{job}/actions", Needs: ReadJob}
	JobAction  = Route{Method: "GET", Path: "/v1/job/{job}/action", Needs: AllocExec, Kind: OnNode} // a WebSocket
)

// AllocAttach is a WebSocket with the messages of AllocCommand. It reaches only a task whose job asks
// for it, so it needs the capability to write that job.
var AllocAttach = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/attach", Needs: SubmitJob, Kind: OnNode}

func actionRoutes() []Route {
	return []Route{JobActions, JobAction, AllocAttach, PortForwardTargets, AllocPortForward,
		AllocCommandAs, AllocCopyFrom, AllocCopyTo, AllocContainerPath, AllocProcesses, AllocFreeze, AllocFrozen}
}

// JobActionView is an action of a job's task.
type JobActionView struct {
	Name          string
	Command       string
	Args          []string
	TaskName      string
	TaskGroupName string
}

// Exec describes a command or action to run in a running task.
type Exec struct {
	Alloc   cluster.ID
	Task    string // may be "" if it is unambiguous
	Command []string
	Job     string // required with Action; a zero Alloc selects any running allocation
	Action  string
	// User runs Command as another user of the task's container: a name or UID, with an optional
	// ":GROUP". A node or server that does not support that refuses the command.
	User string

	Stdin          io.Reader // may be nil; a Read in progress is not awaited when the command exits
	Stdout, Stderr io.Writer
	// Terminal, if not nil, gives the command a TTY and delivers its sizes. All output then goes to
	// Stdout.
	Terminal <-chan cluster.TerminalSize
}

// maxExecMessage limits one output message, in bytes.
const maxExecMessage = 16 << 20

// Exec runs a command in a task and returns its exit status, which is 128 plus the signal number if
// it was killed. Canceling ctx stops it, and so does an error of one of its streams.
func (c *Client) Exec(ctx context.Context, e Exec, q Query) (status int, err error) {
	q = q.with("task", e.Task).with("tty", strconv.FormatBool(e.Terminal != nil))
	path := AllocCommand.URL(e.Alloc.String())
	if e.Action != "" && e.User != "" {
		return 0, cluster.Errorf(cluster.CodeInvalid, "an action always runs as the task's user")
	}
	if e.Action != "" {
		path, q = JobAction.URL(e.Job), q.with("action", e.Action)
		if !e.Alloc.IsZero() {
			q = q.with("allocID", e.Alloc.String())
		}
	} else {
		command, err := json.Marshal(e.Command)
		if err != nil {
			return 0, err
		}
		q = q.with("command", string(command))
	}
	if e.User != "" {
		status, err = c.runStreams(ctx, AllocCommandAs.URL(e.Alloc.String()), e, q.with("user", e.User))
		return status, explainMissingRoute(err, "exec as another user")
	}
	return c.runStreams(ctx, path, e, q)
}

// Attach starts the task e.Task of e.Alloc, which must have the option attach, and copies the streams
// of its main process until it exits. The allocation then has its result, also if it could not
// start. The error has CodeNotFound until the node has the allocation. Canceling ctx kills the task.
func (c *Client) Attach(ctx context.Context, e Exec, q Query) error {
	_, err := c.runStreams(ctx, AllocAttach.URL(e.Alloc.String()), e, q.with("task", e.Task))
	return explainMissingRoute(err, "attaching to tasks")
}

func (c *Client) runStreams(ctx context.Context, path string, e Exec, q Query) (status int, err error) {
	conn, err := c.dialWebSocket(ctx, path, q, execstream.Subprotocol)
	if err != nil {
		return 0, err
	}
	streams := execstream.Streams{Stdout: e.Stdout, Stderr: e.Stderr, Terminal: e.Terminal}
	if e.Stdin != nil {
		streams.Stdin = io.NopCloser(e.Stdin)
	}
	return execstream.Run(ctx, conn, streams)
}

func (c *Client) dialWebSocket(ctx context.Context, path string, q Query, subprotocols ...string) (*websocket.Conn, error) {
	target, headers := c.requestURL(path, q), http.Header{}
	if c.config.Token != "" {
		headers.Set(HeaderToken, c.config.Token)
	}
	conn, response, err := websocket.Dial(ctx, target, &websocket.DialOptions{HTTPClient: c.http, HTTPHeader: headers, Subprotocols: subprotocols})
	switch {
	case err == nil:
		conn.SetReadLimit(maxExecMessage)
		return conn, nil
	case response != nil && response.StatusCode != http.StatusSwitchingProtocols:
		return nil, responseError(response)
	}
	return nil, c.connectionError(ctx, err)
}

// Actions lists the actions of a job's tasks.
func (c *Client) Actions(ctx context.Context, job string, q Query) ([]JobActionView, error) {
	out, _, err := read[[]JobActionView](ctx, c, JobActions.URL(job), q)
	return out, err
}
