package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// Config is what the process has to know before an agent speaks to it.
type Config struct {
	Dir     string // its own, where nobody else writes; its agent finds it there
	Version string // of the program, for State
	Log     *slog.Logger

	ready  func() // called once an agent can speak to it; may be nil
	limits limits // the zero value: the usual ones
}

// process is all of it.
type process struct {
	Config
	startTime time.Time
	table     atomic.Pointer[routingTable]
	pending   pendingSet
	unmatched requestStats // requests that no router takes

	accessLog   accessLog
	open        atomic.Int64    // clients' connections
	clientConns inflightLimiter // those of each client

	connCtx      context.Context  // of connections
	httpsPort    atomic.Uint32    // the port of the first entry for it; 0: there is none
	fallbackCert *tls.Certificate // for names without one
	certMisses   sync.Map         // names whose certificate did not come in time, and when that was
	tlsConfig    *tls.Config
	server       *http.Server // of all entries
	queue        *connQueue   // what it accepts
	conns        sync.WaitGroup

	configMu         sync.Mutex // held while a feed is taken in
	lastConfig       Feed
	configuredAt     time.Time
	listeners        []*portListener
	pools            map[string]*backendPool
	routeStats       map[string]*requestStats // by router
	rateLimiters     map[string]*rateLimiter  // by router and middleware, as crowds
	inflightLimiters map[string]*inflightLimiter

	authCache *authCache
	dnsServer atomic.Pointer[string] // Feed.Names

	inherited  map[string]socket // by key of their entries, until the first feed has taken them
	oldProcess *handoverPeer     // the process whose place this one has; nil: there was none
	newProcess *handoverPeer     // the one that has this one's place; set before leaving is closed
	handedOver chan struct{}     // closed when another process has taken the place of this one
	replaced   atomic.Bool
}

// Serve serves what it is fed until ctx ends.
func Serve(ctx context.Context, c Config) error {
	if os.Getenv("GOGC") == "" { // a tenth more requests for some megabytes
		debug.SetGCPercent(400)
		debug.SetMemoryLimit(memoryLimit())
	}
	p, err := newProcess(c)
	if err == nil {
		err = p.run(ctx)
	}
	if err != nil {
		return fmt.Errorf("run ingress: %w", err)
	}
	return nil
}

func newProcess(c Config) (*process, error) {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.limits == (limits{}) {
		c.limits = defaultLimits()
	}
	p := &process{Config: c, handedOver: make(chan struct{}), clientConns: inflightLimiter{counts: map[string]int{}}, startTime: time.Now(), queue: newConnQueue(), pools: map[string]*backendPool{}, routeStats: map[string]*requestStats{}, pending: newPendingSet(),
		rateLimiters: map[string]*rateLimiter{}, inflightLimiters: map[string]*inflightLimiter{}, authCache: newAuthCache()}
	fallback, err := newFallbackCert()
	if err != nil {
		return nil, err
	}
	p.fallbackCert = fallback
	p.tlsConfig = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: p.getCertificate, NextProtos: []string{"h2", "http/1.1", acmeALPNProtocol}}
	p.server = p.newServer()
	p.table.Store(p.compile(Feed{}, &routingTable{replaced: make(chan struct{})}))
	return p, nil
}

func (p *process) run(ctx context.Context) error {
	connCtx, cancelConns := context.WithCancel(context.Background())
	defer cancelConns()
	p.connCtx = connCtx
	var wg sync.WaitGroup
	defer wg.Wait()
	defer p.queue.Close()
	wg.Go(func() { p.server.Serve(p.queue) })
	if err := p.takeOver(ctx); err != nil {
		return err
	}
	control, err := p.openControlSocket()
	if err != nil {
		p.shutdown()
		return err
	}
	serving, stop := context.WithCancel(ctx)
	defer stop()
	controlServer := &http.Server{Handler: p.controlHandler(serving), ReadHeaderTimeout: headerTimeout, ErrorLog: slog.NewLogLogger(p.Log.Handler(), slog.LevelDebug)}
	defer controlServer.Close()
	wg.Go(func() { controlServer.Serve(control) })
	wg.Go(func() { p.accessLog.run(connCtx) })
	wg.Go(func() { p.runHealthChecks(connCtx) })
	if p.ready != nil {
		p.ready()
	}
	p.runMaintenance(ctx)
	stop()
	if p.replaced.Load() {
		p.drain(ctx)
	}
	p.shutdown()
	cancelConns()
	p.conns.Wait()
	return nil
}

// openControlSocket opens the socket for agents, in the place of the process before if there is one.
func (p *process) openControlSocket() (*net.UnixListener, error) {
	return listenControl(p.Dir, func() error {
		if p.oldProcess == nil {
			return nil
		}
		if err := p.oldProcess.confirmTakeover(); err != nil {
			return fmt.Errorf("take over from the running ingress: %w", err)
		}
		return nil
	})
}

// shutdown closes all ports, and waits a moment for what is under way.
func (p *process) shutdown() {
	p.configMu.Lock()
	for _, e := range p.listeners {
		e.close()
	}
	p.oldProcess.close()
	p.configMu.Unlock()
	last, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if err := p.server.Shutdown(last); errors.Is(err, context.DeadlineExceeded) {
		p.server.Close()
	}
}

// runMaintenance opens ports again that could not be opened, and closes links that nobody uses, until ctx ends or another process has the place of this one.
func (p *process) runMaintenance(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			p.configMu.Lock()
			for _, pool := range p.pools {
				for _, e := range pool.current.Load().backends {
					e.idleConns.closeIdleBefore(time.Now().Add(-upstreamIdleTimeout))
				}
			}
			for _, e := range p.listeners {
				if !p.replaced.Load() {
					e.listen()
				}
			}
			p.configMu.Unlock()
		case <-p.handedOver:
			return
		case <-ctx.Done():
			return
		}
	}
}

// applyConfig serves f from now on.
func (p *process) applyConfig(f Feed) {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	p.applyConfigLocked(f)
}

var errReplaced = errors.New("another process has just taken over")

// applyAgentConfig is feed for an agent: it has to speak to the process that accepts connections.
func (p *process) applyAgentConfig(f Feed) error {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	if p.replaced.Load() {
		return errReplaced
	}
	p.applyConfigLocked(f)
	return nil
}

func (p *process) applyConfigLocked(f Feed) {
	for name, s := range f.Table.Services {
		if p.pools[name] == nil {
			p.pools[name] = newBackendPool(name)
		}
		p.pools[name].update(s)
	}
	before := p.table.Load()
	p.table.Store(p.compile(f, before))
	close(before.replaced)
	for name, pool := range p.pools {
		if _, ok := f.Table.Services[name]; !ok {
			pool.update(route.Service{})
			if time.Since(pool.current.Load().emptySince) >= replacementTimeout { // else requests wait for what may come in its place
				delete(p.pools, name)
			}
		}
	}
	p.lastConfig, p.configuredAt = f, time.Now()
	p.dnsServer.Store(&f.Names)
	p.accessLog.setPath(f.AccessLog)
	if !p.replaced.Load() {
		p.setListeners(f.Entries)
	}
	p.oldProcess.forwardConfig(f)
}

// applyInheritedConfig serves what the process before has served, at the same sockets.
func (p *process) applyInheritedConfig(f Feed) {
	old := p.oldProcess
	p.oldProcess = nil // it knows
	p.applyConfig(f)
	p.oldProcess = old
	for _, s := range p.inherited {
		s.Close()
	}
	p.inherited = nil
}
