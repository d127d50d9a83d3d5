// This file implements the lifecycle of the ingress process, and applies configuration updates.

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

// Config is the startup configuration of the ingress process.
type Config struct {
	Dir     string // directory of the control socket; no other user may write to it
	Version string // version of the binary, reported in State
	Log     *slog.Logger

	ready  func() // called once the control socket is open; may be nil
	limits limits // the zero value selects the defaults
}

// process is the state of the ingress process.
type process struct {
	Config
	startTime time.Time
	table     atomic.Pointer[routingTable]
	pending   pendingSet
	unmatched requestStats // requests that match no route

	accessLog   accessLog
	open        atomic.Int64    // open client connections
	clientConns inflightLimiter // open connections per client

	connCtx      context.Context  // canceled to close all connections
	httpPort     atomic.Uint32    // port of the first HTTP listener; 0 if there is none
	httpsPort    atomic.Uint32    // port of the first HTTPS listener; 0 if there is none
	fallbackCert *tls.Certificate // served for names without a certificate
	certMisses   sync.Map         // by name: when the wait for its certificate timed out
	tlsConfig    *tls.Config
	server       *http.Server // shared by all listeners
	queue        *connQueue   // passes connections to server
	conns        sync.WaitGroup

	configMu         sync.Mutex // held while a configuration is applied
	lastConfig       RoutingConfig
	configID         uint64 // of lastConfig, if an update set it
	rules            route.RuleCache
	configuredAt     time.Time
	listeners        []*portListener
	pools            map[string]*backendPool
	routeStats       map[string]*requestStats // by router name
	rateLimiters     map[string]*rateLimiter  // by router and middleware, like inflightLimiters
	inflightLimiters map[string]*inflightLimiter

	authCache *authCache
	dnsServer atomic.Pointer[string] // from the configuration's Names field

	inherited  map[string]socket // by socketKey, until the first configuration is applied
	oldProcess *handoverPeer     // the process that this one replaced; nil if there was none
	newProcess *handoverPeer     // the replacing process; set before handedOver is closed
	handedOver chan struct{}     // closed when another process has taken over
	replaced   atomic.Bool
}

// Serve runs the ingress until ctx is done, or until it has handed over to a new process and
// drained its connections.
func Serve(ctx context.Context, c Config) error {
	if os.Getenv("GOGC") == "" { // 10% more throughput for a few megabytes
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
	p.table.Store(p.compile(RoutingConfig{}, &routingTable{replaced: make(chan struct{})}))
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

// openControlSocket opens the control socket, and confirms the takeover to the old process if there
// is one.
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

// shutdown closes all ports and waits briefly for in-flight requests.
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

// releaseDelay is how long the routes must be unchanged before unused memory is returned to the kernel.
// Route changes can grow the heap to 16 MB, and the runtime would keep that memory.
const releaseDelay = 10 * time.Second

// runMaintenance retries ports that could not be opened, closes idle upstream connections and releases
// memory, until ctx is done or another process takes over.
func (p *process) runMaintenance(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	var releasedFor time.Time // the configuration after which memory was last released
	for {
		select {
		case <-ticker.C:
			p.configMu.Lock()
			configuredAt := p.configuredAt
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
			if configuredAt != releasedFor && time.Since(configuredAt) > releaseDelay {
				releasedFor = configuredAt
				debug.FreeOSMemory()
			}
		case <-p.handedOver:
			return
		case <-ctx.Done():
			return
		}
	}
}

// applyConfig makes f the current configuration.
func (p *process) applyConfig(f RoutingConfig) {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	p.applyConfigLocked(f)
}

var errReplaced = errors.New("another process has just taken over")

// applyAgentConfig is applyConfig for updates from the agent. It fails after a handover, because
// the agent must configure the process that accepts connections.
func (p *process) applyAgentConfig(f RoutingConfig) error {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	if p.replaced.Load() {
		return errReplaced
	}
	p.applyConfigLocked(f)
	return nil
}

func (p *process) applyConfigLocked(f RoutingConfig) {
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
			if time.Since(pool.current.Load().emptySince) >= replacementTimeout { // until then, requests wait for a replacement backend
				delete(p.pools, name)
			}
		}
	}
	p.lastConfig, p.configID, p.configuredAt = f, 0, time.Now()
	p.dnsServer.Store(&f.Names)
	p.accessLog.setPath(f.AccessLog)
	if !p.replaced.Load() {
		p.setListeners(f.Entries)
	}
	p.oldProcess.forwardConfig(f)
}

// applyInheritedConfig applies the old process's configuration, using the inherited sockets.
func (p *process) applyInheritedConfig(f RoutingConfig) {
	old := p.oldProcess
	p.oldProcess = nil // do not send the configuration back
	p.applyConfig(f)
	p.oldProcess = old
	for _, s := range p.inherited {
		s.Close()
	}
	p.inherited = nil
}
