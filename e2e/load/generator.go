package load

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/internal/timeutil"
)

// generator is the configuration of the load generator.
type generator struct {
	name    string // DNS name of the service
	rate    int    // requests per second
	timeout time.Duration
	file    string // where to write the report
	steady  string // the task group that must serve the download
}

// clients is the number of clients of each kind.
const clients = 16

// requestsPerChunk scales the download with the request rate: 1.6 MB per second at 1,000 requests.
const requestsPerChunk = 10

// client is a minimal HTTP client, so that 1,000 requests per second leave CPU for the servers.
type client struct {
	kind      string
	gen       *generator
	resolve   func(context.Context) (netip.Addr, error)
	keepAlive bool
	mu        sync.Mutex
	idle      []*httpConn // keep-alive connections
}

// httpConn is an HTTP/1.1 connection.
type httpConn struct {
	net.Conn
	from  *bufio.Reader
	since time.Time
}

// run sends requests until ctx is cancelled, and then waits for the outstanding ones.
func (g generator) run(ctx context.Context) error {
	var all []*client
	for range clients {
		all = append(all, &client{kind: "asks for the name each time", gen: &g, resolve: g.resolve},
			&client{kind: "remembers the address", gen: &g, resolve: (&dnsCache{name: g.name}).resolve},
			&client{kind: "keeps its connection", gen: &g, resolve: g.resolve, keepAlive: true})
	}
	rec := &recorder{report: Report{Begun: time.Now()}}
	url := fmt.Sprintf("http://%s/download?interval=%v", g.name, requestsPerChunk*time.Second/time.Duration(g.rate))
	var open sync.WaitGroup
	open.Go(func() { g.download(ctx, rec, url) })
	written := time.Now()
	for i := 0; ; i++ {
		due := rec.report.Begun.Add(time.Duration(i) * time.Second / time.Duration(g.rate))
		if wait := time.Until(due); wait > 0 {
			timeutil.Sleep(ctx, wait)
		}
		if ctx.Err() != nil {
			break
		}
		late := time.Since(due)
		open.Go(func() { all[i%len(all)].request(rec, late) })
		if time.Since(written) > time.Second/2 {
			written = time.Now()
			open.Go(func() { _ = rec.write(g.file) }) // only the final write matters
		}
	}
	open.Wait()
	return rec.write(g.file)
}

// resolve uses the system's resolver.
func (g generator) resolve(ctx context.Context) (netip.Addr, error) {
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", g.name)
	if err != nil {
		return netip.Addr{}, err
	}
	return all[0].Unmap(), nil
}

// request sends one request and records its outcome.
func (c *client) request(rec *recorder, late time.Duration) {
	start := time.Now()
	rec.change(func(r *Report) { r.Sent++; r.Late = max(r.Late, late) })
	connected, err := c.exchange(start.Add(c.gen.timeout))
	took := time.Since(start)
	rec.change(func(r *Report) {
		if err != nil {
			r.Failures = append(r.Failures, Failure{Client: c.kind, Sent: start, After: took, Connected: connected, Reason: reason(err)})
			return
		}
		r.Answered++
		r.Longest = max(r.Longest, took)
		i := 0
		for i < len(latencyBuckets) && took > latencyBuckets[i] {
			i++
		}
		r.Waits[i]++
		if took > slowThreshold {
			r.Slow = append(r.Slow, start)
		}
	})
}

// exchange sends a request and reads the response. If the server has just closed a keep-alive
// connection, it retries on another, as every HTTP client does for idempotent requests.
func (c *client) exchange(until time.Time) (connected time.Time, err error) {
	for {
		l := c.takeIdle()
		again := l != nil
		if l == nil {
			if l, err = c.dial(until); err != nil {
				return connected, err
			}
		}
		_ = l.SetDeadline(until)
		err = l.fetch(c.gen.name, c.keepAlive)
		if err == nil && c.keepAlive {
			c.mu.Lock()
			c.idle = append(c.idle, l)
			c.mu.Unlock()
			return l.since, nil
		}
		l.Close()
		if !again || !errors.Is(err, errClosed) {
			return l.since, err
		}
	}
}

