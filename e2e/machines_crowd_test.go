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
	// crowdRest is between two requests of a browser, so that those who answer have room on this machine.
	crowdRest = 200 * time.Millisecond
	// crowdPatience is how long a browser waits for an answer, or for the next piece of a download.
	crowdPatience = 15 * time.Second
)

// crowd is many browsers that ask the same site until they are dismissed.
type crowd struct {
	dismissed context.Context
	dismiss   context.CancelFunc
	browsers  sync.WaitGroup

	mu      sync.Mutex // guards what follows
	asked   int
	read    int64 // bytes of downloads
	longest time.Duration
	failed  []string
}

// gatherCrowd has browsers on the machine ask for pages of the site by HTTPS at each of the nodes: by HTTP/1.1 and by HTTP/2, some on a connection that they keep and some
// on a new one each time, and one of each protocol downloads something without an end.
func gatherCrowd(ctx context.Context, n *fleet.Node, site string, nodes []*fleet.Node) *crowd {
	const alike = 3
	c := new(crowd)
	c.dismissed, c.dismiss = context.WithCancel(ctx)
	trust := trusted(ctx, n)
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
			who := fmt.Sprintf("%s at %s", protocol, node.Name)
			for range alike {
				c.browsers.Go(func() { c.browse(browser(true), who+", connection kept", site) })
			}
			// Only one, because TLS handshakes take CPU from the upgrade and from parallel tests.
			c.browsers.Go(func() { c.browse(browser(false), who+", new connection", site) })
			c.browsers.Go(func() { c.download(browser(true), who+", download", site+"download") })
		}
	}
	return c
}

// browse asks for the page again and again.
func (c *crowd) browse(browser *http.Client, who, page string) {
	defer browser.CloseIdleConnections()
	for c.dismissed.Err() == nil {
		began := time.Now()
		err := c.ask(browser, page)
		c.note(who, began, err)
		select {
		case <-time.After(crowdRest):
		case <-c.dismissed.Done():
		}
	}
}

// ask reads a page whole, also when the crowd is dismissed meanwhile.
func (c *crowd) ask(browser *http.Client, page string) error {
	ctx, cancel := context.WithTimeout(context.Background(), crowdPatience)
	defer cancel()
	answer, err := get(ctx, browser, page)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	_, err = io.Copy(io.Discard, answer.Body)
	return err
}

// download reads one answer until the crowd is dismissed.
func (c *crowd) download(browser *http.Client, who, page string) {
	began := time.Now()
	ctx, cancel := context.WithCancel(c.dismissed)
	defer cancel()
	stalled := time.AfterFunc(crowdPatience, cancel)
	defer stalled.Stop()
	answer, err := get(ctx, browser, page)
	if err == nil {
		defer answer.Body.Close()
		piece := make([]byte, 64<<10)
		for err == nil {
			var n int
			n, err = answer.Body.Read(piece)
			stalled.Reset(crowdPatience)
			c.mu.Lock()
			c.read += int64(n)
			c.mu.Unlock()
		}
	}
	if c.dismissed.Err() == nil {
		c.note(who, began, fmt.Errorf("it ended: %w", err))
	}
}

// get has an answer with status 200.
func get(ctx context.Context, browser *http.Client, page string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
	if err != nil {
		return nil, err
	}
	answer, err := browser.Do(request)
	if err == nil && answer.StatusCode != http.StatusOK {
		answer.Body.Close()
		err = errors.New(answer.Status)
	}
	return answer, err
}

func (c *crowd) note(who string, began time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	took := time.Since(began)
	c.asked++
	c.longest = max(c.longest, took)
	if err != nil {
		c.failed = append(c.failed, fmt.Sprintf("%s %s, after %v: %v", began.UTC().Format(time.TimeOnly), who, took.Round(time.Millisecond), err))
	}
}

// crowd begins one.
func (s *site) crowd(args []string) error {
	var nodes []*fleet.Node
	for _, name := range args[3:] {
		nodes = append(nodes, s.node(name))
	}
	c := gatherCrowd(context.Background(), s.node(args[1]), args[2], nodes)
	s.crowds[args[0]] = c
	return nil
}

// disperse ends a crowd, of which nobody may have had to complain.
func (s *site) disperse(args []string) error {
	c := s.crowds[args[0]]
	if c == nil {
		return fmt.Errorf("there is no crowd %s", args[0])
	}
	c.dismiss()
	c.browsers.Wait()
	s.ts.Logf("%d requests, the longest took %v; %d MB of downloads", c.asked, c.longest.Round(time.Millisecond), c.read>>20)
	if len(c.failed) > 0 {
		return fmt.Errorf("%d of %d requests failed:\n%s", len(c.failed), c.asked, strings.Join(c.failed[:min(len(c.failed), 20)], "\n"))
	}
	return nil
}
