package ingressctl

import (
	"bytes"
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
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	// ingressTask begins the IDs of the processes that serve.
	ingressTask = "ingress/"
	// ingressRest is between two feeds: what changes at once goes together.
	ingressRest = 20 * time.Millisecond
	// ingressStart is how long a process may take until it listens to the agent.
	ingressStart = 10 * time.Second
	// ingressRetry is how long the agent waits after a process has failed.
	ingressRetry = time.Second
)

// Config configures a [Controller].
type Config struct {
	Agent      *config.Agent
	Self       cluster.ID
	Dir        string // for the proxy's socket and log, and the certificate cache
	Version    string // of this binary; a proxy of another version is replaced
	DNSAddress string // the DNS server that the proxy uses; empty if the node has none
	Supervisor *supervise.Client
	API        *api.Client // authenticated as this node
	Directory  *peers.Directory
	Address    func() netip.Addr // returns the address at which external clients reach this node
	Changed    chan<- struct{}   // gets a non-blocking send when VirtualIP changes
	HasLeft    func() bool       // reports whether the node has left the cluster
	Logger     *slog.Logger
}

// Controller feeds the process by which people outside reach services.
type Controller struct {
	cfg          Config
	drained      atomic.Bool // the node is draining or drained; followed only with a virtual IP
	process      ingress.Client
	certificates *certificate.Keeper
	floating     atomic.Pointer[floating.Address] // nil: this node shares no address with others
	sleepers     sleepers
	waking       sync.WaitGroup // questions to begin groups
	readings     route.Readings // run's alone
	within       atomic.Bool    // it leads to instances whose only address is in the cluster's own network

	mu       sync.Mutex // guards what follows
	table    route.Table
	problems []route.Problem
}

// RemoveLeftovers stops the proxy of an earlier agent and removes its directory, if there is one.
// It logs errors.
func RemoveLeftovers(ctx context.Context, supervisor *supervise.Client, dir string, logger *slog.Logger) {
	if _, err := os.Stat(dir); err != nil {
		return
	}
	if err := errors.Join(daemon.Stop(ctx, supervisor, ingressTask), os.RemoveAll(dir)); err != nil && ctx.Err() == nil {
		logger.Warn("cannot stop the previous ingress proxy", "err", err)
	}
}

// New creates the ingress directory and returns a controller that is ready to run.
func New(cfg Config) (*Controller, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("run ingress: %w", err)
	}
	return &Controller{
		cfg:      cfg,
		process:  ingress.Client{Dir: cfg.Dir},
		sleepers: sleepers{known: make(chan struct{}), changed: make(chan struct{}, 1)},
		certificates: certificate.New(certificate.Config{
			Settings: certificateSettings(&cfg.Agent.Ingress), Node: cfg.Self.String(), Logger: cfg.Logger,
			Store:    &certificateStore{client: cfg.API, node: cfg.Self, file: filepath.Join(cfg.Dir, "certificates.json"), log: cfg.Logger},
			Resolver: net.DefaultResolver, Addresses: func() []netip.Addr { return cfg.Directory.Catalog().Ingresses() },
		}),
	}, nil
}

// NeedsOverlay reports whether a backend has only an overlay address. It is false for a nil
// controller.
func (w *Controller) NeedsOverlay() bool { return w != nil && w.within.Load() }

// Run keeps the proxy running and configured until ctx is done. The proxy keeps serving afterwards,
// unless the node has left the cluster.
func (w *Controller) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	defer func() {
		if !w.cfg.HasLeft() {
			return
		}
		last, cancel := context.WithTimeout(context.Background(), ingressStart) // nobody is to find services of a cluster here that this node is not of, nor its keys
		defer cancel()
		if err := errors.Join(daemon.Stop(last, w.cfg.Supervisor, ingressTask), os.RemoveAll(w.cfg.Dir)); err != nil {
			w.cfg.Logger.Warn("cannot stop the ingress proxy", "err", err)
		}
	}()
	group.Go(func() error { return w.certificates.Run(ctx) })
	group.Go(func() error { return w.float(ctx) })
	group.Go(func() error { return w.followSleepers(ctx) })
	group.Go(func() error {
		w.cfg.Directory.AwaitKnown(ctx, peers.StartupTimeout) // services that are not heard of yet are no reason to serve them no more
		return w.run(ctx)
	})
	return group.Wait()
}

