// This file implements parsing the parameters that all requests share.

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
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

// request is an API request with its common parameters parsed.
type request struct {
	*http.Request
	control    *http.ResponseController // of the connection
	route      api.Route
	endpoint   endpoint
	arg        string // the route's path parameter
	nodePath   string // the path to request from the node's agent; if empty, the original path
	query      url.Values
	namespace  string // cluster.AllNamespaces only for lists
	caller     Caller
	authorizer *acl.Authorizer              // the caller's permissions, set by authorize
	token      *cluster.ACLToken            // principal.token, set by authorize
	run        *projects.Scope              // principal.run, set by authorize
	audit      *cluster.AuditEntry          // the audit entry of this write, or nil
	subject    auditSubject                 // of a request to a node, if its path does not name that well
	body       []byte                       // set by bufferBody
	upload     *backup.Source               // the body of a restore, once spoolBackup has read it
	warnings   []string                     // about ignored keys of the body
	index      uint64                       // of a blocking query; 0 responds immediately
	changedAt  func(*state.Snapshot) uint64 // if not nil, overrides the index of the latest relevant change
	wait       time.Duration
	stale      bool
	pretty     bool
	list       listOptions
}

// listOptions are the filter and pagination parameters of a request.
type listOptions struct {
	prefix  string
	filter  string
	perPage int // 0 means all
	next    string
	reverse bool
}

func (h *apiHandler) newRequest(w *responseWriter, hr *http.Request, found routeMatch) (*request, error) {
	query, err := url.ParseQuery(hr.URL.RawQuery)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read query: %w", err)
	}
	r := &request{Request: hr, control: w.control, route: found.route, endpoint: found.endpoint, arg: found.arg, query: query, caller: callerOf(hr)}
	if ignoresToken(r.route) {
		r.caller.Token = ""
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

// checkRegion rejects all regions but the global one.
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

// boolParam returns the value of a boolean query parameter, which defaults to false.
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

// pathID parses the path parameter as an ID. Errors call the object what.
func (r *request) pathID(what string) (cluster.ID, error) {
	id, err := cluster.ParseID(strings.ToLower(r.arg))
	if err != nil || id.IsZero() {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "%s not found", what)
	}
	return id, nil
}

// withPathID returns a handler that passes the ID in the path to read. noun is as for pathID.
func withPathID(noun string, read func(*request, *state.Snapshot, cluster.ID) (readResult, error)) func(*request, *state.Snapshot) (readResult, error) {
	return func(r *request, sn *state.Snapshot) (readResult, error) {
		id, err := r.pathID(noun)
		if err != nil {
			return readResult{}, err
		}
		return read(r, sn, id)
	}
}

// checkNamespace rejects the wildcard on routes that need a single namespace, and an unknown
// namespace where needsNamespace says so.
func (h *handlerBase) checkNamespace(r *request) error {
	switch {
	case r.route.Global, r.route == api.JobsRegister, r.route == api.JobRegister, r.route == api.JobValidate, r.route == api.JobPlan:
		return nil // these handlers check the namespace themselves, if they use it
	case r.namespace != cluster.AllNamespaces:
		if r.needsNamespace() && h.Core.Snapshot().Namespace(r.namespace) == nil {
			return unknownNamespace(r.namespace)
		}
	case strings.HasPrefix(r.route.Path, "/v1/job/"), strings.HasPrefix(r.route.Path, "/v1/service/"), strings.HasPrefix(r.route.Path, "/v1/var/"),
		strings.HasPrefix(r.route.Path, "/v1/project/"):
		return cluster.Errorf(cluster.CodeInvalid, "read namespace: the wildcard %q can only be used for lists; specify one namespace", cluster.AllNamespaces)
	}
	return nil // lists, and objects with globally unique IDs
}

// needsNamespace reports whether the request fails if its namespace does not exist. As in Nomad,
// reads and deletions treat such a namespace as empty, unless the caller asks for the check.
func (r *request) needsNamespace() bool {
	if r.Header.Get(api.HeaderCheckNamespace) == "true" {
		return true
	}
	if r.route == api.ProjectWebhook { // its caller must not learn which namespaces exist
		return false
	}
	return r.route.Method == http.MethodPut && (r.route.Kind == api.Write || r.route.Kind == api.OnNode)
}

func unknownNamespace(name string) error {
	return withStatusNotFound(cluster.Errorf(cluster.CodeRejected, "nonexistent namespace %.128q: create it first, or choose another with -namespace", name))
}

// withStatusNotFound gives an error status 404 and keeps its code. An unknown namespace has
// CodeRejected, so that clients can tell it from a missing object.
func withStatusNotFound(err error) error { return &statusError{http.StatusNotFound, err} }

// checkLoopbackOrigin protects a plain HTTP loopback listener from web pages in a local browser. It
// rejects foreign Host headers (DNS rebinding) and cross-origin requests.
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

// isLoopbackHost reports whether a Host header names a loopback address.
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

// sortBySpecificity sorts routes by the length of the path before the first parameter, then of the
// literal text after it, longest first.
func sortBySpecificity(routes []routeMatch) {
	parts := func(m routeMatch) (before, after int) {
		b, rest, _ := strings.Cut(m.route.Path, "{")
		_, a, _ := strings.Cut(rest, "}")
		between, second, _ := strings.Cut(a, "{")
		_, end, _ := strings.Cut(second, "}")
		return len(b), len(between) + len(end)
	}
	slices.SortStableFunc(routes, func(x, y routeMatch) int {
		xb, xa := parts(x)
		yb, ya := parts(y)
		return cmp.Or(yb-xb, ya-xa, strings.Compare(x.route.Path, y.route.Path))
	})
}

// randomSeed returns random bytes for new IDs.
func randomSeed() (seed [16]byte) {
	rand.Read(seed[:])
	return seed
}
