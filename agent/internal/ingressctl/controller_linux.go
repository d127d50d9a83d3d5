// This file starts the ingress proxy and keeps its configuration current.

package ingressctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/certificate"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/floating"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/agent/internal/daemon"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	// proxyIDPrefix starts the supervisor's IDs of proxy processes.
	proxyIDPrefix = "ingress/"
	// batchDelay is the minimum time between configuration updates, so that changes are batched.
	batchDelay = 20 * time.Millisecond
	// proxyStartTimeout is how long a new proxy may take to respond.
	proxyStartTimeout = 10 * time.Second
	// proxyExitTimeout is longer than a proxy waits for its last requests.
	proxyExitTimeout = 15 * time.Second
	// retryDelay is the delay after a failure of the proxy or of a query.
	retryDelay = time.Second
)

// Config configures a [Controller].
type Config struct {
	Agent       *config.Agent
	Self        cluster.ID
	Dir         string // for the proxy's socket and log, and the caches of certificates and routes
	Version     string // of this binary; a proxy of another version is replaced
	DNSAddress  string // the DNS server that the proxy uses; empty if the node has none
	Supervisor  *supervise.Client
	API         *api.Client // authenticated as this node
	Directory   *peers.Directory
	Address     func() netip.Addr // returns the address at which external clients reach this node
	Changed     chan<- struct{}   // gets a non-blocking send when VirtualIP changes
	JoinOverlay func()            // called when NeedsOverlay becomes true; must not block, and may be nil
	HasLeft     func() bool       // reports whether the node has left the cluster
	Clock       *hostclock.Clock
	Logger      *slog.Logger
	// SetAttributes changes the node's attributes; "" removes one. Only a [Manager] calls it.
	SetAttributes func(map[string]string)

	defaultDomain string // "" if there is none
	configured    func() // called after the proxy has received a configuration; may be nil
}

// Controller configures the proxy process through which external clients reach services.
type Controller struct {
	cfg          Config
	drained      atomic.Bool // the node is draining or drained; watched only with a virtual IP
	proxy        ingress.Client
	certificates *certificate.Manager
	vip          atomic.Pointer[floating.Address] // nil without a virtual IP
	idle         idleServices
	wakeRequests sync.WaitGroup // scale-up requests in flight
	needsOverlay atomic.Bool    // a backend has only an overlay address

	// Only syncLoop uses these.
	tagCache    route.TagCache
	ruleCache   route.RuleCache
	hasTable    bool
	tableOffers []route.TaggedService // from which table was built

	mu           sync.Mutex // guards the fields below
	table        route.Table
	problems     []route.Problem
	authProblems []route.Problem // see resolveAuth
}

// removeLeftovers stops the proxy and removes its directory, if there is one. It logs errors.
func removeLeftovers(ctx context.Context, supervisor *supervise.Client, dir string, logger *slog.Logger) {
	if _, err := os.Stat(dir); err != nil {
		return
	}
	exitCtx, cancel := context.WithTimeout(ctx, proxyExitTimeout) // the supervisor writes to the directory when the proxy exits
	defer cancel()
	if err := errors.Join(daemon.Stop(ctx, supervisor, proxyIDPrefix), daemon.AwaitExit(exitCtx, supervisor, proxyIDPrefix), os.RemoveAll(dir)); err != nil && ctx.Err() == nil {
		logger.Warn("cannot stop the previous ingress proxy", "err", err)
	}
}

// New creates the ingress directory and returns a controller that is ready to run.
func New(cfg Config) (*Controller, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("run ingress: %w", err)
	}
	return &Controller{
		cfg:   cfg,
		proxy: ingress.Client{Dir: cfg.Dir},
		idle:  idleServices{known: make(chan struct{}), changed: make(chan struct{}, 1)},
		certificates: certificate.New(certificate.Config{
			Settings: certificateSettings(&cfg.Agent.Ingress), Node: cfg.Self.String(), Clock: cfg.Clock, Logger: cfg.Logger,
			Store:    &certificateStore{client: cfg.API, node: cfg.Self, file: filepath.Join(cfg.Dir, "certificates.json"), log: cfg.Logger},
			Resolver: net.DefaultResolver, HostResolvers: nodedns.Upstreams(),
			Addresses: func() []netip.Addr { return cfg.Directory.Catalog().Ingresses() },
		}),
	}, nil
}

