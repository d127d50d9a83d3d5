// This file implements the Docker Engine API client: timeouts, version negotiation and error
// classification.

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
	// errUnavailable means that the engine did not respond. It implies nothing about the task.
	errUnavailable = errors.New("the Docker Engine is unavailable")
	// errNoSocket is an errUnavailable for an engine whose socket does not exist.
	errNoSocket = fmt.Errorf("%w: not found", errUnavailable)
)

// engine is a client for Docker Engine.
type engine struct {
	open    func() (*client.Client, error)
	timeout time.Duration // per call
	conn    atomic.Pointer[connection]
}

// connection is an API client that negotiates its version once. A restarted engine may be a
// different release that rejects this version, so the connection is then replaced.
type connection struct {
	api *client.Client
	// The client would negotiate the version on its first call, under a lock that ignores contexts.
	// The driver therefore negotiates explicitly, one caller at a time.
	negotiated  atomic.Bool
	negotiating chan struct{} // holds one token, taken by the caller that negotiates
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

// api returns the current API client.
func (e *engine) api() *client.Client { return e.conn.Load().api }

// reconnect replaces the connection old, unless it was already replaced.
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
		return old.api.Close() // open streams are not affected
	}
	return nil
}

// call runs do with the default timeout.
func (e *engine) call(ctx context.Context, do func(context.Context) error) error {
	return e.callWithTimeout(ctx, e.timeout, do)
}

func (e *engine) callWithTimeout(ctx context.Context, timeout time.Duration, do func(context.Context) error) error {
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := e.attempt(bounded, do)
	if isVersionMismatch(err) { // safe to retry: the engine rejected the call without acting on it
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

// attempt runs do once. If the engine is unavailable or rejects the API version, it reconnects for
// the next call.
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

// isVersionMismatch reports whether the engine rejected the API version. There is no error code for
// this.
func isVersionMismatch(err error) bool {
	return err != nil && isInvalid(err) && strings.Contains(err.Error(), "client version")
}

func isUnavailable(err error) bool {
	return errors.Is(err, os.ErrNotExist) || client.IsErrConnectionFailed(err)
}

// negotiate agrees on the API version if necessary, so that later calls can use contexts without a
// deadline.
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

// skipsLogs reports whether following logs can skip or repeat a file during fast rotation. Engines
// before version 23 (API 1.42) do that.
func (e *engine) skipsLogs() bool {
	c := e.conn.Load()
	return c.negotiated.Load() && versions.LessThan(c.api.ClientVersion(), "1.42")
}

// classifyError distinguishes an unavailable engine from one that rejected the call.
func (e *engine) classifyError(err error) error {
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%w at %s; is Docker installed and dockerd running?", errNoSocket, e.api().DaemonHost())
	case client.IsErrConnectionFailed(err):
		return fmt.Errorf("%w: cannot connect to %s; is dockerd running, and does the agent have permission to access it? (%v)", errUnavailable, e.api().DaemonHost(), err)
	}
	return err
}

// Classes of engine errors.
var (
	isNotFound = errdefs.IsNotFound
	isConflict = errdefs.IsConflict
	isInvalid  = errdefs.IsInvalidArgument
)
