// This file implements the ingress's active health checks of backends.

package ingress

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	healthCheckTick     = 100 * time.Millisecond // how often to look for checks that are due
	maxConcurrentChecks = 64
	maxCheckBody        = 64 << 10 // bytes of a response
)

// runHealthChecks checks the backends of services whose tags configure an ingress health check,
// until ctx is done. An unhealthy backend gets no requests while another one is available.
func (p *process) runHealthChecks(ctx context.Context) {
	var checks sync.WaitGroup
	defer checks.Wait()
	slots := make(chan struct{}, maxConcurrentChecks)
	due := map[*backend]time.Time{}
	ticker := time.NewTicker(healthCheckTick)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		replaced := p.table.Load().replaced
		checked := p.checkedBackends()
		if len(checked) == 0 { // only a new configuration can add one
			select {
			case <-replaced:
			case <-ctx.Done():
			}
		}
		next := map[*backend]time.Time{}
		now := time.Now()
		for e, s := range checked {
			if next[e] = due[e]; now.Before(due[e]) {
				continue
			}
			select {
			case slots <- struct{}{}:
				next[e] = now.Add(s.Health.Interval)
				checks.Go(func() {
					e.runHealthCheck(ctx, s)
					<-slots
				})
			default: // no free slot; retry on the next tick
			}
		}
		due = next
	}
}

// checkedBackends returns the backends that have a health check, with their services.
func (p *process) checkedBackends() map[*backend]route.Service {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	all := map[*backend]route.Service{}
	for _, pool := range p.pools {
		if l := pool.current.Load(); l.Health != nil {
			for _, e := range l.backends {
				all[e] = l.Service
			}
		}
	}
	return all
}

// runHealthCheck checks the backend once. A failure ejects it until the next check has finished.
func (b *backend) runHealthCheck(ctx context.Context, s route.Service) {
	until := time.Now().Add(s.Health.Interval + 2*s.Health.Timeout)
	ctx, cancel := context.WithTimeout(ctx, s.Health.Timeout)
	defer cancel()
	switch {
	case isHealthy(ctx, b, s):
		if b.unhealthy.Swap(false) {
			b.ejectedUntil.Store(0)
		}
	case ctx.Err() != context.Canceled:
		b.unhealthy.Store(true)
		b.ejectedUntil.Store(until.UnixNano())
	}
}

func isHealthy(ctx context.Context, e *backend, s route.Service) bool {
	h := s.Health
	scheme := cmp.Or(h.Scheme, s.Scheme, "http")
	transport := transports[scheme]
	to, err := url.Parse(h.Path)
	if err != nil || transport == nil {
		return false
	}
	to.Scheme, to.Host = scheme, e.address
	if scheme == "h2c" {
		to.Scheme = "http"
	}
	if h.Port != 0 {
		to.Host = net.JoinHostPort(e.Address.Addr().String(), strconv.Itoa(int(h.Port)))
	}
	r, err := http.NewRequestWithContext(ctx, cmp.Or(h.Method, http.MethodGet), to.String(), nil)
	if err != nil {
		return false
	}
	r.Host = h.Hostname
	setHeaders(r.Header, h.Headers)
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	io.Copy(io.Discard, io.LimitReader(resp.Body, maxCheckBody)) // drain, so that the connection is reused
	if h.Status != 0 {
		return resp.StatusCode == h.Status
	}
	return resp.StatusCode >= 200 && resp.StatusCode < 400
}
