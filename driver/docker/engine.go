package docker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/versions"
)

var (
	// errUnavailable is the cause of errors that say nothing of the task: the engine did not answer.
	errUnavailable = errors.New("the Docker Engine is unavailable")
	// errNoSocket is an errUnavailable: the machine does not even have the engine's socket.
	errNoSocket = fmt.Errorf("%w: not found", errUnavailable)
)

// engine is the way to a Docker engine.
type engine struct {
	open    func() (*client.Client, error)
	timeout time.Duration // for one call
	conn    atomic.Pointer[connection]
}

// connection is a client that speaks one version of the API, on which it agrees with the engine once. An engine that comes back may be
// another release and take that version no more: then there is another connection.
type connection struct {
	api *client.Client
	// The client asks for the engine's version before its first call, under a lock that no context interrupts; so
	// the driver asks itself, one at a time.
	negotiated  atomic.Bool
	negotiating chan struct{} // has one token: whose turn it is
}

func newEngine(o Options, timeout time.Duration) (*engine, error) {
	opts := []client.Opt{client.FromEnv}
	if o.Endpoint != "" {
		opts = append(opts, client.WithHost(o.Endpoint))
	}
	if o.TLS != (tlsOptions{}) {
		opts = append(opts, client.WithTLSClientConfig(o.TLS.CA, o.TLS.Cert, o.TLS.Key))
	}
	e := &engine{open: func() (*client.Client, error) { return client.New(opts...) }, timeout: timeout}
	if err := e.reconnect(nil); err != nil {
		return nil, fmt.Errorf("connect to Docker Engine: %w", err)
	}
	return e, nil
}

// api is the engine's API, as of now.
func (e *engine) api() *client.Client { return e.conn.Load().api }

// reconnect takes another connection in place of an old one, unless somebody has.
func (e *engine) reconnect(old *connection) error {
	api, err := e.open()
	if err != nil {
		return err
	}
	c := &connection{api: api, negotiating: make(chan struct{}, 1)}
	c.negotiating <- struct{}{}
	if !e.conn.CompareAndSwap(old, c) {
		return api.Close()
	}
	if old != nil {
		return old.api.Close() // what streams goes on
	}
	return nil
}

// call does one thing with the engine, which must answer in time.
func (e *engine) call(ctx context.Context, do func(context.Context) error) error {
	return e.callWithTimeout(ctx, e.timeout, do)
}

func (e *engine) callWithTimeout(ctx context.Context, timeout time.Duration, do func(context.Context) error) error {
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := e.attempt(bounded, do)
	if isVersionMismatch(err) { // the engine has refused before it did anything
		err = e.attempt(bounded, do)
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case bounded.Err() != nil:
		return fmt.Errorf("%w: %s did not respond within %v; check whether dockerd is hung", errUnavailable, e.api().DaemonHost(), timeout)
	}
	return e.classifyError(err)
}

// attempt does one thing with the engine. If that is away, or does not speak the connection's version, the next has another connection.
func (e *engine) attempt(ctx context.Context, do func(context.Context) error) error {
	c := e.conn.Load()
	err := c.negotiate(ctx)
	if err == nil {
		err = do(ctx)
	}
	if c.negotiated.Load() && (isVersionMismatch(err) || isUnavailable(err)) {
		if failed := e.reconnect(c); failed != nil {
			return errors.Join(err, failed)
		}
	}
	return err
}

// isVersionMismatch reports whether an engine refuses the version of its API in which it was asked. Engines have no code for that.
func isVersionMismatch(err error) bool {
	return err != nil && isInvalid(err) && strings.Contains(err.Error(), "client version")
}

func isUnavailable(err error) bool {
	return errors.Is(err, os.ErrNotExist) || client.IsErrConnectionFailed(err)
}

// negotiate makes sure that the engine's version is known, so that calls can have a context of any length.
func (c *connection) negotiate(ctx context.Context) error {
	if c.negotiated.Load() {
		return nil
	}
	select {
	case <-c.negotiating:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { c.negotiating <- struct{}{} }()
	if c.negotiated.Load() {
		return nil
	}
	if _, err := c.api.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true}); err != nil {
		return err
	}
	c.negotiated.Store(true)
	return nil
}

// skipsLogs reports whether the engine, being followed, leaves out a log file when the next is full before it was read, or
// reads one twice. Those before version 23 (API 1.42) do.
func (e *engine) skipsLogs() bool {
	c := e.conn.Load()
	return c.negotiated.Load() && versions.LessThan(c.api.ClientVersion(), "1.42")
}

// classifyError tells an engine that is not there from one that refused.
func (e *engine) classifyError(err error) error {
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%w at %s; is Docker installed and dockerd running?", errNoSocket, e.api().DaemonHost())
	case client.IsErrConnectionFailed(err):
		return fmt.Errorf("%w: cannot connect to %s; is dockerd running, and does the agent have permission to access it? (%v)", errUnavailable, e.api().DaemonHost(), err)
	}
	return err
}

// The classes of what an engine refuses.
var (
	isNotFound = errdefs.IsNotFound
	isConflict = errdefs.IsConflict
	isInvalid  = errdefs.IsInvalidArgument
)
