// This file implements the agent's client of the supervisor.

package supervise

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/container/apparmor"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// envSocket passes the agent the descriptor number of its connection to the supervisor.
const envSocket = "CLUSTER_SUPERVISOR_FD"

// ErrNoSupervisor is returned by [Inherited] in a process that no supervisor started.
var ErrNoSupervisor = errors.New("this process was not started by a supervisor")

// ErrGone is returned by calls when the connection to the supervisor is lost. The request may or
// may not have been carried out.
var ErrGone = errors.New("the supervisor is gone")

// These errors occur when the supervisor is still an older version after an upgrade.
var (
	errAppArmorUnsupported   = errors.New("the supervisor is an older version that cannot apply an AppArmor profile: restart it")
	errMountFlagsUnsupported = errors.New("the supervisor is an older version that cannot mount volumes with noexec, nosuid or nodev: restart it")
	errMountsUnsupported     = errors.New("the supervisor is an older version that cannot mount volumes: restart it")
	errNetworksUnsupported   = errors.New("the supervisor is an older version that cannot attach tasks to a network: restart it")
	errTerminalsUnsupported  = errors.New("the supervisor is an older version that supports neither container terminals nor device permissions: restart it")
	errContainersUnsupported = errors.New("the supervisor is an older version that cannot run containers: restart it")
)

// Attaches returns nil if tasks can have Mounts on this host.
func (c *Client) Attaches() error {
	if !c.hello.Mounts {
		return errMountsUnsupported
	}
	return container.MountsSupported()
}

// RestrictsMounts reports whether a Mount can have NoExec, NoSuid or NoDev.
func (c *Client) RestrictsMounts() bool { return c.hello.MountFlags }

// Networks returns nil if tasks can have a Network on this host.
func (c *Client) Networks() error {
	if !c.hello.Networks {
		return errNetworksUnsupported
	}
	return container.NetworksSupported()
}

// Boxes returns nil if tasks can run in a container (Spec.Box) on this host.
func (c *Client) Boxes() error {
	if !c.hello.Boxes {
		return errContainersUnsupported
	}
	return container.Supported()
}

// Client is the agent's connection to its supervisor. Its methods may be called concurrently. Each
// blocks until the supervisor responds, the context is done or the connection is lost. Canceling a
// call does not undo the request.
type Client struct {
	conn  net.Conn
	lock  *os.File // the agent lock, held for the life of the process
	hello hello
	exits chan Status
	done  chan struct{}

	writeMu sync.Mutex // one frame at a time

	mu        sync.Mutex
	lastID    uint64
	pending   map[uint64]chan reply
	execs     map[uint64]chan Exit
	exitQueue []Status      // not yet delivered on exits
	wake      chan struct{} // holds one token when exitQueue has grown
}

// newClient takes ownership of conn. Its goroutines end with the connection.
func newClient(conn net.Conn) *Client {
	c := &Client{
		conn:    conn,
		exits:   make(chan Status),
		done:    make(chan struct{}),
		pending: map[uint64]chan reply{},
		execs:   map[uint64]chan Exit{},
		wake:    make(chan struct{}, 1),
	}
	go c.readLoop()
	go c.deliverExits()
	return c
}

// Mode returns how the supervisor tracks the processes of tasks.
func (c *Client) Mode() Mode { return c.hello.Mode }

// PID returns the supervisor's process ID.
func (c *Client) PID() int { return c.hello.PID }

// Done is closed when the supervisor is gone. The agent must then exit, because the next supervisor
// starts a new one.
func (c *Client) Done() <-chan struct{} { return c.done }

// Exits delivers each task exit at least once per connection until Forget is called, starting with
// those from before the connection. The channel is never closed, and a slow receiver loses nothing.
func (c *Client) Exits() <-chan Status { return c.exits }

// Ready reports that the agent has started successfully. From then on, the supervisor restarts it
// after a crash. If the agent exits earlier, the supervisor exits too.
func (c *Client) Ready(ctx context.Context) error {
	_, err := c.call(ctx, request{Verb: verbReady})
	return err
}

// Start runs a task and returns once its command is executing. If the ID is already known, it
// starts nothing and returns that task's status. After an error the task does not exist, unless the
// error is ErrGone or the context's.
func (c *Client) Start(ctx context.Context, spec Spec) (Status, error) {
	return c.start(ctx, spec, [3]string{})
}

func (c *Client) start(ctx context.Context, spec Spec, stdio [3]string) (Status, error) {
	if len(spec.Mounts) > 0 && !c.hello.Mounts {
		return Status{}, &TaskError{"start", spec.ID, errMountsUnsupported}
	}
	if !c.hello.MountFlags && slices.ContainsFunc(spec.Mounts, func(m Mount) bool { return m.NoExec || m.NoSuid || m.NoDev }) {
		return Status{}, &TaskError{"start", spec.ID, errMountFlagsUnsupported}
	}
	if spec.Network != (Network{}) && !c.hello.Networks {
		return Status{}, &TaskError{"start", spec.ID, errNetworksUnsupported}
	}
	if spec.Box != nil && !c.hello.Boxes {
		return Status{}, &TaskError{"start", spec.ID, errContainersUnsupported}
	}
	if spec.Box != nil && !c.hello.Guards && (spec.Box.Terminal || slices.ContainsFunc(spec.Box.Devices, func(d container.Device) bool { return d.Access != "" })) {
		return Status{}, &TaskError{"start", spec.ID, errTerminalsUnsupported}
	}
	if spec.Box != nil && !c.hello.AppArmor && spec.Box.AppArmor != "" && !apparmor.IsBuiltIn(spec.Box.AppArmor) {
		return Status{}, &TaskError{"start", spec.ID, errAppArmorUnsupported}
	}
	r, err := c.call(ctx, request{Verb: verbStart, Spec: &spec, Files: stdio})
	if err != nil {
		return Status{}, err
	}
	if r.Status == nil {
		return Status{}, &TaskError{"start", spec.ID, errors.New("the supervisor's response has no status")}
	}
	return *r.Status, nil
}

