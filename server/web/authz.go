// This file implements authorization of users and tasks by their ACL permissions.

package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

// restrictedCapabilities are the capabilities that the first release had no routes for. If
// authentication is not required, every local user has all other capabilities.
var restrictedCapabilities = []api.Capability{api.AllocExec, api.ListVariables, api.ReadVariable, api.WriteVariable, api.DestroyVariable, api.ManageAccess}

// tokenCache caches resolved ACL tokens until a state key that they depend on changes.
type tokenCache struct {
	mu      sync.Mutex                // guards entries
	entries map[string]*resolvedToken // by the digest of the secret
}

// resolvedToken is an ACL token with its compiled permissions.
type resolvedToken struct {
	token        *cluster.ACLToken // without its secret
	authorizer   *acl.Authorizer
	dependencies []state.Key
	index        uint64 // of the latest change to dependencies
}

// maxCachedTokens is the size at which the cache is cleared.
const maxCachedTokens = 4096

// resolve returns the token with the given secret, or nil.
func (c *tokenCache) resolve(sn *state.Snapshot, secret string) (*resolvedToken, error) {
	digest := acl.Digest(secret)
	c.mu.Lock()
	g := c.entries[digest]
	c.mu.Unlock()
	if g != nil && maxKeyIndex(sn, g.dependencies) == g.index {
		return g, nil
	}
	token, err := acl.TokenOf(sn, secret)
	if err != nil || token == nil {
		return nil, err
	}
	g = &resolvedToken{token: &token.ACLToken, dependencies: acl.DependencyKeys(sn, &token.ACLToken)}
	g.index = maxKeyIndex(sn, g.dependencies)
	if g.authorizer, err = acl.TokenAuthorizer(sn, g.token); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil || len(c.entries) >= maxCachedTokens {
		c.entries = map[string]*resolvedToken{}
	}
	c.entries[digest] = g
	return g, nil
}

// principal is an authenticated user or task, with its permissions and its name in messages.
type principal struct {
	authorizer *acl.Authorizer
	name       string
	advice     string            // how to get more permissions; "" for a token, see grantAdvice
	token      *cluster.ACLToken // without its secret; nil if no ACL token was given or it was ignored
	run        *projects.Scope   // nil unless it is the task of a project's run
}

var errUnknownToken = cluster.Errorf(cluster.CodeForbidden, "ACL token not found: it was deleted, has expired, or belongs to another cluster")

// authenticate resolves the caller's permissions from the state. If a token is given, it alone
// decides. Tokens expire by the cluster's time, the median of the servers' clocks, so one server's
// wrong clock neither denies nor grants access.
func (h *handlerBase) authenticate(sn *state.Snapshot, c Caller) (principal, error) {
	closed := acl.IsEnforced(sn)
	if h.aclStateMissing() && (c.Visitor.Standing != Operator || !c.Via.IsZero()) {
		return principal{authorizer: acl.Nothing(), name: "the caller", advice: "this server has not loaded the access rules yet: retry shortly, or run the command as root on the server"}, nil
	}
	if c.Token != "" && (closed || c.Visitor.Standing == Remote || acl.HasEverHadToken(sn)) {
		if server.IsTaskToken(c.Token) {
			return h.authenticateTask(sn, c.Token)
		}
		g, err := h.tokens.resolve(sn, c.Token)
		switch {
		case err != nil:
			return principal{}, err
		case g == nil, acl.IsExpired(g.token, h.Core.Time()):
			return principal{}, errUnknownToken
		}
		return principal{authorizer: g.authorizer, name: tokenName(g.token), token: g.token}, nil
	}
	p := principal{name: "user " + c.Visitor.Name, advice: "run the command on a server as root or a member of the group cluster, or `cluster login` with a token"}
	if c.Visitor.Name == "" || c.Visitor.Standing == Remote {
		p.name = "anonymous caller"
	}
	if c.Visitor.Standing == User && strings.Contains(c.Visitor.Name, " in a ") { // how agents name tasks and containers
		p.advice = "workloads need a token, regardless of their user: create one with `cluster acl token create` and set CLUSTER_TOKEN"
	}
	switch {
	case c.Visitor.Standing == Remote:
		p.authorizer, p.advice = acl.Nothing(), "`cluster login` with a token"
		return p, nil
	case c.Visitor.Standing == Operator && c.Via.IsZero():
		p.authorizer = acl.Everything()
		return p, nil
	case !closed && c.Visitor.Standing == Operator: // ACL changes would still apply once authentication is required
		p.authorizer = acl.Everything(api.ManageAccess)
		return p, nil
	case !closed:
		p.authorizer = acl.Everything(restrictedCapabilities...)
		return p, nil
	case c.Visitor.Standing == Operator:
		p.authorizer = acl.NodeOperator(c.Via)
		p.advice = "on a client node, local users may only manage that node: use a server's agent, or `cluster login` with a token"
		return p, nil
	}
	var err error
	p.authorizer, err = acl.PolicyAuthorizer(sn, cluster.AnonymousPolicy)
	return p, err
}

