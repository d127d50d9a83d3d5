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

// socketName is the socket in Config.Dir at which the process hears its agent.
const socketName = "ingress.sock"

// ErrAway is the error of a Client that finds no process.
var ErrAway = errors.New("the ingress is not running")

// Client speaks to the process that serves. It may be used by several goroutines.
type Client struct{ Dir string }

// Feed has the process serve this from now on. When it returns nil new requests are served so. Ports that cannot be opened are no error: State names them.
func (c Client) Feed(ctx context.Context, f Feed) error {
	return c.call(ctx, "feed", f, nil)
}

// FeedText is Feed for who has the feed in JSON: with thousands of routes that is much to write.
func (c Client) FeedText(ctx context.Context, text []byte) error {
	return c.call(ctx, "feed", text, nil)
}

// State is what the process does.
func (c Client) State(ctx context.Context) (State, error) {
	var s State
	err := c.call(ctx, "state", nil, &s)
	return s, err
}

// Version is that of the process's program, as State has it. With thousands of routes State is much to write and to read.
func (c Client) Version(ctx context.Context) (string, error) {
	var s State
	err := c.call(ctx, "state?brief", nil, &s)
	return s.Version, err
}

// Count is what clients have asked of each group.
func (c Client) Count(ctx context.Context) (cluster.IngressCount, error) {
	var n cluster.IngressCount
	err := c.call(ctx, "count", nil, &n)
	return n, err
}

// Needs returns as soon as clients ask for something that the process lacks, at the latest after half a minute with nothing.
func (c Client) Needs(ctx context.Context) (Needs, error) {
	var n Needs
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

// dialControl connects to the process.
func dialControl(ctx context.Context, dir string) (net.Conn, error) {
	path, done, err := shortSocketPath(dir)
	if err != nil {
		return nil, err
	}
	defer done()
	d := net.Dialer{Timeout: 5 * time.Second}
	conn, err := d.DialContext(ctx, "unix", path)
	if err != nil {
		return nil, errors.Join(ErrAway, err)
	}
	return conn, nil
}

// maxSocketPath is more than the address of a socket takes.
const maxSocketPath = 100

func socketPath(dir string) string { return filepath.Join(dir, socketName) }
