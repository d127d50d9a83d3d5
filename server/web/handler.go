// This file implements the API handler: its configuration, routing and dispatch.

package web

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/internal/throttle"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
	"github.com/cluster/cluster/server/web/internal/events"
	"github.com/cluster/cluster/server/web/internal/ratelimit"
)

// backend is the server as the HTTP API uses it. All methods are safe for concurrent use.
type backend interface {
	// Snapshot returns the latest state that this server has applied.
	Snapshot() *state.Snapshot
	// Store returns this server's state store, for blocking queries.
	Store() *state.Store
	// Apply commits a command and returns its result, or the error that rejected it.
	Apply(context.Context, state.Command) (state.Result, error)
	// Barrier returns when Snapshot shows everything that was committed before the call.
	Barrier(context.Context) error
	// Leadership returns this server's view of the current leader.
	Leadership() server.Leadership
	// Time returns the cluster's time, which decides expiry even if this host's clock is years off.
	Time() time.Time
}

// leaderOps is the leader's node management, garbage collection and planning.
type leaderOps interface {
	// Register stores a node's registration and renews its lease.
	Register(context.Context, *cluster.Node) error
	// Renew purges a live node and registers it again as given.
	Renew(context.Context, *state.DeleteNode, *cluster.Node) (state.Result, error)
	// Report stores a node's allocation updates.
	Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error
	// Collect garbage collects all terminal objects, regardless of age.
	Collect(context.Context) error
	// Preview plans the evaluation of a job that is not registered.
	Preview(*state.Snapshot, *cluster.Job, *cluster.Evaluation) scheduler.Preview
	// Moves returns the moves that would spread the jobs' allocations more evenly, and the groups
	// that are skipped.
	Moves(*state.Snapshot, []*cluster.Job) ([]cluster.Move, []cluster.RebalanceSkip)
}

// Config configures the HTTP API.
type Config struct {
	ID     cluster.ID // of this server
	Core   backend
	Keeper leaderOps
	// Reach returns a forwarder to another server or, for /v1/client/ routes, to a node. Its error
	// is returned to the caller unchanged.
	Reach   func(cluster.ID) (ForwardFunc, error)
	Logger  *slog.Logger
	Version string
	// MaxSource is the largest job source that is stored with a job, in bytes. Zero means the
	// maximum job size; a negative value stores none.
	MaxSource int
	// Issuer is the issuer URL in workload identity tokens, under which others reach this API. If
	// it is empty, tokens name no issuer.
	Issuer  string
	Self    func() api.Agent   // for /v1/agent/self
	Members func() api.Members // for /v1/agent/members
	Servers ServerList         // for /v1/agent/servers; may be nil
	// Cluster is for /v1/agent/cluster.
	Cluster func(context.Context) api.ClusterView
	// Leave serves /v1/agent/leave and returns before the agent exits. If it is nil, the agent
	// cannot leave.
	Leave  func(context.Context, api.LeaveRequest) error
	Health func() api.Health // for /v1/agent/health
	// Another returns a reachable server that is not in tried, or zero. It is called when this
	// server knows no leader. If it is nil, there are no other servers.
	Another func(ctx context.Context, tried []cluster.ID) cluster.ID
	// CheckTasks validates a job's tasks with the drivers of this version. It may be nil.
	CheckTasks func(*cluster.Job) TaskProblems
	Figures    func() []figure.Sample // the rest of the agent's metrics, called on every scrape; may be nil
}

// apiHandler is the HTTP API. ServeHTTP and serve implement the steps that all routes share.
type apiHandler struct {
	handlerBase
	storage         storageHandler
	events          events.Cache
	restarts        restartSlots
	forwards        recentForwards
	claimsMu        sync.Mutex // see applyClaim
	upstreams       upstreamCache
	encodedJobs     encodedJobCache
	assignmentPacer *throttle.Pacer
	reportPacer     *throttle.Pacer
	nodeWork        workSlots
	nodeOrders      nodeOrders
	routes          routeTable
	httpMetrics     httpMetrics
	denialLog       ratelimit.LogLimiter // limits warnings about denied node requests
}

// NewHandler returns the HTTP API of a server. Several http.Servers may use it at once; see
// HTTPServer.
func NewHandler(c Config) http.Handler { return newAPIHandler(c) }

