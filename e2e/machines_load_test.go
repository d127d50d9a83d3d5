package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
)

const (
	// loadInterval is the pause between a client's requests, which leaves CPU for the servers.
	loadInterval = 200 * time.Millisecond
	// loadTimeout is how long a client waits for a response, or for the next chunk of a download.
	loadTimeout = 15 * time.Second
)

// browserLoad is a group of browser-like clients that request one site until stopped.
type browserLoad struct {
	stopped  context.Context
	stop     context.CancelFunc
	browsers sync.WaitGroup

	mu         sync.Mutex // guards the fields below
	requests   int
	read       int64 // bytes downloaded
	maxLatency time.Duration
	failed     []string
}

// startBrowserLoad requests the site over HTTPS from n, through each of the nodes. Its clients use
// HTTP/1.1 and HTTP/2, with and without keep-alive. One client per protocol runs an endless
// download.
func startBrowserLoad(ctx context.Context, n *fleet.Node, site string, nodes []*fleet.Node) *browserLoad {
	const perKind = 3
	c := new(browserLoad)
	c.stopped, c.stop = context.WithCancel(ctx)
	trust := trustedRoots(ctx, n)
	for _, node := range nodes {
		address := net.JoinHostPort(node.Address().String(), "443")
		for _, protocol := range []string{"HTTP/1.1", "HTTP/2.0"} {
			browser := func(keeps bool) *http.Client {
				of := &http.Transport{DisableKeepAlives: !keeps, TLSClientConfig: &tls.Config{RootCAs: trust}, Protocols: new(http.Protocols),
					DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
						return n.DialContext(ctx, network, address)
					}}
				of.Protocols.SetHTTP1(protocol == "HTTP/1.1")
				of.Protocols.SetHTTP2(protocol == "HTTP/2.0")
				return &http.Client{Transport: of}
			}
			client := fmt.Sprintf("%s at %s", protocol, node.Name)
			for range perKind {
				c.browsers.Go(func() { c.browse(browser(true), client+", connection kept", site) })
			}
			// Only one, because TLS handshakes take CPU from the upgrade and from parallel tests.
			c.browsers.Go(func() { c.browse(browser(false), client+", new connection", site) })
			c.browsers.Go(func() { c.download(browser(true), client+", download", site+"download") })
		}
	}
	return c
}

// browse requests the page repeatedly.
func (l *browserLoad) browse(browser *http.Client, client, page string) {
	defer browser.CloseIdleConnections()
	for l.stopped.Err() == nil {
		start := time.Now()
		err := l.fetch(browser, page)
		l.record(client, start, err)
		select {
		case <-time.After(loadInterval):
		case <-l.stopped.Done():
		}
	}
}

// fetch reads a whole page, even if the load is stopped meanwhile.
func (l *browserLoad) fetch(browser *http.Client, page string) error {
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	response, err := get(ctx, browser, page)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

// download reads one response until the load is stopped.
func (l *browserLoad) download(browser *http.Client, client, page string) {
	start := time.Now()
	ctx, cancel := context.WithCancel(l.stopped)
	defer cancel()
	stalled := time.AfterFunc(loadTimeout, cancel)
	defer stalled.Stop()
	response, err := get(ctx, browser, page)
	if err == nil {
		defer response.Body.Close()
		piece := make([]byte, 64<<10)
		for err == nil {
			var n int
			n, err = response.Body.Read(piece)
			stalled.Reset(loadTimeout)
			l.mu.Lock()
			l.read += int64(n)
			l.mu.Unlock()
		}
	}
	if l.stopped.Err() == nil {
		l.record(client, start, fmt.Errorf("it ended: %w", err))
	}
}

// get returns the response, or an error unless its status is 200.
func get(ctx context.Context, browser *http.Client, page string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
	if err != nil {
		return nil, err
	}
	response, err := browser.Do(request)
	if err == nil && response.StatusCode != http.StatusOK {
		response.Body.Close()
		err = errors.New(response.Status)
	}
	return response, err
}

func (l *browserLoad) record(client string, start time.Time, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	took := time.Since(start)
	l.requests++
	l.maxLatency = max(l.maxLatency, took)
	if err != nil {
		l.failed = append(l.failed, fmt.Sprintf("%s %s, after %v: %v", start.UTC().Format(time.TimeOnly), client, took.Round(time.Millisecond), err))
	}
}

// startLoad implements the command startload.
func (e *multiHostEnv) startLoad(args []string) error {
	var nodes []*fleet.Node
	for _, name := range args[3:] {
		nodes = append(nodes, e.node(name))
	}
	c := startBrowserLoad(context.Background(), e.node(args[1]), args[2], nodes)
	e.loads[args[0]] = c
	return nil
}

// stopLoad stops a load, and fails if any request failed.
func (e *multiHostEnv) stopLoad(args []string) error {
	c := e.loads[args[0]]
	if c == nil {
		return fmt.Errorf("there is no crowd %s", args[0])
	}
	c.stop()
	c.browsers.Wait()
	e.ts.Logf("%d requests, the longest took %v; %d MB of downloads", c.requests, c.maxLatency.Round(time.Millisecond), c.read>>20)
	if len(c.failed) > 0 {
		return fmt.Errorf("%d of %d requests failed:\n%s", len(c.failed), c.requests, strings.Join(c.failed[:min(len(c.failed), 20)], "\n"))
	}
	return nil
}