// NeedsOverlay reports whether a backend has only an overlay address. It is false for a nil
// controller.
func (c *Controller) NeedsOverlay() bool { return c != nil && c.needsOverlay.Load() }

// Run keeps the proxy running and configured until ctx is done. The proxy keeps serving afterwards,
// unless the node has left the cluster.
func (c *Controller) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	defer func() {
		if !c.cfg.HasLeft() {
			return
		}
		cleanupCtx, cancel := context.WithTimeout(context.Background(), proxyStartTimeout) // a node that left must not serve the cluster's routes or keep its keys
		defer cancel()
		if err := errors.Join(daemon.Stop(cleanupCtx, c.cfg.Supervisor, proxyIDPrefix), os.RemoveAll(c.cfg.Dir)); err != nil {
			c.cfg.Logger.Warn("cannot stop the ingress proxy", "err", err)
		}
	}()
	c.idle.cached = c.loadRouteCache()
	group.Go(func() error { return c.certificates.Run(ctx) })
	group.Go(func() error { return c.runVirtualIP(ctx) })
	group.Go(func() error { return c.watchIdleServices(ctx) })
	group.Go(func() error {
		c.cfg.Directory.AwaitKnown(ctx, peers.StartupTimeout) // do not drop the routes of nodes that gossip has not reported yet
		return c.syncLoop(ctx)
	})
	return group.Wait()
}

// certificateSettings converts the certificate settings of the ingress block.
func certificateSettings(c *config.Ingress) certificate.Settings {
	s := certificate.Settings{Inside: append([]string{dns.Zone}, c.Domains...)}
	for _, name := range slices.Sorted(maps.Keys(c.Certificates)) {
		s.Given = append(s.Given, certificate.Files{Certificate: c.Certificates[name].CertFile, Key: c.Certificates[name].KeyFile})
	}
	if a := c.ACME; a.Enabled.On() {
		s.ACME = &certificate.ACME{Authority: a.Authority, AuthorityCA: a.AuthorityCA, Email: a.Email, Challenge: a.Challenge, Hook: a.Hook, KeyID: a.KeyID, HMAC: a.HMAC,
			Profile: a.Profile, PropagationTimeout: a.PropagationTimeout, Resolvers: a.Resolvers, IgnoreCNAME: a.IgnoreCNAME}
	}
	return s
}

// syncLoop pushes the configuration on every change. It starts a new proxy if there is none, or if
// it runs another version.
func (c *Controller) syncLoop(ctx context.Context) error {
	exited := make(chan struct{}, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.watchProxy(ctx, exited) })
	select {
	case <-c.certificates.Loaded(): // a running proxy must not lose its certificates
	case <-ctx.Done():
		return nil
	}
	c.awaitIdleServices(ctx)
	updater := ingress.Updater{Client: c.proxy}
	ticker := time.NewTicker(10 * time.Second)
	defer ticker.Stop()
	for ctx.Err() == nil {
		changed, start := c.cfg.Directory.Changed(), time.Now()
		next := c.buildConfig()
		took := time.Since(start)
		if !updater.Has(next) {
			if err := c.pushConfig(ctx, &updater, next); err != nil {
				if ctx.Err() == nil {
					c.cfg.Logger.Warn("ingress is not serving traffic", "err", err)
				}
				updater.Reset()
				timeutil.Sleep(ctx, retryDelay)
				continue
			}
			if c.cfg.configured != nil {
				c.cfg.configured()
			}
			select {
			case <-exited: // stale signal from the previous proxy; watchProxy repeats it if needed
			default:
			}
		}
		select {
		case <-changed:
		case <-c.certificates.Changed():
		case <-c.idle.changed:
		case <-exited:
			c.cfg.Logger.Warn("ingress proxy exited; restarting it")
			updater.Reset()
		case <-ticker.C:
			if version, err := c.proxy.Version(ctx); err != nil || version != c.cfg.Version {
				updater.Reset()
			}
		case <-ctx.Done():
			return nil
		}
		timeutil.Sleep(ctx, max(batchDelay, 2*took)) // limits CPU use when thousands of services change constantly
	}
	return nil
}

