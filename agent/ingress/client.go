// This file implements the agent's client for the control socket of the ingress process.

package ingress

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// socketName is the name of the control socket in Config.Dir.
const socketName = "ingress.sock"

// ErrNotRunning is returned by a Client when the ingress process is not running.
var ErrNotRunning = errors.New("the ingress is not running")

// Client controls the ingress process. It is safe for concurrent use.
type Client struct{ Dir string }

// Configure replaces the routing configuration. Once it returns nil, new requests use f. A port that
// cannot be opened is not an error: State reports it.
func (c Client) Configure(ctx context.Context, f RoutingConfig) error {
	return c.call(ctx, "feed", f, nil)
}

// State returns the status of the process.
func (c Client) State(ctx context.Context) (State, error) {
	var s State
	err := c.call(ctx, "state", nil, &s)
	return s, err
}

// Version returns the version of the process's binary. It is much cheaper than State when there are
// thousands of routes.
func (c Client) Version(ctx context.Context) (string, error) {
	var s State
	err := c.call(ctx, "state?brief", nil, &s)
	return s.Version, err
}

// Count returns the request counts of each task group.
func (c Client) Count(ctx context.Context) (cluster.IngressCount, error) {
	var n cluster.IngressCount
	err := c.call(ctx, "count", nil, &n)
	return n, err
}

// Pending blocks until clients request a missing certificate or a group that is scaled to zero, and
// returns what is pending. After 30 seconds it returns an empty result.
func (c Client) Pending(ctx context.Context) (Pending, error) {
	var n Pending
	err := c.call(ctx, "needs", nil, &n)
	return n, err
}

func (c Client) call(ctx context.Context, op string, in, out any) error {
	err := c.request(ctx, op, in, out)
	if err != nil {
		err = fmt.Errorf("ingress control request %s: %w", op, err)
	}
	return err
}

func (c Client) request(ctx context.Context, op string, in, out any) error {
	var body io.Reader = http.NoBody
	if text, isRaw := in.([]byte); isRaw {
		body = bytes.NewReader(text)
	} else if in != nil {
		text, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(text)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://ingress/"+op, body)
	if err != nil {
		return err
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dialControl(ctx, c.Dir) }}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
		return errors.New(strings.TrimSpace(string(text)))
	}
	if out == nil {
		return nil
	}
	return json.NewDecoder(resp.Body).Decode(out)
}

// dialControl connects to the control socket in dir.
func dialControl(ctx context.Context, dir string) (net.Conn, error) {
	path, done, err := shortSocketPath(dir)
	if err != nil {
		return nil, err
	}
	defer done()
	d := net.Dialer{Timeout: 5 * time.Second}
	conn, err := d.DialContext(ctx, "unix", path)
	if err != nil {
		return nil, errors.Join(ErrNotRunning, err)
	}
	return conn, nil
}

// maxSocketPath is a conservative limit for the length of a Unix socket path.
const maxSocketPath = 100

func socketPath(dir string) string { return filepath.Join(dir, socketName) }