// certificateSettings is what the configuration says of certificates.
func certificateSettings(c *config.Ingress) certificate.Settings {
	s := certificate.Settings{Inside: append([]string{dns.Zone}, c.Domains...)}
	for _, name := range slices.Sorted(maps.Keys(c.Certificates)) {
		s.Given = append(s.Given, certificate.Files{Certificate: c.Certificates[name].CertFile, Key: c.Certificates[name].KeyFile})
	}
	if a := c.ACME; a.Enabled.On() {
		s.ACME = &certificate.ACME{Authority: a.Authority, AuthorityCA: a.AuthorityCA, Email: a.Email, Challenge: a.Challenge, Hook: a.Hook, KeyID: a.KeyID, HMAC: a.HMAC}
	}
	return s
}

// run feeds the process on each change, and has another one started when it is gone or of an older program.
func (w *Controller) run(ctx context.Context) error {
	gone := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { w.watch(ctx, gone) })
	select {
	case <-w.certificates.Known(): // a process that serves already is not to lose those that it has
	case <-ctx.Done():
		return nil
	}
	select {
	case <-w.sleepers.known:
	case <-time.After(sleeperPatience):
	case <-ctx.Done():
		return nil
	}
	var fed []byte
	look := time.NewTicker(10 * time.Second)
	defer look.Stop()
	for ctx.Err() == nil {
		changed, began := w.cfg.Directory.Changed(), time.Now()
		text := w.feed()
		took := time.Since(began)
		if !bytes.Equal(text, fed) {
			if err := w.serve(ctx, text); err != nil {
				if ctx.Err() == nil {
					w.cfg.Logger.Warn("ingress is not serving traffic", "err", err)
				}
				fed = nil
				select {
				case <-time.After(ingressRetry):
				case <-ctx.Done():
				}
				continue
			}
			fed = text
			select {
			case <-gone: // the one before, if there was any: watch says so again if this one has gone, too
			default:
			}
		}
		select {
		case <-changed:
		case <-w.certificates.Changed():
		case <-w.sleepers.changed:
		case <-gone:
			w.cfg.Logger.Warn("ingress proxy exited; restarting it")
			fed = nil
		case <-look.C:
			if version, err := w.process.Version(ctx); err != nil || version != w.cfg.Version {
				fed = nil
			}
		case <-ctx.Done():
			return nil
		}
		select {
		case <-time.After(max(ingressRest, 2*took)): // with 10,000 services that change all the time the agent has other work, too
		case <-ctx.Done():
		}
	}
	return nil
}

// feed is what is to be served now, an ingress.Feed in JSON.
func (w *Controller) feed() []byte {
	c := &w.cfg.Agent.Ingress
	offers := w.offers()
	w.within.Store(leadWithin(offers, w.cfg.Directory.Members()))
	parts, problems := w.readings.Read(offers)
	entries, names := entriesOf(w.cfg.Agent)
	table, wrong := route.Join(parts, names)
	entries = spoken(c, entries, table)
	w.mu.Lock()
	w.table, w.problems = table, append(problems, wrong...)
	w.mu.Unlock()
	w.certificates.Want(table.Hosts())
	f := ingress.Feed{Entries: entries, Table: table, Certificates: w.certificates.Certificates(), Challenges: w.certificates.Challenges(), Ordering: w.certificates.Ordering(), Signed: w.certificates.Signed(), AccessLog: c.AccessLog}
	f.Names = w.cfg.DNSAddress
	for _, proxy := range c.TrustedProxies {
		if one, err := netip.ParseAddr(proxy); err == nil {
			f.Proxies = append(f.Proxies, netip.PrefixFrom(one, one.BitLen()))
		} else if many, err := netip.ParsePrefix(proxy); err == nil {
			f.Proxies = append(f.Proxies, many)
		}
	}
	text, err := json.Marshal(f)
	if err != nil { // it has nothing that cannot be written
		w.cfg.Logger.Error("cannot write the ingress configuration", "err", err)
	}
	return text
}