// buildConfig returns the current configuration.
func (c *Controller) buildConfig() ingress.RoutingConfig {
	settings := &c.cfg.Agent.Ingress
	offers := c.offers()
	entries, names := configuredEntries(c.cfg.Agent)
	if !c.hasTable || !reflect.DeepEqual(offers, c.tableOffers) { // most changes of the directory affect no route
		c.buildTable(offers, names)
	}
	catalog := c.cfg.Directory.Catalog()
	c.mu.Lock()
	table := c.table
	table.Middlewares, c.authProblems = resolveAuth(table.Middlewares, c.idle.users, catalog)
	c.mu.Unlock()
	needsOverlay := hasOverlayBackend(catalog, c.cfg.Directory.Members(), table.Middlewares)
	if !c.needsOverlay.Swap(needsOverlay) && needsOverlay && c.cfg.JoinOverlay != nil {
		c.cfg.JoinOverlay()
	}
	entries = withServiceProtocols(settings, entries, table)
	f := ingress.RoutingConfig{Entries: entries, Table: table, Certificates: c.certificates.Certificates(), Challenges: c.certificates.Challenges(), Ordering: c.certificates.Ordering(), Signed: c.certificates.OnDemandDomains(), AccessLog: settings.AccessLog}
	f.Names, f.Validating = c.cfg.DNSAddress, c.certificates.Validating()
	for _, proxy := range settings.TrustedProxies {
		if addr, err := netip.ParseAddr(proxy); err == nil {
			f.Proxies = append(f.Proxies, netip.PrefixFrom(addr, addr.BitLen()))
		} else if prefix, err := netip.ParsePrefix(proxy); err == nil {
			f.Proxies = append(f.Proxies, prefix)
		}
	}
	return f
}

// buildTable replaces the routing table, and requests the certificates that it needs.
func (c *Controller) buildTable(offers []route.TaggedService, entries []string) {
	parts, problems := c.tagCache.Read(offers)
	table, conflicts := route.BuildTable(parts, entries)
	c.hasTable, c.tableOffers = true, offers
	c.mu.Lock()
	c.table, c.problems = table, append(problems, conflicts...)
	c.mu.Unlock()
	hosts, addrs := c.ruleCache.CertificateSubjects(table)
	for _, addr := range addrs {
		if c.certificates.OrdersAddress(addr) {
			hosts = append(hosts, addr.String())
		}
	}
	c.certificates.SetNames(hosts)
}

// hasOverlayBackend reports whether any backend has an address in the overlay range. Backends
// count before their checks pass, so that the tunnel is up for their first request.
func hasOverlayBackend(catalog *cluster.Catalog, members []cluster.Member, middlewares map[string]route.Middleware) bool {
	var ranges []netip.Prefix
	for _, m := range members {
		if m.Tunnel == nil {
			continue
		}
		ranges = lists.AppendUnique(ranges, m.Tunnel.Subnet.Range.Prefixes()...)
	}
	if len(ranges) == 0 {
		return false
	}
	inOverlay := func(backend netip.AddrPort) bool {
		return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(backend.Addr()) })
	}
	for e := range catalog.IngressEndpoints {
		if backend, ok := route.EndpointOf(&e.Endpoint); ok && inOverlay(backend.Address) {
			return true
		}
	}
	for _, m := range middlewares {
		if m.ForwardAuth != nil && m.ForwardAuth.Network != nil && slices.ContainsFunc(m.ForwardAuth.Network.Backends, inOverlay) {
			return true
		}
	}
	return false
}

