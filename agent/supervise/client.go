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
)

// envSocket tells the agent the number of the descriptor that leads to its supervisor.
const envSocket = "CLUSTER_SUPERVISOR_FD"

// ErrNoSupervisor is what [Inherited] returns in a process that no supervisor started.
var ErrNoSupervisor = errors.New("this process was not started by a supervisor")

// ErrGone is what calls return when the supervisor is gone. Whether it did what was asked is not known.
var ErrGone = errors.New("the supervisor is gone")

// What an agent says whose supervisor lives on from before an upgrade.
var (
	errMountsUnsupported     = errors.New("the supervisor is an older version that cannot mount volumes: restart it")
	errNetworksUnsupported   = errors.New("the supervisor is an older version that cannot attach tasks to a network: restart it")
	errTerminalsUnsupported  = errors.New("the supervisor is an older version that supports neither container terminals nor device permissions: restart it")
	errContainersUnsupported = errors.New("the supervisor is an older version that cannot run containers: restart it")
)

// Attaches is nil if tasks may have Mounts here.
func (c *Client) Attaches() error {
	if !c.hello.Mounts {
		return errMountsUnsupported
	}
	return container.Able()
}

// Networks is nil if tasks may have a Network here.
func (c *Client) Networks() error {
	if !c.hello.Networks {
		return errNetworksUnsupported
	}
	return container.Joins()
}

// Boxes is nil if tasks may have a Box here.
func (c *Client) Boxes() error {
	if !c.hello.Boxes {
		return errContainersUnsupported
	}
	return container.Boxes()
}

// Client is the agent's door to its supervisor. Its methods may be called concurrently; each blocks
// until the supervisor has answered, the context is done or the supervisor is gone. Giving up
// waiting does not undo the request.
type Client struct {
	conn  net.Conn
	lock  *os.File // the agent's lock, held while the process lives
	hello hello
	exits chan Status
	done  chan struct{}

	writeMu sync.Mutex // one frame at a time

	mu        sync.Mutex
	lastID    uint64
	pending   map[uint64]chan reply
	execs     map[uint64]chan Exit
	exitQueue []Status      // not yet taken from exits
	wake      chan struct{} // has room for one: ended grew
}

// newClient takes over conn. The goroutines it starts end with the connection.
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

// Mode says how the supervisor keeps hold of tasks.
func (c *Client) Mode() Mode { return c.hello.Mode }

// PID is the supervisor's.
func (c *Client) PID() int { return c.hello.PID }

// Done is closed when the supervisor is gone. The agent must end itself then: the next supervisor
// starts another.
func (c *Client) Done() <-chan struct{} { return c.done }

// Exits delivers each exit at least once per connection until it is forgotten, those from before
// the connection first. It is never closed; nothing is lost when the receiver is slow.
func (c *Client) Exits() <-chan Status { return c.exits }

// Ready says that the agent's start succeeded: from now on the supervisor restarts it when it
// crashes. An agent that ends before ends the supervisor with it.
func (c *Client) Ready(ctx context.Context) error {
	_, err := c.call(ctx, request{Verb: verbReady})
	return err
}

// Start runs a task and returns once its command is executing. If the ID is known already, it
// starts nothing and returns that task's status. After an error there is no such task, unless the
// error says that the supervisor is gone or the context is done.
func (c *Client) Start(ctx context.Context, spec Spec) (Status, error) {
	if len(spec.Mounts) > 0 && !c.hello.Mounts {
		return Status{}, &TaskError{"start", spec.ID, errMountsUnsupported}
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
	r, err := c.call(ctx, request{Verb: verbStart, Spec: &spec})
	if err != nil {
		return Status{}, err
	}
	if r.Status == nil {
		return Status{}, &TaskError{"start", spec.ID, errors.New("the supervisor's response has no status")}
	}
	return *r.Status, nil
}

// Signal sends a signal to the task's main process alone. The error is ErrEnded when that has ended,
// ErrUnknownTask when there is no such task.
func (c *Client) Signal(ctx context.Context, id string, sig syscall.Signal) error {
	_, err := c.call(ctx, request{Verb: verbSignal, Task: id, Signal: int(sig)})
	return err
}

// Freeze stops all processes of the task where they are, or lets them go on. What has ended is no error; ErrUnknownTask when there is no such task.
func (c *Client) Freeze(ctx context.Context, id string, frozen bool) error {
	_, err := c.call(ctx, request{Verb: verbFreeze, Task: id, Frozen: frozen})
	return err
}

// Kill ends the task and everything it started, and returns when none of it is left. The exit is
// reported as any other. Killing what has ended is no error.
func (c *Client) Kill(ctx context.Context, id string) error {
	_, err := c.call(ctx, request{Verb: verbKill, Task: id})
	return err
}

// List returns all tasks that are not forgotten, in the order of their IDs.
func (c *Client) List(ctx context.Context) ([]Status, error) {
	r, err := c.call(ctx, request{Verb: verbList})
	return r.List, err
}

// Forget acknowledges a task's exit: the supervisor drops its record and the ID could be used again.
// Forgetting a task that has not ended is an error, one that is unknown is none.
func (c *Client) Forget(ctx context.Context, id string) error {
	_, err := c.call(ctx, request{Verb: verbForget, Task: id})
	return err
}

// Stats measures a running task. The error is ErrEnded when it has ended.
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

// readLoop sorts what arrives until the connection ends.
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
			select {
			case c.wake <- struct{}{}:
			default:
			}
		}
		c.mu.Unlock()
	}
}

// deliverExits hands exits on, so that read never waits for their receiver.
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
