package web

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"runtime/debug"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// backend is what the HTTP API needs of the server around it. All methods may be called concurrently.
type backend interface {
	// Snapshot is the newest state that this server knows.
	Snapshot() *state.Snapshot
	// Store is this server's copy of the state, for waiting.
	Store() *state.Store
	// Apply commits a command and returns what came of it, with the error that refused it.
	Apply(context.Context, state.Command) (state.Result, error)
	// Barrier returns when Snapshot shows everything that was committed before the call.
	Barrier(context.Context) error
	// Leadership is who leads, as far as this server knows.
	Leadership() server.Leadership
	// Time is the time by which the cluster says that something has ended, also where this machine's clock is years off.
	Time() time.Time
}

// leaderOps is what the leader does for nodes, its housekeeping, and its planning.
type leaderOps interface {
	// Register stores what a node says of itself and renews its lease.
	Register(context.Context, *cluster.Node) error
	// Renew has a node that lives forgotten, and registered anew as it is given.
	Renew(context.Context, *state.DeleteNode, *cluster.Node) (state.Result, error)
	// Report takes in what a node found its allocations to be.
	Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error
	// Collect forgets what is over, however young.
	Collect(context.Context) error
	// Preview plans the evaluation of a job that is not registered.
	Preview(*state.Snapshot, *cluster.Job, *cluster.Evaluation) scheduler.Preview
	// Moves are the moves that would spread the instances of the jobs more evenly, and which groups keep their nodes.
	Moves(*state.Snapshot, []*cluster.Job) ([]cluster.Move, []cluster.Stay)
}

// Config is what the API is made of.
type Config struct {
	ID     cluster.ID // of this server
	Core   backend
	Keeper leaderOps
	// Reach is the way to the API of another server or, for /v1/client/ routes, of a node. Its error is told to the caller as it is.
	Reach   func(cluster.ID) (Carry, error)
	Logger  *slog.Logger
	Version string
	// MaxSource is how many bytes the text of a job may have to be kept with it; 0: as many as a job may, less than 0: none is kept.
	MaxSource int
	// Issuer is the address that tokens of tasks name, at which others find this API; "": they name none.
	Issuer  string
	Self    func() api.Agent   // for /v1/agent/self
	Members func() api.Members // for /v1/agent/members
	// Cluster is for /v1/agent/cluster.
	Cluster func(context.Context) api.ClusterView
	// Leave is for /v1/agent/leave: it returns before the agent ends. nil: this agent cannot leave.
	Leave  func(context.Context, api.LeaveRequest) error
	Health func() api.Health // for /v1/agent/health
	// Another is another server that answers, none of those; zero if there is none. It is asked when this one knows no leader. nil: there
	// are no others.
	Another func(ctx context.Context, tried []cluster.ID) cluster.ID
	// CheckTasks has the drivers of this version judge a job's tasks; nil: nobody does.
	CheckTasks func(*cluster.Job) TaskFaults
	Figures    func() []figure.Figure // of the rest of the agent, for /v1/metrics; called at every reading; nil: none
}

// apiHandler is the HTTP API. What holds for all routes happens in ServeHTTP and answer, once.
type apiHandler struct {
	Config
	tokens          tokenCache
	events          eventCache
	conditions      conditionsCache
	restarts        restartSlots
	variables       variableStore
	volumePlacement volumePlacementLock
	upstreams       upstreamCache
	routes          routeTable
	httpMetrics     httpMetrics
	leaderTimeout   time.Duration // how long a request waits for a leader
	denialLog       logLimiter    // about nodes
}

// NewHandler makes the HTTP API of a server. It may be used by several http.Servers at once; see HTTPServer.
func NewHandler(c Config) http.Handler { return newAPIHandler(c) }

func newAPIHandler(c Config) *apiHandler {
	h := &apiHandler{Config: c, leaderTimeout: leaderTimeout}
	h.variables.keys.Safe, _ = c.Core.(vars.Safe)
	h.routes = newRouteTable(h.endpoints())
	return h
}