func tokenName(t *cluster.ACLToken) string {
	return fmt.Sprintf("token %q", cmp.Or(t.Name, t.AccessorID))
}

// authenticateTask resolves a workload identity token. It grants the task's permissions while the
// task runs.
func (h *handlerBase) authenticateTask(sn *state.Snapshot, token string) (principal, error) {
	claims, err := server.VerifyTask(sn, token, h.Core.Time())
	if err != nil {
		return principal{}, cluster.Errorf(cluster.CodeForbidden, "workload identity token rejected: %w", err)
	}
	id, err := cluster.ParseID(claims.Alloc)
	alloc := sn.Alloc(id)
	if err != nil || alloc == nil || !alloc.Occupies() || alloc.Group().Task(claims.Task) == nil {
		return principal{}, cluster.Errorf(cluster.CodeForbidden, "workload identity token rejected: task %.128q of job %.128q has stopped", claims.Task, claims.JobID)
	}
	if syncjob.UsesDriver(alloc.Job) {
		return h.authenticateRun(sn, alloc)
	}
	authorizer, err := acl.TaskAuthorizer(sn, alloc, claims.Task)
	return principal{authorizer: authorizer, name: fmt.Sprintf("task %q of job %q", claims.Task, claims.JobID), advice: "bind a policy that grants it to the job"}, err
}

// authorize checks the route's capability against the ACL state. Lists are filtered afterwards by
// canList.
func (h *apiHandler) authorize(r *request, sn *state.Snapshot) error {
	if !r.caller.Node.IsZero() {
		r.authorizer = acl.Everything() // authorizeCallerKind has checked the route
		return nil
	}
	p, err := h.authenticate(sn, r.caller)
	if err != nil {
		return err
	}
	r.authorizer, r.token, r.run = p.authorizer, p.token, p.run
	resource := r.resource(sn)
	if r.run != nil {
		if err := h.authorizeRun(r, sn, resource); err != nil {
			return err
		}
	}
	within := resource.Namespace
	if (r.route == api.JobsParse || r.route == api.JobValidate) && r.query.Get("namespace") == "" { // the job names its namespace
		within = cluster.AllNamespaces
	}
	if r.route.Path == api.JobStatusesList.Path && r.ContentLength != 0 { // the body names the namespaces
		within = cluster.AllNamespaces
	}
	if p.authorizer.May(r.route.Needs, resource) || r.isACLFiltered() && p.authorizer.Some(r.route.Needs, within) {
		return h.authorizeProtected(r, sn, resource)
	}
	switch r.route { // the handlers check each object
	case api.ServicesList, api.ServiceRead:
		if p.authorizer.IsTaskIn(within) {
			return nil
		}
	case api.ProblemsList, api.IncidentsList:
		if mayReadSomeProblems(p.authorizer) {
			return nil
		}
	case api.ServiceDelete:
		if p.authorizer.Some(api.SubmitJob, within) || p.authorizer.Some(api.DeleteServiceRegistration, within) {
			return nil
		}
	}
	if r.route == api.ProjectWrite && p.token != nil { // its owner needs more than the route does
		p.advice = grantAdvice(api.WriteVariable)
	}
	if r.route == api.JobPeriodicForce { // as in Nomad, either capability is enough
		if p.authorizer.May(api.DispatchJob, resource) {
			return nil
		}
		return permissionDenied(p, api.DispatchJob, resource) // name the narrower one
	}
	return permissionDenied(p, r.route.Needs, resource)
}

// revocationCheck returns a function that reports whether the caller has lost access to the
// request. Access counts as lost only after it was seen once, because a lagging server may not know
// of it yet.
func (h *apiHandler) revocationCheck(r *request) func() bool {
	probe := *r
	could := h.authorize(&probe, h.Core.Snapshot()) == nil
	return func() bool {
		can := h.authorize(&probe, h.Core.Snapshot()) == nil
		could = could || can
		return could && !can
	}
}

// tokenWaitTimeout is how long a follower waits for an unknown token, which may have just been
// created.
const tokenWaitTimeout = 300 * time.Millisecond

// authorizeStale is like authorize, for a server that may lag slightly behind the leader.
func (h *apiHandler) authorizeStale(r *request) error {
	ctx, cancel := context.WithTimeout(r.Context(), tokenWaitTimeout)
	defer cancel()
	for {
		sn := h.Core.Snapshot()
		err := h.authorize(r, sn)
		if !errors.Is(err, errUnknownToken) || h.Core.Leadership().Self {
			return err
		}
		if _, waitErr := h.Core.Store().Wait(ctx, sn.KeyIndex(acl.Changed()), acl.Changed()); waitErr != nil {
			return err
		}
	}
}

