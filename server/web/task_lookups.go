// This file implements the lookups of variables, services and identities for tasks.

package web

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
	"github.com/cluster/cluster/server/web/internal/varlookup"
)

// lookupHandler serves the variables, services and identity tokens that a node's tasks read. A node
// sends one blocking query for all its tasks.
type lookupHandler struct {
	*apiHandler
	sealer   sealer
	keys     *vars.Keys
	signer   server.TaskSigner
	declared declaredServicesCache
}

// maxLookups limits the request body, in bytes. It fits a thousand tasks with a hundred lookups
// each.
const maxLookups = 16 * api.MaxBody

func (h *apiHandler) lookupEndpoints() map[api.Route]endpoint {
	secrets, ok := h.Core.(sealer)
	if !ok {
		return nil
	}
	l := &lookupHandler{apiHandler: h, sealer: secrets, keys: &h.variables.keys}
	return map[api.Route]endpoint{api.SelfLookups: {read: l.read}, api.SelfRestartSlot: {read: h.acquireRestartSlot}}
}

// taskLookup is one task's part of a lookup request.
type taskLookup struct {
	cluster.TaskLookups
	alloc      *cluster.Allocation
	authorizer *acl.Authorizer
	denial     string        // why the task gets no results at all
	aclError   string        // why its permissions cannot be determined
	keys       [][]state.Key // watch keys, per lookup
}

func (l *lookupHandler) read(r *request, sn *state.Snapshot) (readResult, error) {
	var req api.SelfLookupsRequest
	if int64(len(r.body)) > maxLookups {
		return readResult{}, cluster.Errorf(cluster.CodeTooLarge, "read lookups: %d bytes exceed the limit of %d", len(r.body), maxLookups)
	}
	if err := decodeJSON("lookups", r.body, &req); err != nil {
		return readResult{}, err
	}
	epoch := l.Core.Leadership().Epoch
	nodeEpoch := r.query.Get("epoch")
	fresh := nodeEpoch != "" && nodeEpoch != strconv.FormatUint(epoch, 10) // the node's indexes are from another epoch
	var keys []state.Key
	tasks := make([]taskLookup, len(req.Tasks))
	for i, requested := range req.Tasks {
		if fresh {
			requested.Since = 0
		}
		t := newTaskLookup(r.caller.Node, sn, requested)
		if t.Since == 0 {
			r.index = 0
		}
		tasks[i] = t
		keys = append(keys, slices.Concat(t.keys...)...)
	}
	return readResult{keys, func(api.Meta) (any, error) {
		response := api.SelfLookupsResponse{Epoch: epoch, Index: sn.Index(), Tasks: make([]cluster.TaskLookupResults, len(tasks))}
		for i := range tasks {
			found, err := l.resolveTask(sn, &tasks[i])
			if err != nil {
				return nil, err
			}
			response.Tasks[i] = found
		}
		return response, nil
	}}, nil
}

// newTaskLookup resolves a task's permissions. The task must run on the calling node, so that a
// node learns only what its own tasks may read.
func newTaskLookup(node cluster.ID, sn *state.Snapshot, requested cluster.TaskLookups) taskLookup {
	t := taskLookup{TaskLookups: requested, alloc: sn.Alloc(requested.Alloc)}
	switch {
	case t.alloc == nil || t.alloc.NodeID != node || t.alloc.Group() == nil || t.alloc.Group().Task(requested.Task) == nil:
		t.denial = "the task is not on this node"
	case !t.alloc.Occupies():
		t.denial = "the task has stopped"
	}
	if t.denial != "" {
		return t
	}
	var err error
	if t.authorizer, err = acl.TaskAuthorizer(sn, t.alloc, requested.Task); err != nil { // must not block other tasks' lookups
		t.authorizer, t.aclError = acl.Nothing(), fmt.Sprintf("cannot determine the permissions of %s: %v", t.describe(), err)
	}
	if t.authorizer.Since() > t.Since { // a previously denied object may not have changed itself
		t.Since = 0
	}
	for i := range t.Lookups {
		t.Lookups[i].Namespace = cmp.Or(t.Lookups[i].Namespace, t.alloc.Namespace())
		t.keys = append(t.keys, t.watchKeys(sn, t.Lookups[i]))
	}
	return t
}

// watchKeys returns the state keys whose change can affect the lookup's result.
func (t *taskLookup) watchKeys(sn *state.Snapshot, q cluster.Lookup) []state.Key {
	if t.denialReason(sn, q) != "" {
		return acl.ServicePermissionKeys() // they include those of variables
	}
	switch q.Kind {
	case cluster.LookupVariable:
		return []state.Key{vars.PathKey(q.Namespace, q.Name)}
	case cluster.LookupVariables, cluster.LookupPaths:
		return []state.Key{vars.PrefixKey(q.Namespace, q.Name), acl.PoliciesChanged()}
	case cluster.LookupService:
		return t.serviceKeys(sn, q)
	case cluster.LookupServices:
		return []state.Key{state.TableKey(state.Services)}
	case cluster.LookupNodes:
		return []state.Key{state.TableKey(state.Nodes)}
	}
	return nil
}

// denialReason returns the permission that the task lacks for the lookup and how to grant it, or
// "".
func (t *taskLookup) denialReason(sn *state.Snapshot, q cluster.Lookup) string {
	if t.aclError != "" && q.Kind != cluster.LookupIdentity {
		return t.aclError
	}
	switch q.Kind {
	case cluster.LookupVariable:
		if !t.authorizer.Variable(acl.ReadVariable, q.Namespace, q.Name) {
			return t.readDenial(fmt.Sprintf("variable %q", q.Name), q.Namespace)
		}
	case cluster.LookupService, cluster.LookupServices:
		if q.Namespace != t.alloc.Namespace() && !acl.MayReadServices(sn, t.authorizer, q.Namespace) {
			return fmt.Sprintf("%s may not read services in namespace %q: bind a policy that allows it to the job", t.describe(), q.Namespace)
		}
	}
	return ""
}

