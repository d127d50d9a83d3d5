// This file proxies API requests from a client-only node to the servers.

package serverproxy

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web"
)

// Config configures the proxy.
type Config struct {
	Self      cluster.ID
	Directory *peers.Directory
	Dialer    *link.Dialer
	Local     web.Config // the handler of the agent's own routes; New sets its Core
	// Leader returns the leader if this node reaches it directly, and otherwise zero. It may be nil.
	Leader func() cluster.ID
}

// New returns the API handler of a node that is not a server.
func New(c Config) http.Handler {
	p := &proxy{self: c.Self, directory: c.Directory, dialer: c.Dialer, leader: c.Leader, picker: peers.NewServerPicker(c.Directory, c.Dialer)}
	c.Local.Core = noServerCore{state.New()}
	p.local = web.DelegatedAuth(web.NewHandler(c.Local), p.forward)
	return p
}

// proxy answers the agent's own routes locally and forwards all other requests to a live server.
type proxy struct {
	self      cluster.ID
	directory *peers.Directory
	dialer    *link.Dialer
	local     http.Handler // the agent's own routes, with authorization
	picker    *peers.ServerPicker
	leader    func() cluster.ID // may be nil
}

const (
	// serverTimeout is how long a request waits for a reachable server.
	serverTimeout = 3 * time.Second
	// retryDelay separates two rounds over all servers. A round is started only if minRoundTime
	// remains.
	retryDelay, minRoundTime = 100 * time.Millisecond, 500 * time.Millisecond
	// A node's own requests wait up to retrySpread longer for each member.
	retrySpread, maxRetrySpread = 10 * time.Millisecond, 2 * time.Second
	// reconnectSpread is the time per cluster member over which the nodes spread their new
	// connections after a server has failed. If thousands connected at once, the handshakes would
	// delay the election.
	reconnectSpread = 2 * time.Millisecond
)

// ServeHTTP answers the request locally, or tries one server after another until one responds.
func (p *proxy) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	if p.isLocal(request) {
		p.local.ServeHTTP(w, request)
		return
	}
	forward := p.forward
	if request.URL.Path == api.EventsStream.Path {
		forward = func(w http.ResponseWriter, request *http.Request) error {
			return web.StreamEventsWithFailover(w, request, p.forward)
		}
	}
	if err := forward(w, request); err != nil {
		web.WriteError(w, err)
	}
}

// isLocal reports whether this agent answers the request itself. Routes under /v1/agent/ go to a
// server if they concern the whole cluster or another agent.
func (p *proxy) isLocal(request *http.Request) bool {
	path := request.URL.Path
	name, isAgentRoute := strings.CutPrefix(path, "/v1/agent/")
	switch {
	case !isAgentRoute:
		return path == api.MetricsRead.Path
	case path == api.AgentForceLeave.Path || strings.HasPrefix(name, "keyring/"):
		return false
	case path == api.AgentMonitor.Path || path == api.AgentHost.Path || strings.HasPrefix(name, "pprof/"):
		query := request.URL.Query()
		node := query.Get("node_id")
		return query.Get("server_id") == "" && (node == "" || strings.EqualFold(node, p.self.String()))
	}
	return true
}

func (p *proxy) forward(w http.ResponseWriter, request *http.Request) error {
	if err := web.CheckRequest(request); err != nil {
		return err
	}
	request, err := web.PrepareForward(request)
	if err != nil {
		return err
	}
	newRequest, err := web.Rewindable(request)
	if err != nil {
		return err
	}
	ctx, blocking := request.Context(), request.URL.Query().Has("index")
	own := strings.HasPrefix(request.URL.Path, "/v1/internal/") // PrepareForward denies these to users
	deadline := time.Now().Add(serverTimeout)
	for {
		start := time.Now()
		failed := p.tryServers(ctx, w, newRequest, own, blocking)
		if failed == nil {
			return nil
		}
		if now := time.Now(); blocking && failed.delivered && now.Sub(start) > serverTimeout { // a blocking query spent the time waiting for a change
			deadline = now.Add(serverTimeout)
		} else if now.Add(minRoundTime).After(deadline) {
			return cluster.Errorf(cluster.CodeUnavailable, "No server is reachable: %s", failed.describe(p.directory))
		}
		if !timeutil.Sleep(ctx, roundDelay(own, len(p.directory.Members()), rand.Float64())) {
			return ctx.Err()
		}
	}
}