// leadWithin reports whether an instance is reached in the cluster's own network alone.
func leadWithin(offers []route.Offer, members []cluster.Member) bool {
	var ranges []netip.Prefix
	for _, m := range members {
		if m.Tunnel == nil {
			continue
		}
		for _, p := range m.Tunnel.Subnet.Range.Prefixes() {
			if !slices.Contains(ranges, p) {
				ranges = append(ranges, p)
			}
		}
	}
	return len(ranges) > 0 && slices.ContainsFunc(offers, func(o route.Offer) bool {
		return slices.ContainsFunc(o.Endpoints, func(e route.Endpoint) bool {
			return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(e.Address.Addr()) })
		})
	})
}

// serve has the process serve this, and starts one if there is none of this program.
func (w *Controller) serve(ctx context.Context, feed []byte) error {
	version, err := w.process.Version(ctx)
	if err != nil && !errors.Is(err, ingress.ErrAway) {
		return err
	}
	if err != nil || version != w.cfg.Version {
		if err := daemon.Start(ctx, w.cfg.Supervisor, ingressTask, w.cfg.Dir, []string{"ingress-process", w.cfg.Dir}); err != nil {
			return fmt.Errorf("start ingress proxy: %w", err)
		}
		if err := w.await(ctx); err != nil {
			return err
		}
	}
	return w.process.FeedText(ctx, feed)
}

// await returns when a process of this program answers.
func (w *Controller) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ingressStart)
	defer cancel()
	for {
		version, err := w.process.Version(ctx)
		if err == nil && version == w.cfg.Version {
			return nil
		}
		select {
		case <-time.After(ingressRest):
		case <-ctx.Done():
			return fmt.Errorf("start ingress proxy: no response after %v, see %s: %w", ingressStart, filepath.Join(w.cfg.Dir, "log.0"), errors.Join(err, context.Cause(ctx)))
		}
	}
}

// watch says when the process is gone, and has groups without an instance begin that people ask for.
func (w *Controller) watch(ctx context.Context, gone chan<- struct{}) {
	defer w.waking.Wait()
	asked := map[route.Group]time.Time{}
	for ctx.Err() == nil {
		needs, err := w.process.Needs(ctx)
		if err == nil || ctx.Err() != nil {
			if len(needs.Names) > 0 {
				w.mu.Lock()
				table := w.table
				w.mu.Unlock()
				alike := table.Alike()
				w.certificates.Meet(slices.DeleteFunc(needs.Names, func(name string) bool { return !alike(name) }))
			}
			w.wake(ctx, needs.Groups, asked)
			select {
			case <-time.After(5 * ingressRest): // strangers ask for any name, as often as they like
			case <-ctx.Done():
			}
			continue
		}
		select {
		case gone <- struct{}{}:
		default: // it is known
		}
		select {
		case <-time.After(ingressRetry):
		case <-ctx.Done():
		}
	}
}

// ingressFigures are those of the process that serves people outside; none where there is none.
func (w *Controller) Metrics() []figure.Figure {
	if w == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), ingressRetry)
	defer cancel()
	state, err := w.process.State(ctx)
	if err != nil {
		return nil // it is being started
	}
	return state.Figures()
}

// serveIngress answers api.IngressRead and api.IngressCount.
func Register(mux *http.ServeMux, self cluster.ID, current func() *Controller) {
	answer := func(route api.Route, read func(context.Context, *Controller) (any, error)) {
		mux.HandleFunc("GET "+route.Path, func(out http.ResponseWriter, request *http.Request) {
			w := current()
			if w == nil {
				web.Refuse(out, cluster.Errorf(cluster.CodeNotFound, "read ingress: ingress is not enabled on node %s: add an ingress { } block to its configuration", self))
				return
			}
			value, err := read(request.Context(), w)
			if err != nil {
				web.Refuse(out, cluster.Errorf(cluster.CodeUnavailable, "%w", err))
				return
			}
			out.Header().Set("Content-Type", "application/json")
			json.NewEncoder(out).Encode(value) // the caller has gone if this fails
		})
	}
	answer(api.IngressCount, func(ctx context.Context, w *Controller) (any, error) { return w.process.Count(ctx) })
	answer(api.IngressRead, func(ctx context.Context, w *Controller) (any, error) {
		state, err := w.process.State(ctx)
		w.mu.Lock()
		defer w.mu.Unlock()
		state.Problems = append(slices.Clone(w.problems), state.Problems...)
		state.Entries = append(w.shared(), state.Entries...)
		return state, err
	})
}