// Signal sends a signal to the task's main process only. It returns [ErrExited] if that has exited,
// and ErrUnknownTask if there is no such task.
func (c *Client) Signal(ctx context.Context, id string, sig syscall.Signal) error {
	_, err := c.call(ctx, request{Verb: verbSignal, Task: id, Signal: int(sig)})
	return err
}

// UsesStopPolicies reports whether the supervisor supports and needs [Client.SetStopPolicy].
func (c *Client) UsesStopPolicies() bool { return c.hello.StopPolicies }

// SetStopPolicy sets how a shutdown stops the task. It succeeds for an exited task, and returns
// ErrUnknownTask if there is no such task.
func (c *Client) SetStopPolicy(ctx context.Context, id string, policy StopPolicy) error {
	_, err := c.call(ctx, request{Verb: verbStopPolicy, Task: id, Stop: policy})
	return err
}

// Freeze suspends or resumes all processes of the task. It succeeds for an exited task, and returns
// ErrUnknownTask if there is no such task.
func (c *Client) Freeze(ctx context.Context, id string, frozen bool) error {
	_, err := c.call(ctx, request{Verb: verbFreeze, Task: id, Frozen: frozen})
	return err
}

// Kill kills the task and all its descendants, and returns when none is left. The exit is reported
// as usual. It succeeds for an exited task.
func (c *Client) Kill(ctx context.Context, id string) error {
	_, err := c.call(ctx, request{Verb: verbKill, Task: id})
	return err
}

// List returns all tasks that have not been forgotten, sorted by ID.
func (c *Client) List(ctx context.Context) ([]Status, error) {
	r, err := c.call(ctx, request{Verb: verbList})
	return r.List, err
}

// Forget acknowledges a task's exit: the supervisor deletes its record, and the ID can be reused.
// It fails for a running task and succeeds for an unknown one.
func (c *Client) Forget(ctx context.Context, id string) error {
	_, err := c.call(ctx, request{Verb: verbForget, Task: id})
	return err
}

// Stats returns the resource usage of a running task, or [ErrExited] if it has exited.
func (c *Client) Stats(ctx context.Context, id string) (Stats, error) {
	r, err := c.call(ctx, request{Verb: verbStats, Task: id})
	if err != nil {
		return Stats{}, err
	}
	if r.Stats == nil {
		return Stats{}, fmt.Errorf("get stats of task %q: the supervisor's response has no stats", id)
	}
	return *r.Stats, nil
}

func (c *Client) call(ctx context.Context, q request) (reply, error) {
	result := make(chan reply, 1)
	c.mu.Lock()
	c.lastID++
	q.ID = c.lastID
	c.pending[q.ID] = result
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.pending, q.ID)
		c.mu.Unlock()
	}()

	frame, err := encodeFrame(q)
	if err != nil {
		return reply{}, fmt.Errorf("%s task: %w", q.Verb, err)
	}
	c.writeMu.Lock()
	_, err = c.conn.Write(frame)
	c.writeMu.Unlock()
	if err != nil {
		return reply{}, fmt.Errorf("%s: %w", q.Verb, ErrGone)
	}
	select {
	case r := <-result:
		if r.Error != nil {
			return reply{}, r.Error.toError()
		}
		return r, nil
	case <-ctx.Done():
		return reply{}, fmt.Errorf("%s: %w", q.Verb, context.Cause(ctx))
	case <-c.done:
		return reply{}, fmt.Errorf("%s: %w", q.Verb, ErrGone)
	}
}

// readLoop dispatches replies and exits until the connection closes.
func (c *Client) readLoop() {
	defer close(c.done)
	defer c.conn.Close()
	in := frameReader{from: c.conn}
	for {
		body, err := in.next()
		if err != nil {
			return
		}
		var r reply
		if json.Unmarshal(body, &r) != nil {
			return
		}
		c.mu.Lock()
		if result := c.pending[r.ID]; result != nil {
			result <- r
			delete(c.pending, r.ID)
		}
		if done := c.execs[r.ExecID]; done != nil && r.Exit != nil {
			done <- *r.Exit
			delete(c.execs, r.ExecID)
		}
		if r.ID == 0 && r.Status != nil {
			c.exitQueue = append(c.exitQueue, *r.Status)
			wakeup.Send(c.wake)
		}
		c.mu.Unlock()
	}
}

// deliverExits forwards queued exits, so that readLoop never blocks on their receiver.
func (c *Client) deliverExits() {
	for {
		select {
		case <-c.wake:
		case <-c.done:
			return
		}
		c.mu.Lock()
		batch := c.exitQueue
		c.exitQueue = nil
		c.mu.Unlock()
		for _, s := range batch {
			select {
			case c.exits <- s:
			case <-c.done:
				return
			}
		}
	}
}