// pushConfig sends a configuration to the proxy. It first starts a proxy if none of this version is
// running.
func (c *Controller) pushConfig(ctx context.Context, updater *ingress.Updater, next ingress.RoutingConfig) error {
	version, err := c.proxy.Version(ctx)
	if err != nil && !errors.Is(err, ingress.ErrNotRunning) {
		return err
	}
	if err != nil || version != c.cfg.Version {
		updater.Reset()
		if err := daemon.Start(ctx, c.cfg.Supervisor, proxyIDPrefix, c.cfg.Dir, []string{"ingress-process", c.cfg.Dir}); err != nil {
			return fmt.Errorf("start ingress proxy: %w", err)
		}
		if err := c.awaitProxy(ctx); err != nil {
			return err
		}
	}
	return updater.Update(ctx, next)
}

// awaitProxy waits until a proxy of this version responds.
func (c *Controller) awaitProxy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, proxyStartTimeout)
	defer cancel()
	for {
		version, err := c.proxy.Version(ctx)
		if err == nil && version == c.cfg.Version {
			return nil
		}
		if !timeutil.Sleep(ctx, batchDelay) {
			return fmt.Errorf("start ingress proxy: no response after %v, see %s: %w", proxyStartTimeout, filepath.Join(c.cfg.Dir, "log.0"), errors.Join(err, context.Cause(ctx)))
		}
	}
}

// watchProxy signals on exited when the proxy is gone. It also handles the proxy's requests for
// certificates and for scaling groups up from zero.
func (c *Controller) watchProxy(ctx context.Context, exited chan<- struct{}) {
	defer c.wakeRequests.Wait()
	lastWake := map[route.Group]time.Time{}
	for ctx.Err() == nil {
		needs, err := c.proxy.Pending(ctx)
		if err == nil || ctx.Err() != nil {
			if len(needs.Names) > 0 {
				c.mu.Lock()
				table := c.table
				c.mu.Unlock()
				alike := table.HostRegexpMatcher()
				c.certificates.RequestOnDemand(slices.DeleteFunc(needs.Names, func(name string) bool { return !alike(name) }))
			}
			c.wake(ctx, needs.Groups, lastWake)
			timeutil.Sleep(ctx, 5*batchDelay) // rate limit: unauthenticated clients can request any name
			continue
		}
		wakeup.Send(exited)
		timeutil.Sleep(ctx, retryDelay)
	}
}

// Metrics returns the metrics of the certificates, and of the proxy if it is running. It returns nil
// if the controller is nil.
func (c *Controller) Metrics() []figure.Sample {
	if c == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), retryDelay)
	defer cancel()
	all := certificate.Metrics(c.certificates.State())
	state, err := c.proxy.State(ctx)
	if err != nil {
		return all // the proxy is starting
	}
	return append(all, state.Metrics()...)
}

// ProxyState returns the proxy's statistics, or false if the controller is nil or the proxy does not
// respond.
func (c *Controller) ProxyState(ctx context.Context) (route.IngressState, bool) {
	if c == nil {
		return route.IngressState{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, retryDelay)
	defer cancel()
	state, err := c.proxy.State(ctx)
	return route.IngressState(state), err == nil
}

// Register adds the routes [api.IngressRead] and [api.IngressCount]. current returns nil while the
// node has no ingress.
func Register(mux *http.ServeMux, self cluster.ID, current func() *Controller) {
	handle := func(route api.Route, read func(context.Context, *Controller) (any, error)) {
		mux.HandleFunc("GET "+route.Path, func(w http.ResponseWriter, request *http.Request) {
			c := current()
			if c == nil {
				web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "read ingress: ingress is not enabled on node %s: run `cluster ingress enable`, which also names the nodes that it leaves out", self))
				return
			}
			value, err := read(request.Context(), c)
			if err != nil {
				web.WriteError(w, cluster.Errorf(cluster.CodeUnavailable, "%w", err))
				return
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(value) // fails only if the caller has disconnected
		})
	}
	handle(api.IngressCount, func(ctx context.Context, c *Controller) (any, error) { return c.proxy.Count(ctx) })
	handle(api.IngressRead, func(ctx context.Context, c *Controller) (any, error) {
		state, err := c.proxy.State(ctx)
		for _, e := range state.Entries {
			state.Blocked = append(state.Blocked, c.firewallBlocks(e)...)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		state.Problems = slices.Concat(c.problems, c.authProblems, state.Problems)
		state.Entries = append(c.virtualIPEntries(), state.Entries...)
		return state, err
	})
}