func newAPIHandler(c Config) *apiHandler {
	h := &apiHandler{assignmentPacer: newNodePacer(), reportPacer: newNodePacer(), nodeWork: newWorkSlots()}
	h.Config, h.leaderTimeout = c, leaderTimeout
	h.variables.keys.Safe, _ = c.Core.(vars.Sealer)
	h.storage.handlerBase = &h.handlerBase
	h.storage.volumes = volumes.NewManager(c.Core, volumes.NodeAPI(h.callNodeAsServer), c.Logger)
	h.storage.connectTester()
	h.events.Lookup = events.Lookup{NodePool: nodePool, CertificateKeyPrefix: metakey.CertificatePrefix}
	h.routes = newRouteTable(h.endpoints())
	return h
}

// endpoint is the handler of one route. Exactly one function is set, according to the route's kind.
type endpoint struct {
	read  func(*request, *state.Snapshot) (readResult, error)
	write func(*request) (writeResult, error)
	local func(*request) (any, error)
	node  func(*request) (cluster.ID, error) // returns the node to forward to
	raw   func(*request, http.ResponseWriter) error

	// audit is the action in the audit log. A route on which users change something sets it, or else
	// unaudited.
	audit     string
	unaudited bool
	// run lets the token of a project's run call the route, within that limit.
	run runAccess
}

// maxURL limits the path and query together, in bytes.
const maxURL = 16 << 10

// maxHeaderBytes limits the request line and headers together.
const maxHeaderBytes = 64 << 10

// ServeHTTP routes and serves a request, records its metrics, and recovers from panics.
func (h *apiHandler) ServeHTTP(rw http.ResponseWriter, hr *http.Request) {
	w := &responseWriter{ResponseWriter: rw, control: http.NewResponseController(rw)}
	start := time.Now()
	w.setBodyDeadline(hr)
	route := "unknown"
	defer func() {
		if panicValue := recover(); panicValue != nil {
			if panicValue == http.ErrAbortHandler {
				panic(panicValue)
			}
			h.Logger.Error("request handler panicked: this is a bug", "method", hr.Method, "path", hr.URL.Path, "err", panicValue, "stack", string(debug.Stack()))
			if w.status != 0 {
				panic(http.ErrAbortHandler) // a partial response must not look complete
			}
			h.writeError(w, hr, cluster.Errorf(cluster.CodeInternal, "serve %s: internal error, which is a bug; see the server's log", hr.URL.Path))
		}
		h.httpMetrics.observe(route, w.statusCode(), time.Since(start)-w.waited)
		if h.Logger.Enabled(hr.Context(), slog.LevelDebug) && !strings.HasPrefix(route, "/v1/internal/") {
			h.Logger.Debug("request complete", "method", hr.Method, "path", hr.URL.Path, "status", w.statusCode(), "for", time.Since(start))
		}
	}()
	if err := CheckRequest(hr); err != nil {
		h.writeError(w, hr, err)
		return
	}
	if hr.URL.Path == "/" {
		http.Redirect(w, hr, api.HomePage(hr.URL), http.StatusTemporaryRedirect)
		return
	}
	found, err := h.routes.find(hr.Method, hr.URL)
	if err != nil {
		h.writeError(w, hr, err)
		return
	}
	route = found.route.Path
	if err := h.serve(w, hr, found); err != nil {
		h.writeError(w, hr, err)
	}
}

// serve authorizes the kind of caller, and dispatches the request to the leader, a node or a local
// handler.
func (h *apiHandler) serve(w *responseWriter, hr *http.Request, found routeMatch) error {
	r, err := h.newRequest(w, hr, found)
	if err != nil {
		return err
	}
	if err := h.authorizeCaller(r); err != nil {
		return err
	}
	if r.route.Later != "" {
		return notSupported(r.route.Later, r.route.Instead)
	}
	if err := r.nodeIDFromBody(); err != nil {
		return err
	}
	if e := found.endpoint; e.write != nil || e.read != nil && (!r.stale || h.cannotFollow(r)) || h.lagsBehind(r) {
		return h.serveViaLeader(w, r, e)
	}
	if e := found.endpoint; e.node != nil {
		return h.serveViaNode(w, r, e)
	}
	return h.serveLocally(w, r, found.endpoint)
}

