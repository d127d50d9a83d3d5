// This file implements the Route type, capabilities and path matching.

package api

import (
	"net/url"
	"strings"
)

// Capability is the permission that a route requires.
type Capability string

// The capabilities. Namespaced capabilities are checked in the request's namespace.
const (
	NeedsNothing    Capability = "nothing" // any caller that can connect
	ListJobs        Capability = "list-jobs"
	ReadJob         Capability = "read-job"
	SubmitJob       Capability = "submit-job"
	ParseJob        Capability = "parse-job"
	DispatchJob     Capability = "dispatch-job"
	ScaleJob        Capability = "scale-job"
	ReadJobScaling  Capability = "read-job-scaling"
	AllocLifecycle  Capability = "alloc-lifecycle"
	AllocExec       Capability = "alloc-exec"
	ReadLogs        Capability = "read-logs"
	ReadFS          Capability = "read-fs"
	ReadNode        Capability = "node:read"
	WriteNode       Capability = "node:write"
	ReadAgent       Capability = "agent:read"
	ReadNamespace   Capability = "namespace:read"
	WriteNamespace  Capability = "namespace:write"
	ReadNodePool    Capability = "node_pool:read"
	WriteNodePool   Capability = "node_pool:write"
	DeleteNodePool  Capability = "node_pool:delete"
	ReadQuota       Capability = "quota:read"
	WriteQuota      Capability = "quota:write"
	WriteOperator   Capability = "operator:write"
	ListVariables   Capability = "variables:list" // these four are checked per path
	ReadVariable    Capability = "variables:read"
	WriteVariable   Capability = "variables:write"
	DestroyVariable Capability = "variables:destroy"
	ReadVolume      Capability = "host-volume-read"
	CreateVolume    Capability = "host-volume-create"
	RegisterVolume  Capability = "host-volume-register"
	WriteVolume     Capability = "host-volume-write"
	DeleteVolume    Capability = "host-volume-delete"
	ManageProjects  Capability = "manage-projects" // the namespace's variables and volumes, except those that give access to a host
	ActAsNode       Capability = "node:self"       // only the node that the request is about
	ActAsServer     Capability = "server:self"     // only servers, for themselves
	Trust           Capability = "trust"           // changes cluster membership; for users and servers, not client nodes
	ManageAccess    Capability = "access"          // manages ACLs
)

// Kind is how the server treats a route.
type Kind uint8

// The kinds of routes.
const (
	Read   Kind = iota // served from the state; consistent unless ?stale; blocks with ?index
	Write              // changes the state; forwarded to the leader
	Local              // served by the called server, without query metadata headers
	OnNode             // forwarded to a node's agent
)

// Route is one operation of the API. Routes are comparable values; the server keys its handlers by
// them.
type Route struct {
	Method string // GET, PUT (POST is the same), DELETE, or ANY
	Path   string // {name} stands for one segment or more; a literal that follows is matched from the end
	Needs  Capability
	Kind   Kind
	Global bool // the request's namespace is ignored
	// Later names the feature of an unsupported route, and Instead its alternative. Both are "" for
	// supported routes.
	Later, Instead string
}

// URL returns the route's path with its parameters replaced by the escaped args.
func (r Route) URL(args ...string) string {
	var b strings.Builder
	rest := r.Path
	for _, arg := range args {
		before, after, ok := strings.Cut(rest, "{")
		if !ok {
			break
		}
		b.WriteString(before)
		b.WriteString(url.PathEscape(arg))
		_, rest, _ = strings.Cut(after, "}")
	}
	return b.String() + rest
}

// Match reports whether the unescaped path matches the route, and returns the value of its
// parameter, if any. For a route with two parameters, arg spans both and the text between them; see
// Split.
func (r Route) Match(path string) (arg string, ok bool) {
	before, after, variable := strings.Cut(r.Path, "{")
	if !variable {
		return "", path == r.Path
	}
	_, suffix, _ := strings.Cut(after, "}")
	between := ""
	if i := strings.Index(suffix, "{"); i >= 0 {
		between, suffix = suffix[:i], suffix[strings.Index(suffix, "}")+1:]
	}
	if !strings.HasPrefix(path, before) || !strings.HasSuffix(path, suffix) || len(path) <= len(before)+len(suffix) {
		return "", false
	}
	arg = path[len(before) : len(path)-len(suffix)]
	if between == "" {
		return arg, true
	}
	first, second := r.Split(arg)
	return arg, first != "" && second != ""
}

// MatchSent is like Match for an escaped path, in which each parameter is one segment, as URL
// writes it. A job ID such as "team/plan" is therefore not mistaken for another route.
func (r Route) MatchSent(path string) (arg string, ok bool) {
	if arg, ok = r.Match(path); !ok {
		return "", false
	}
	first, second := arg, ""
	if strings.Count(r.Path, "{") > 1 {
		first, second = r.Split(arg)
	}
	between := arg[len(first) : len(arg)-len(second)]
	one, err := url.PathUnescape(first)
	two, secondErr := url.PathUnescape(second)
	if err != nil || secondErr != nil || strings.Contains(first+second, "/") {
		return "", false
	}
	return one + between + two, true
}

// Split separates the two parameters in the result of Match. The first may itself contain the
// separator.
func (r Route) Split(arg string) (first, second string) {
	parts := strings.FieldsFunc(r.Path, func(c rune) bool { return c == '{' || c == '}' })
	i := strings.LastIndex(arg, parts[2])
	if i < 0 {
		return arg, ""
	}
	return arg[:i], arg[i+len(parts[2]):]
}

// Any is the Method of routes that accept every method.
const Any = "ANY"

// Accepts reports whether the route accepts the method.
func (r Route) Accepts(method string) bool {
	return method == r.Method || r.Method == Any || method == "POST" && r.Method == "PUT"
}