// requireCapability checks a capability that the request needs in addition to its route's.
func (h *handlerBase) requireCapability(r *request, c api.Capability, resource acl.Resource) error {
	if r.authorizer.May(c, resource) {
		return nil
	}
	p, err := h.authenticate(h.Core.Snapshot(), r.caller)
	if err != nil {
		return err
	}
	return permissionDenied(p, c, resource)
}

// permissionDenied returns an error that names the missing capability and how to get it.
func permissionDenied(p principal, c api.Capability, resource acl.Resource) error {
	about := ""
	if c == api.ManageAccess && p.token != nil {
		p.advice = "managing access requires full permissions: use root on a server, or a management token"
	}
	switch {
	case resource.Variable != "":
		about = fmt.Sprintf(" for variable %.128q in namespace %.128q", resource.Variable, resource.Namespace)
	case strings.Contains(string(c), ":"), c == api.Trust, c == api.ManageAccess:
	case resource.Job != "":
		about = fmt.Sprintf(" for job %.100q in namespace %.128q", resource.Job, resource.Namespace)
	default:
		about = fmt.Sprintf(" in namespace %.128q", resource.Namespace)
	}
	if !strings.Contains(string(c), ":") && !p.authorizer.Some(c, resource.Namespace) {
		if other := p.authorizer.NamespaceWith(c); other != "" {
			p.advice = fmt.Sprintf("it has that capability in namespace %q: select it with -namespace %[1]s or CLUSTER_NAMESPACE", other)
		}
	}
	return cluster.Errorf(cluster.CodeForbidden, "Permission denied: %s lacks the capability %q%s: %s", p.name, c, about, cmp.Or(p.advice, grantAdvice(c)))
}

// grantAdvice names the permission of `cluster access` that has a capability.
func grantAdvice(c api.Capability) string {
	return fmt.Sprintf("an administrator can add the permission %q to the list in `cluster access update NAME -may`", acl.PhraseFor(c))
}

// isACLFiltered reports whether the handler filters by ACL itself, so that the capability on any
// resource is enough to call it.
func (r *request) isACLFiltered() bool {
	return r.route == api.JobsRegister || r.route == api.JobValidate || r.route == api.JobsParse || r.route == api.SearchPrefix || r.route == api.ServiceRead || r.route == api.NodePoolJobs || r.route == api.ImagePartWrite || !strings.Contains(r.route.Path, "{")
}

// resource returns the ACL resource that the request's path names, resolved through the state.
func (r *request) resource(sn *state.Snapshot) acl.Resource {
	resource := acl.Resource{Namespace: r.namespace}
	_, rest, named := strings.Cut(r.route.Path, "{")
	if r.route.Kind == api.OnNode && !named { // on other routes node_id is not used for routing, so a caller could name any node
		resource.Node, _ = cluster.ParseID(strings.ToLower(r.query.Get("node_id")))
	}
	kind, _, _ := strings.Cut(rest, "}")
	switch kind {
	case "job":
		resource.Job = r.arg
		if strings.Count(r.route.Path, "{") > 1 {
			resource.Job, _ = r.route.Split(r.arg)
		}
	case "variable":
		resource.Variable = r.variablePath()
	case "image":
		resource = imageResource(r.namespace, r.arg)
	case "name", "namespace":
		resource.Namespace = r.arg
	case "node", "alloc", "eval", "deployment", "volume", "claim":
		id, err := cluster.ParseID(strings.ToLower(r.arg))
		if err != nil {
			return resource
		}
		switch kind {
		case "node":
			resource.Node = id
		case "alloc":
			if a := sn.Alloc(id); a != nil {
				resource = allocResource(a)
			}
		case "eval":
			if e := sn.Eval(id); e != nil {
				resource = acl.Resource{Namespace: e.Namespace, Job: e.JobID}
			}
		case "volume":
			if v := sn.Volume(id); v != nil {
				resource = acl.Resource{Namespace: v.Namespace}
			}
		case "claim":
			if c := volumeClaim(sn, id); c != nil {
				resource = acl.Resource{Namespace: c.Namespace}
			}
		case "deployment":
			if d := sn.Deployment(id); d != nil {
				resource = acl.Resource{Namespace: d.Namespace, Job: d.JobID}
			}
		}
	}
	return resource
}

func allocResource(a *cluster.Allocation) acl.Resource {
	return acl.Resource{Namespace: a.Namespace(), Job: a.Job.ID, Node: a.NodeID}
}

// canList reports whether a list includes the resource: it is in the requested namespace, and the
// caller may read it.
func (r *request) canList(resource acl.Resource) bool {
	return r.inNamespace(resource.Namespace) && r.authorizer.May(r.route.Needs, resource)
}
