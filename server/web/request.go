package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/state"
)

// request is one call of a route, its common parameters read.
type request struct {
	*http.Request
	control    *http.ResponseController // of the connection
	route      api.Route
	arg        string // the value of the route's {name}
	nodePath   string // the path by which a node's agent knows what is asked of it; "": the request's
	query      url.Values
	namespace  string // cluster.AllNamespaces only for lists
	caller     Caller
	authorizer *acl.Rights                  // of the caller, once permit has found them
	token      *cluster.ACLToken            // as person has it, found with the rights
	audit      *cluster.AccessNote          // of the change that is being made; nil: none is written
	body       []byte                       // the body, once rewindable has read it
	upload     *backup.Source               // the body of a restore, once spoolBackup has read it
	warnings   []string                     // about ignored keys of the body
	index      uint64                       // of a blocking read; 0: answer at once
	changedAt  func(*state.Snapshot) uint64 // the index of the newest change that matters, where not each of what is read does; else nil
	wait       time.Duration
	stale      bool
	pretty     bool
	list       listOptions
}

// listOptions is what a request wants of a list.
type listOptions struct {
	prefix  string
	filter  string
	perPage int // 0: all
	next    string
	reverse bool
}

func (h *apiHandler) newRequest(w *responseWriter, hr *http.Request, found routeMatch) (*request, error) {
	query, err := url.ParseQuery(hr.URL.RawQuery)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read query: %w", err)
	}
	r := &request{Request: hr, control: w.control, route: found.route, arg: found.arg, query: query, caller: callerOf(hr)}
	if r.route.SignsIn() {
		r.caller.Token = "" // it may be over: that is why he comes
	}
	r.namespace = cmp.Or(query.Get("namespace"), cluster.DefaultNamespace)
	pretty, requested := query["pretty"]
	r.pretty = requested && pretty[0] != "0"
	if err := checkRegion(query.Get("region")); err != nil {
		return nil, err
	}
	if r.stale, err = parseStale(query); err != nil {
		return nil, err
	}
	if err := r.parseBlocking(); err != nil {
		return nil, err
	}
	return r, r.parseListOptions()
}

// checkRegion refuses regions other than the one.
func checkRegion(name string) error {
	if name == "" || name == cluster.GlobalRegion {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "No path to region %.100q: the only region is %q", name, cluster.GlobalRegion)
}

func parseStale(query url.Values) (bool, error) {
	values, requested := query["stale"]
	if !requested {
		return false, nil
	}
	switch values[0] {
	case "", "true":
		return true, nil
	case "false":
		return false, nil
	}
	return false, cluster.Errorf(cluster.CodeInvalid, "Expect `true` or `false` for \"stale\" query string parameter, got %.100q", values[0])
}

func (r *request) parseBlocking() error {
	r.wait = api.MaxWait
	if text := r.query.Get("wait"); text != "" {
		wait, err := time.ParseDuration(text)
		if err != nil || wait < 0 {
			return cluster.Errorf(cluster.CodeInvalid, "Invalid wait time")
		}
		if wait > 0 {
			r.wait = min(wait, api.MaxWait)
		}
	}
	if text := r.query.Get("index"); text != "" {
		index, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return cluster.Errorf(cluster.CodeInvalid, "Invalid index")
		}
		r.index = index
	}
	return nil
}

func (r *request) parseListOptions() error {
	r.list = listOptions{prefix: r.query.Get("prefix"), filter: r.query.Get("filter"), next: r.query.Get("next_token")}
	if text := r.query.Get("per_page"); text != "" {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil || n < 0 {
			return cluster.Errorf(cluster.CodeInvalid, "Invalid per_page: expected a number, got %.100q", text)
		}
		r.list.perPage = int(n)
	}
	var err error
	r.list.reverse, err = r.boolParam("reverse")
	return err
}

// boolParam is the value of a parameter that is true or false; absent is false.
func (r *request) boolParam(name string) (bool, error) {
	text := r.query.Get(name)
	if text == "" {
		return false, nil
	}
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, cluster.Errorf(cluster.CodeInvalid, "Failed to parse value of %q (%.100q) as a bool: expected true or false", name, text)
	}
	return value, nil
}

// pathID is the ID that the route names; what says what of.
func (r *request) pathID(what string) (cluster.ID, error) {
	id, err := cluster.ParseID(strings.ToLower(r.arg))
	if err != nil || id.IsZero() {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "%s not found", what)
	}
	return id, nil
}

// checkNamespace refuses names that are no namespace, and "all" where one is meant.
func (h *apiHandler) checkNamespace(r *request) error {
	switch {
	case r.route.Global, r.route == api.JobsRegister, r.route == api.JobRegister, r.route == api.JobValidate, r.route == api.JobPlan:
		return nil // these look at the namespace themselves, if at all
	case r.namespace != cluster.AllNamespaces:
		return requireNamespace(h.Core.Snapshot().Namespace(r.namespace) != nil, r.namespace)
	case strings.HasPrefix(r.route.Path, "/v1/job/"), strings.HasPrefix(r.route.Path, "/v1/service/"), strings.HasPrefix(r.route.Path, "/v1/var/"):
		return cluster.Errorf(cluster.CodeInvalid, "read namespace: the wildcard %q can only be used for lists; specify one namespace", cluster.AllNamespaces)
	}
	return nil // lists of everything, and what has an ID of its own
}

func requireNamespace(known bool, name string) error {
	if known {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "nonexistent namespace %.128q: create it first, or choose another with -namespace", name)
}

// checkLoopbackOrigin refuses what a web page in a browser of this machine could send to a listener that trusts everybody
// who can reach it: requests under a foreign name, and requests made by a foreign page.
func checkLoopbackOrigin(hr *http.Request) error {
	local, ok := hr.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if !ok || hr.TLS != nil || !local.IP.IsLoopback() {
		return nil
	}
	if !isLoopbackHost(hr.Host) {
		return cluster.Errorf(cluster.CodeForbidden,
			"host %.100q is not allowed: without TLS, this address only serves localhost and 127.0.0.1", hr.Host)
	}
	if origin := hr.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || u.Host != hr.Host {
			return cluster.Errorf(cluster.CodeForbidden, "origin %.100q is not allowed: cross-origin requests may not use this API", origin)
		}
	}
	return nil
}

// isLoopbackHost reports whether the Host header names this machine's loopback address.
func isLoopbackHost(host string) bool {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.TrimSuffix(strings.TrimPrefix(name, "["), "]")
	if strings.EqualFold(name, "localhost") {
		return true
	}
	ip := net.ParseIP(name)
	return ip != nil && ip.IsLoopback()
}

// baseContext gives every connection of a server the same context.
func baseContext(ctx context.Context) func(net.Listener) context.Context {
	return func(net.Listener) context.Context { return ctx }
}

// sortBySpecificity puts the routes first that fix more of the path: the longer beginning, then the longer end.
func sortBySpecificity(routes []routeMatch) {
	parts := func(m routeMatch) (before, after int) {
		b, rest, _ := strings.Cut(m.route.Path, "{")
		_, a, _ := strings.Cut(rest, "}")
		return len(b), len(a)
	}
	slices.SortStableFunc(routes, func(x, y routeMatch) int {
		xb, xa := parts(x)
		yb, ya := parts(y)
		return cmp.Or(yb-xb, ya-xa, strings.Compare(x.route.Path, y.route.Path))
	})
}

// randomSeed are random bytes for the IDs of what a request makes.
func randomSeed() (seed [16]byte) {
	rand.Read(seed[:])
	return seed
}