func (t *taskLookup) readDenial(what, namespace string) string {
	return fmt.Sprintf("%s may not read %s in namespace %q: bind a policy that allows it to the job, or store the items in %q, which it may read", t.describe(), what, namespace,
		acl.OwnPath(t.alloc.Job))
}

func (t *taskLookup) describe() string {
	return fmt.Sprintf("task %q of job %q", t.Task, acl.Family(t.alloc.Job))
}

// resolveTask resolves those lookups of a task that may have changed since the node last saw them.
func (l *lookupHandler) resolveTask(sn *state.Snapshot, t *taskLookup) (all cluster.TaskLookupResults, err error) {
	if t.denial != "" {
		return cluster.TaskLookupResults{Refused: t.denial}, nil
	}
	all.Found = make([]*cluster.LookupResult, len(t.Lookups))
	for i, q := range t.Lookups {
		if t.Since > 0 && maxKeyIndex(sn, t.keys[i]) <= t.Since {
			continue
		}
		if refused := t.denialReason(sn, q); refused != "" {
			all.Found[i] = &cluster.LookupResult{Refused: refused}
			continue
		}
		found, err := l.resolve(sn, t, q)
		if cluster.CodeOf(err) == cluster.CodeUnavailable {
			return all, err
		}
		if err != nil { // must not block other tasks' lookups
			found = &cluster.LookupResult{Refused: err.Error()}
		}
		all.Found[i] = found
	}
	return all, nil
}

func (l *lookupHandler) resolve(sn *state.Snapshot, t *taskLookup, q cluster.Lookup) (*cluster.LookupResult, error) {
	found := new(cluster.LookupResult)
	switch q.Kind {
	case cluster.LookupVariable:
		v, err := vars.Get(sn, l.keys.Open, q.Namespace, q.Name)
		if v != nil {
			found.Variables = []*cluster.Variable{v}
		}
		return found, err
	case cluster.LookupVariables, cluster.LookupPaths:
		var err error
		if found.Variables, err = varlookup.UnderPrefix(sn, t.authorizer, l.keys, q); err != nil {
			return nil, err
		}
		if len(found.Variables) == 0 && varlookup.PrefixDenied(sn, t.authorizer, q) { // a denial differs from an empty result
			return &cluster.LookupResult{Refused: t.readDenial(fmt.Sprintf("any variable under %q", q.Name), q.Namespace)}, nil
		}
	case cluster.LookupService:
		return l.resolveService(sn, t, q)
	case cluster.LookupServices:
		found.Services = distinctServices(sn, q.Namespace)
	case cluster.LookupNodes:
		found.Nodes = readyNodes(sn)
	case cluster.LookupIdentity:
		token, err := l.signIdentity(sn, t, q.Name)
		found.Token = token
		return found, err
	default:
		return nil, cluster.Errorf(cluster.CodeInvalid, "look up %.40q: not supported by this server, which is older than the node", q.Kind)
	}
	return found, nil
}

// distinctServices returns one registration per service name and tag set, sorted by name.
func distinctServices(sn *state.Snapshot, namespace string) []*cluster.ServiceRegistration {
	seen := map[string]bool{}
	var all []*cluster.ServiceRegistration
	for service := range sn.Services(namespace) {
		for _, e := range registrations(sn, service) {
			if key := e.ServiceName + "\x00" + strings.Join(e.Tags, "\x00"); !seen[key] {
				seen[key] = true
				all = append(all, e)
			}
		}
	}
	slices.SortFunc(all, func(a, b *cluster.ServiceRegistration) int {
		return cmp.Or(strings.Compare(a.ServiceName, b.ServiceName), slices.Compare(a.Tags, b.Tags))
	})
	return all
}

// readyNodes returns the ready nodes, sorted by name.
func readyNodes(sn *state.Snapshot) []cluster.FoundNode {
	var all []cluster.FoundNode
	for n := range sn.Nodes() {
		if n.Status == cluster.NodeStatusReady {
			all = append(all, cluster.FoundNode{ID: n.ID, Name: n.Name, Datacenter: n.Datacenter, Address: n.Address(), Meta: n.Meta})
		}
	}
	slices.SortFunc(all, func(a, b cluster.FoundNode) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID))
	})
	return all
}

// signIdentity signs a token for the task's workload identity with the given name.
func (l *lookupHandler) signIdentity(sn *state.Snapshot, t *taskLookup, name string) (*cluster.TaskToken, error) {
	identity, err := findIdentity(t.alloc.Group().Task(t.Task), name)
	if err != nil {
		return nil, err
	}
	claims, renew := server.ClaimsOf(t.alloc, t.Task, identity, l.Issuer, l.Core.Time())
	text, err := l.signer.Sign(sn, l.sealer.OpenSecret, claims)
	if err != nil {
		return nil, err
	}
	token := &cluster.TaskToken{Text: text, Renew: renew}
	if claims.Expiry != nil {
		token.Expires = claims.Expiry.Time().UnixNano()
	}
	return token, nil
}

// findIdentity returns the task's identity with the given name. The default identity is nil if the
// task does not configure it.
func findIdentity(t *cluster.Task, name string) (*cluster.WorkloadIdentity, error) {
	if name == "" || name == cluster.DefaultIdentity {
		return t.Identity, nil
	}
	for i := range slices.Backward(t.Identities) { // the last of several with one name wins
		if t.Identities[i].Name == name {
			return &t.Identities[i], nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeInvalid, "look up identity %.128q: task %q has no identity with that name", name, t.Name)
}
