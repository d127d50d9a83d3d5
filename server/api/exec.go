// This file implements running commands and actions in tasks over a WebSocket.

package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
)

// The routes of the actions of a job's tasks.
var (
	JobActions = Route{Method: "GET", Path: "/v1/job/{job}/actions", Needs: ReadJob}
	JobAction  = Route{Method: "GET", Path: "/v1/job/{job}/action", Needs: AllocExec, Kind: OnNode} // a WebSocket
)

func actionRoutes() []Route {
	return []Route{JobActions, JobAction, PortForwardTargets, AllocPortForward}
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

	Stdin          io.Reader // may be nil; a Read in progress is not awaited when the command exits
	Stdout, Stderr io.Writer
	// Terminal, if not nil, gives the command a TTY and delivers its sizes. All output then goes to
	// Stdout.
	Terminal <-chan cluster.TerminalSize
}

const (
	execHeartbeatInterval = 10 * time.Second
	// maxExecMessage limits one output message, in bytes.
	maxExecMessage = 16 << 20
)

// Exec runs a command in a task and returns its exit status, which is 128 plus the signal number if
// it was killed. Canceling ctx stops it.
func (c *Client) Exec(ctx context.Context, e Exec, q Query) (status int, err error) {
	q = q.with("task", e.Task).with("tty", strconv.FormatBool(e.Terminal != nil))
	path := AllocCommand.URL(e.Alloc.String())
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
	conn, err := c.dialWebSocket(ctx, path, q)
	if err != nil {
		return 0, err
	}
	defer conn.CloseNow()
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	send := func(in cluster.ExecInput) error {
		text, err := json.Marshal(in)
		if err != nil {
			return err
		}
		return conn.Write(ctx, websocket.MessageText, text)
	}
	if e.Terminal != nil { // send the initial size first
		select {
		case size := <-e.Terminal:
			send(cluster.ExecInput{TTYSize: &size})
		default:
		}
	}
	wg.Go(func() {
		ticker := time.NewTicker(execHeartbeatInterval)
		defer ticker.Stop()
		for {
			select {
			case size := <-e.Terminal:
				send(cluster.ExecInput{TTYSize: &size})
			case <-ticker.C:
				send(cluster.ExecInput{})
			case <-ctx.Done():
				return
			}
		}
	})
	if e.Stdin == nil {
		send(cluster.ExecInput{Stdin: &cluster.ExecBytes{Close: true}})
	} else {
		go sendStdin(e.Stdin, send) // exits at the first read after the connection closes
	}
	return copyOutput(ctx, conn, e)
}

// sendStdin forwards the input until it ends.
func sendStdin(from io.Reader, send func(cluster.ExecInput) error) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if n > 0 && send(cluster.ExecInput{Stdin: &cluster.ExecBytes{Data: buffer[:n]}}) != nil {
			return
		}
		if err != nil {
			break
		}
	}
	send(cluster.ExecInput{Stdin: &cluster.ExecBytes{Close: true}})
}

// copyOutput writes the command's output until it exits.
func copyOutput(ctx context.Context, conn *websocket.Conn, e Exec) (status int, err error) {
	for {
		_, text, err := conn.Read(ctx)
		var out cluster.ExecOutput
		if err == nil {
			err = json.Unmarshal(text, &out)
		}
		switch closed := (websocket.CloseError{}); {
		case ctx.Err() != nil:
			return 0, context.Cause(ctx)
		case errors.As(err, &closed) && closed.Reason != "":
			return 0, cluster.Errorf(cluster.CodeRejected, "%s", closed.Reason)
		case err != nil:
			return 0, cluster.Errorf(cluster.CodeUnavailable, "the connection was lost, so the command was terminated: %w", err)
		case out.Error != nil:
			return 0, cluster.Errorf(out.Error.Code, "%s", out.Error.Text)
		case out.Exited && out.Result != nil:
			return out.Result.ExitCode, nil
		}
		for _, stream := range []struct {
			to   io.Writer
			says *cluster.ExecBytes
		}{{e.Stdout, out.Stdout}, {e.Stderr, out.Stderr}} {
			if stream.says == nil || stream.to == nil {
				continue
			}
			if _, err := stream.to.Write(stream.says.Data); err != nil {
				return 0, err
			}
		}
	}
}

func (c *Client) dialWebSocket(ctx context.Context, path string, q Query) (*websocket.Conn, error) {
	target, headers := c.requestURL(path, q), http.Header{}
	if c.config.Token != "" {
		headers.Set(HeaderToken, c.config.Token)
	}
	conn, response, err := websocket.Dial(ctx, target, &websocket.DialOptions{HTTPClient: c.http, HTTPHeader: headers})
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