// roundDelay returns the time between two rounds over the servers. A node's own requests get jitter,
// because all members may be retrying. random is between 0 and 1.
func roundDelay(own bool, members int, random float64) time.Duration {
	if !own {
		return retryDelay
	}
	spread := min(time.Duration(members+1)*retrySpread, maxRetrySpread)
	return retryDelay + time.Duration(random*float64(spread))
}

// tryServers tries each server once, fastest first. It returns nil if one has answered the request.
// The node's own requests go to the leader first, because any other server would only forward them.
func (p *proxy) tryServers(ctx context.Context, w http.ResponseWriter, newRequest func() *http.Request, own, blocking bool) *roundErrors {
	all, grace := roundErrors{errs: map[cluster.ID]error{}}, peers.LossGracePeriod
	if own { // they can be repeated, and a failover may wait for them
		grace = 0
	}
	for servers := p.directory.Servers(); len(servers) > 0 && ctx.Err() == nil; {
		var id cluster.ID
		if own && p.leader != nil {
			id = p.leader()
		}
		if !slices.Contains(servers, id) {
			var unreached map[cluster.ID]error
			id, unreached = p.picker.Pick(ctx, servers)
			maps.Copy(all.errs, unreached)
		}
		if id.IsZero() {
			break
		}
		err := p.directory.Forward(p.dialer, id, grace, w, newRequest())
		if err == nil {
			return nil
		}
		p.picker.Avoid(id)
		all.errs[id] = err
		all.delivered = all.delivered || !errors.Is(err, link.ErrUnsent)
		servers = slices.DeleteFunc(servers, func(id cluster.ID) bool { return all.errs[id] != nil })
		if own && blocking && !errors.Is(err, link.ErrUnsent) {
			timeutil.Sleep(ctx, rand.N(time.Duration(len(p.directory.Members())+1)*reconnectSpread))
		}
	}
	return &all
}

// roundErrors records why the servers did not answer a request.
type roundErrors struct {
	delivered bool // at least one server may have received it
	errs      map[cluster.ID]error
}

// describe lists the servers that were tried, each with its error.
func (e *roundErrors) describe(d *peers.Directory) string {
	if len(e.errs) == 0 {
		return "no known servers"
	}
	var texts []string
	for id, err := range e.errs {
		texts = append(texts, d.Describe(id)+": "+shortReason(err))
	}
	slices.Sort(texts)
	return strings.Join(texts, "; ")
}

// shortReason reduces common network errors to a few words, and returns other errors unchanged.
func shortReason(err error) string {
	netErr, isNetErr := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused (no agent is running)"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "no route to host"
	case isNetErr && netErr.Timeout():
		return "no response"
	}
	return err.Error()
}

// noServerCore is an API core without state. Only the agent's own routes reach it.
type noServerCore struct{ store *state.Store }

func (c noServerCore) Snapshot() *state.Snapshot     { return c.store.Snapshot() }
func (c noServerCore) Store() *state.Store           { return c.store }
func (c noServerCore) Barrier(context.Context) error { return errNoServer }
func (c noServerCore) Leadership() server.Leadership { return server.Leadership{} }
func (c noServerCore) Time() time.Time               { return time.Now() }

func (c noServerCore) Apply(context.Context, state.Command) (state.Result, error) {
	return state.Result{}, errNoServer
}

var errNoServer = cluster.Errorf(cluster.CodeUnavailable, "this agent is not a server")