// endpoint is how one route is answered: exactly one of the functions is set, according to the route's kind.
type endpoint struct {
	read  func(*request, *state.Snapshot) (readResult, error)
	write func(*request) (writeResult, error)
	local func(*request) (any, error)
	node  func(*request) (cluster.ID, error) // whose agent answers
	raw   func(*request, http.ResponseWriter) error
}

// maxURL is the longest path and query that is looked at.
const maxURL = 16 << 10

// maxHeaderBytes limits the request line and headers together.
const maxHeaderBytes = 64 << 10

// ServeHTTP answers one request.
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
				panic(http.ErrAbortHandler) // half an answer must not look like a whole one
			}
			h.writeError(w, hr, cluster.Errorf(cluster.CodeInternal, "serve %s: internal error, which is a bug; see the server's log", hr.URL.Path))
		}
		h.httpMetrics.observe(route, w.statusCode(), time.Since(start)-w.waited)
	}()
	if err := Guard(hr); err != nil {
		h.writeError(w, hr, err)
		return
	}
	if hr.URL.Path == "/" {
		http.Redirect(w, hr, "/ui/", http.StatusTemporaryRedirect)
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

// serve does what all routes have in common and then what the one is for.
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
	if e := found.endpoint; e.write != nil || e.read != nil && !r.stale || h.lagsBehind(r) {
		return h.serveViaLeader(w, r, e)
	}
	if e := found.endpoint; e.node != nil {
		return h.serveViaNode(w, r, e)
	}
	return h.serveLocally(w, r, found.endpoint)
}

// serveLocally answers a stale read or a local route from this server's own state.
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

// writeResult is what came of a write: the answer's body (nil prints null, noBody nothing) and the index of the change.
type writeResult struct {
	value any
	index uint64
}

// noBody is the value of an answer that has no body: 204.
type noBody struct{}

func (h *apiHandler) serveWrite(w *responseWriter, r *request, e endpoint) error {
	ctx, committed := server.Watched(r.Context())
	r.Request = r.WithContext(ctx)
	done, err := h.authorizeAndWrite(r, e)
	if !committed.Load() && cluster.CodeOf(err) != cluster.CodeUnavailable && !leadershipRoutes[r.route] { // the state alone has decided: it may be that of a server which does not know yet that it leads no more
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

// leadershipRoutes are the changes after which this server may lead no more, by what it was asked for.
var leadershipRoutes = map[api.Route]bool{api.RaftTransfer: true, api.RaftPeerRemove: true, api.SnapshotRestore: true, api.SnapshotKey: true}

// authorizeAndWrite does what the request asks for, if its caller may.
func (h *apiHandler) authorizeAndWrite(r *request, e endpoint) (writeResult, error) {
	if err := h.authorize(r, h.Core.Snapshot()); err != nil {
		return writeResult{}, err
	}
	return h.withAudit(r, e.write)
}

// cachedResult is what came of the request when it came before, if it did. What a change is checked against may be otherwise since
// then, by that very change: whoever repeats it for a lost answer is told what came of it, not that it is too late.
func (h *apiHandler) cachedResult(r *request) (state.Result, bool) {
	return h.Core.Snapshot().Answered(r.requestID(), time.Now().UnixNano())
}

// routeMatch is a route that fits a request, and the value of its {name}.
type routeMatch struct {
	route    api.Route
	endpoint endpoint
	arg      string
}

// routeTable finds routes. Those without a {name} are looked up, the others tried from the most to the least specific.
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

// find is the route of a request. The most specific path that fits decides, first of those that fit as it was sent, then of those that do
// with its escapes resolved; then the method must be one of its own.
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

// matchPatterns are the routes of the most specific path that fits, and the value of its {name}.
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

// HTTPServer is an http.Server for the handler with limits for callers that are slow or say nothing. Requests end
// with ctx, so that blocking reads do not hold up the shutdown.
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