// serveLocally serves a stale read or a local route from this server's own state.
func (h *apiHandler) serveLocally(w *responseWriter, r *request, e endpoint) error {
	if err := h.checkNamespace(r); err != nil {
		return err
	}
	if e.read == nil {
		if err := h.authorizeStale(r); err != nil {
			return err
		}
	}
	switch {
	case e.read != nil:
		if denial := h.Core.Leadership().Refusal; denial != "" {
			return cluster.Errorf(cluster.CodeUnavailable, "%s", denial)
		}
		return h.serveRead(w, r, e)
	case e.local != nil:
		value, err := e.local(r)
		if err != nil {
			return err
		}
		return w.writeJSON(r, value)
	case e.raw != nil:
		return e.raw(r, w)
	}
	return cluster.Errorf(cluster.CodeRejected, "serve %s: this agent is not a server", r.URL.Path)
}

// writeResult is the response value of a write and the index of its change. A nil value is encoded
// as null.
type writeResult struct {
	value any
	index uint64
}

// noBody is the response value for 204 No Content.
type noBody struct{}

func (h *apiHandler) serveWrite(w *responseWriter, r *request, e endpoint) error {
	ctx, committed := server.WithCommitFlag(r.Context())
	r.Request = r.WithContext(ctx)
	done, err := h.authorizeAndWrite(r, e)
	if !committed.Load() && cluster.CodeOf(err) != cluster.CodeUnavailable && !leadershipRoutes[r.route] { // the result came from local state alone, which is stale if this server has lost leadership without noticing
		if err := h.Core.Barrier(r.Context()); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	if done.index > 0 {
		w.Header().Set(api.HeaderIndex, formatIndex(done.index))
	}
	done.value = r.withWarnings(w, done.value)
	if done.value == (noBody{}) {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return w.writeJSON(r, done.value)
}

// leadershipRoutes are the writes that can make this server give up leadership.
var leadershipRoutes = map[api.Route]bool{api.RaftTransfer: true, api.RaftPeerRemove: true, api.SnapshotRestore: true, api.SnapshotKey: true}

// authorizeAndWrite authorizes the caller and runs the write with an audit entry.
func (h *apiHandler) authorizeAndWrite(r *request, e endpoint) (writeResult, error) {
	if err := h.authorize(r, h.Core.Snapshot()); err != nil {
		return writeResult{}, err
	}
	return h.withAudit(r, e.write)
}

// routeMatch is a route that matches a request, and the value of its path parameter.
type routeMatch struct {
	route    api.Route
	endpoint endpoint
	arg      string
}

// routeTable finds routes. Paths without a parameter are looked up; the others are tried from most
// to least specific.
type routeTable struct {
	exact    map[string][]routeMatch
	patterns []routeMatch
}

func newRouteTable(endpoints map[api.Route]endpoint) routeTable {
	t := routeTable{exact: map[string][]routeMatch{}}
	for _, route := range api.Routes() {
		m := routeMatch{route: route, endpoint: endpoints[route]}
		if strings.Contains(route.Path, "{") {
			t.patterns = append(t.patterns, m)
		} else {
			t.exact[route.Path] = append(t.exact[route.Path], m)
		}
	}
	sortBySpecificity(t.patterns)
	return t
}

// find returns the route of a request. The most specific matching path wins: first by the escaped
// path, then by the unescaped one. That path must then accept the method.
func (t *routeTable) find(method string, target *url.URL) (routeMatch, error) {
	candidates, arg := t.exact[target.Path], ""
	if len(candidates) == 0 {
		candidates, arg = t.matchPatterns(target.EscapedPath(), api.Route.MatchSent)
	}
	if len(candidates) == 0 {
		candidates, arg = t.matchPatterns(target.Path, api.Route.Match)
	}
	if len(candidates) == 0 {
		return routeMatch{}, &statusError{http.StatusNotFound, nil}
	}
	for _, m := range candidates {
		if m.route.Accepts(method) {
			m.arg = arg
			return m, nil
		}
	}
	return routeMatch{}, cluster.Errorf(cluster.CodeMethod, "Invalid method")
}

// matchPatterns returns the routes of the most specific matching path, and the value of its
// parameter.
func (t *routeTable) matchPatterns(path string, fits func(api.Route, string) (string, bool)) (found []routeMatch, arg string) {
	for i := range t.patterns {
		if len(found) > 0 && t.patterns[i].route.Path != found[0].route.Path {
			break
		}
		if value, ok := fits(t.patterns[i].route, path); ok {
			found, arg = append(found, t.patterns[i]), value
		}
	}
	return found, arg
}

// HTTPServer returns an http.Server for the handler, with timeouts for slow and idle clients.
// Requests are canceled with ctx, so that blocking queries do not delay shutdown.
func HTTPServer(ctx context.Context, handler http.Handler, logger *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           drainOnError(handler),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		BaseContext:       baseContext(ctx),
	}
}