func (c *client) takeIdle() *httpConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.idle) == 0 {
		return nil
	}
	l := c.idle[len(c.idle)-1]
	c.idle = c.idle[:len(c.idle)-1]
	return l
}

func (c *client) dial(until time.Time) (*httpConn, error) {
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	at, err := c.resolve(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := (&net.Dialer{KeepAlive: -1}).DialContext(ctx, "tcp", netip.AddrPortFrom(at, 80).String())
	if err != nil {
		return nil, err
	}
	if !c.keepAlive {
		_ = conn.(*net.TCPConn).SetLinger(0) // TIME_WAIT would exhaust the ports
	}
	return &httpConn{conn, bufio.NewReaderSize(conn, 512), time.Now()}, nil
}

// errClosed means that the server closed the connection before it responded.
var errClosed = errors.New("closed without a response")

func (c *httpConn) fetch(host string, keep bool) error {
	header := "\r\n\r\n"
	if !keep {
		header = "\r\nConnection: close\r\n\r\n"
	}
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: "+host+header); err != nil {
		return fmt.Errorf("%w: %w", errClosed, err)
	}
	if _, err := c.from.Peek(1); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		return fmt.Errorf("%w: %w", errClosed, err)
	}
	response, err := http.ReadResponse(c.from, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return fmt.Errorf("read response body: %w", err)
	}
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

// reason returns the error's cause without addresses, so that equal causes can be counted.
func reason(err error) string {
	for _, known := range []syscall.Errno{syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.EADDRNOTAVAIL, syscall.EPIPE} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return "no answer in time"
	}
	text := err.Error()
	return text[strings.LastIndex(text, ": ")+1:]
}

// download keeps one download open until ctx is cancelled.
func (g generator) download(ctx context.Context, rec *recorder, url string) {
	fail := func(err error) {
		if ctx.Err() == nil {
			rec.change(func(r *Report) { r.Download.Failed = fmt.Sprintf("%s: %v", time.Now().Format(time.TimeOnly), err) })
		}
	}
	for ctx.Err() == nil {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			fail(err)
			return
		}
		response, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
		if err != nil {
			fail(err)
			return
		}
		from := response.Header.Get(fromHeader)
		if !strings.Contains(from, " of "+g.steady+" ") { // this allocation will be replaced, so retry
			response.Body.Close()
			continue
		}
		rec.change(func(r *Report) { r.Download.From = from })
		buffer, last := make([]byte, chunkSize), time.Now()
		for {
			n, err := response.Body.Read(buffer)
			pause := time.Since(last)
			last = last.Add(pause)
			rec.change(func(r *Report) { r.Download.Bytes += int64(n); r.Download.Pause = max(r.Download.Pause, pause) })
			if err != nil {
				fail(err)
				response.Body.Close()
				return
			}
		}
	}
}

// dnsCache is a client's cache for one name.
type dnsCache struct {
	name  string
	mu    sync.Mutex
	at    netip.Addr
	until time.Time
}

// resolve returns the cached address, and queries again when its TTL has expired.
func (c *dnsCache) resolve(ctx context.Context) (netip.Addr, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.until) {
		return c.at, nil
	}
	system, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		return c.at, err
	}
	servers := slices.Repeat(system.Servers, system.Attempts) // a query can be lost with the agent that has read it
	resolver := dns.Client{Timeout: time.Duration(system.Timeout) * time.Second}
	for _, server := range servers {
		var reply *dns.Msg
		if reply, _, err = resolver.ExchangeContext(ctx, new(dns.Msg).SetQuestion(dns.Fqdn(c.name), dns.TypeA), net.JoinHostPort(server, system.Port)); err != nil {
			continue
		}
		for _, record := range reply.Answer {
			if a, ok := record.(*dns.A); ok {
				c.at, _ = netip.AddrFromSlice(a.A.To4())
				c.until = time.Now().Add(time.Duration(a.Hdr.Ttl) * time.Second)
				return c.at, nil
			}
		}
		err = fmt.Errorf("%s has no address", c.name)
	}
	return c.at, fmt.Errorf("resolve: %w", err)
}
