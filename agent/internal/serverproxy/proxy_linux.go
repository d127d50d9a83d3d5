package serverproxy

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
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
}

// New returns the API handler of a node that is not a server.
func New(c Config) http.Handler {
	f := &front{self: c.Self, directory: c.Directory, dialer: c.Dialer, nearest: peers.NewServerPicker(c.Directory, c.Dialer)}
	c.Local.Core = stranger{state.New()}
	f.local = web.Deferred(web.NewHandler(c.Local), f.pass)
	return f
}

// front is the API of an agent that is no server: what it knows itself it answers, everything else a living server does.
type front struct {
	self      cluster.ID
	directory *peers.Directory
	dialer    *link.Dialer
	local     http.Handler // the routes of the agent itself, for those who may use them
	nearest   *peers.ServerPicker
}

const (
	// frontPatience is how long a request waits for a server that takes it.
	frontPatience = 3 * time.Second
	// frontRest is between two times that all are tried, which takes some time itself.
	frontRest, shortestRound = 100 * time.Millisecond, 500 * time.Millisecond
)

// ServeHTTP passes the request on to servers, one after the other, until one answers it.
func (f *front) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	if strings.HasPrefix(request.URL.Path, "/v1/agent/") && !f.ofAnother(request) || request.URL.Path == api.MetricsRead.Path {
		f.local.ServeHTTP(w, request)
		return
	}
	pass := f.pass
	if request.URL.Path == api.EventsStream.Path {
		pass = func(w http.ResponseWriter, request *http.Request) error { return web.KeepEvents(w, request, f.pass) }
	}
	if err := pass(w, request); err != nil {
		web.Refuse(w, err)
	}
}

// ofAnother reports whether the request asks for the log of another agent, to which servers know the way.
func (f *front) ofAnother(request *http.Request) bool {
	query := request.URL.Query()
	node := query.Get("node_id")
	return request.URL.Path == api.AgentMonitor.Path && (query.Get("server_id") != "" || node != "" && !strings.EqualFold(node, f.self.String()))
}

func (f *front) pass(w http.ResponseWriter, request *http.Request) error {
	if err := web.Guard(request); err != nil {
		return err
	}
	request, err := web.PassOn(request)
	if err != nil {
		return err
	}
	again, err := web.Rewindable(request)
	if err != nil {
		return err
	}
	ctx, blocking := request.Context(), request.URL.Query().Has("index")
	until := time.Now().Add(frontPatience)
	for {
		began := time.Now()
		vain := f.round(ctx, w, again)
		if vain == nil {
			return nil
		}
		if now := time.Now(); blocking && vain.asked && now.Sub(began) > frontPatience { // it waited for a change, not for a server
			until = now.Add(frontPatience)
		} else if now.Add(shortestRound).After(until) {
			return cluster.Errorf(cluster.CodeUnavailable, "No server is reachable: %s", vain.words(f.directory))
		}
		select {
		case <-time.After(frontRest):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// round asks each of the servers once, those first that answer soonest. It returns nil when one has answered the request.
func (f *front) round(ctx context.Context, w http.ResponseWriter, again func() *http.Request) *failures {
	all := failures{why: map[cluster.ID]error{}}
	for servers := f.directory.Servers(); len(servers) > 0 && ctx.Err() == nil; {
		id, unreached := f.nearest.Pick(ctx, servers)
		maps.Copy(all.why, unreached)
		if id.IsZero() {
			break
		}
		err := f.directory.Forward(f.dialer, id, w, again())
		if err == nil {
			return nil
		}
		f.nearest.Avoid(id)
		all.why[id] = err
		all.asked = all.asked || !errors.Is(err, link.ErrUnsent)
		servers = slices.DeleteFunc(servers, func(id cluster.ID) bool { return all.why[id] != nil })
	}
	return &all
}

// failures are why servers did not answer a request.
type failures struct {
	asked bool // one of them got it
	why   map[cluster.ID]error
}

// words say which servers were tried, and what was wrong with each.
func (f *failures) words(d *peers.Directory) string {
	if len(f.why) == 0 {
		return "no known servers"
	}
	var texts []string
	for id, err := range f.why {
		texts = append(texts, d.Describe(id)+": "+reason(err))
	}
	slices.Sort(texts)
	return strings.Join(texts, "; ")
}

// reason says in short why a server was not reached; what a server itself said it says as it is.
func reason(err error) string {
	late, network := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused (no agent is running)"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "no route to host"
	case network && late.Timeout():
		return "no response"
	}
	return err.Error()
}

// stranger is the core of an API that has no state: only the agent's own routes go there.
type stranger struct{ store *state.Store }

func (s stranger) Snapshot() *state.Snapshot     { return s.store.Snapshot() }
func (s stranger) Store() *state.Store           { return s.store }
func (s stranger) Barrier(context.Context) error { return errNoServer }
func (s stranger) Leadership() server.Leadership { return server.Leadership{} }
func (s stranger) Time() time.Time               { return time.Now() }

func (s stranger) Apply(context.Context, state.Command) (state.Result, error) {
	return state.Result{}, errNoServer
}

var errNoServer = cluster.Errorf(cluster.CodeUnavailable, "this agent is not a server")
