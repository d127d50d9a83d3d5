// This file implements the routes of registry logins.

package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/registryhost"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) registryEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.RegistriesList:    {read: listRegistries},
		api.RegistryLogin:     {write: h.logInToRegistry, audit: "log in to registry"},
		api.RegistryLogout:    {write: h.logOutOfRegistry, audit: "log out of registry"},
		api.SelfRegistryLogin: {read: h.readRegistryLogin},
		api.NodeRegistryCheck: {node: h.nodeOfQuery},
	}
}

func listRegistries(r *request, sn *state.Snapshot) (readResult, error) {
	all := slices.DeleteFunc(registries.List(sn, r.namespace), func(l api.RegistryListStub) bool { return !r.canList(acl.Resource{Namespace: l.Namespace}) })
	return staticResult(orEmpty(all), registries.Changed()), nil
}

// registryToChange returns the request's registry, if the caller may store secrets for it.
func (h *apiHandler) registryToChange(r *request) (string, error) {
	registry, err := registryhost.Parse(r.arg)
	if err != nil {
		return "", err
	}
	return registry, h.requireCapability(r, api.WriteVariable, acl.Resource{Namespace: r.namespace, Variable: "registries/" + registry})
}

func (h *apiHandler) logInToRegistry(r *request) (writeResult, error) {
	registry, err := h.registryToChange(r)
	if err != nil {
		return writeResult{}, err
	}
	var credentials api.RegistryCredentials
	if err := r.decode("credentials", &credentials); err != nil {
		return writeResult{}, err
	}
	put := func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		if sn.Namespace(r.namespace) == nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "namespace %.128q does not exist: see `cluster namespace list`", r.namespace)
		}
		return registries.Put(sn, h.sealer(), r.namespace, registry, credentials, time.Now().UnixNano())
	}
	response := api.RegistryLoginResponse{Registry: registry}
	_, err = put(h.Core.Snapshot())
	if err = cmp.Or(h.storage.checkServersSupport(state.KindFields05), registries.Validate(credentials), err); err == nil {
		response.OldNodes, err = h.checkRegistryLogin(r.Context(), r.namespace, api.RegistryCheckRequest{Registry: registry, Credentials: credentials})
	}
	if err != nil {
		return writeResult{}, fmt.Errorf("log in to %s: %w", registry, err)
	}
	h.variables.mu.Lock() // as deleteNamespace does
	defer h.variables.mu.Unlock()
	done, err := h.swapOnce(r, put)
	return writeResult{response, done.index}, err
}

// The limits of a login's check, which must end before the client gives up on the write.
const maxRegistryChecks, registryCheckTimeout = 2, 10 * time.Second

// checkRegistryLogin has a node log in, because nodes have the registries' certificates and settings.
// It returns the names of the namespace's nodes that are too old for logins.
func (h *apiHandler) checkRegistryLogin(ctx context.Context, namespace string, request api.RegistryCheckRequest) (old []string, err error) {
	var able []*cluster.Node
	for _, n := range nodesOfNamespace(h.Core.Snapshot(), namespace) {
		switch runtime := n.Drivers["docker"]; {
		case runtime.Detected && !registries.Supports(n):
			old = append(old, n.Name)
		case runtime.Healthy && n.Status == cluster.NodeStatusReady:
			able = append(able, n)
		}
	}
	slices.Sort(old)
	err = cluster.Errorf(cluster.CodeRejected, "no node that runs containers for namespace %q is ready to verify the credentials: see `cluster node status`", namespace)
	if len(old) > 0 {
		err = cluster.NeedsUpgrade("node %s is too old to verify and use the credentials: upgrade it first", old[0])
	}
	body, _ := json.Marshal(request) // it has only strings
	for _, n := range able[:min(len(able), maxRegistryChecks)] {
		var result api.RegistryCheck
		limited, cancel := context.WithTimeout(ctx, registryCheckTimeout)
		if err := h.callNodeAsServer(limited, n.ID, api.NodeRegistryCheck.Method, api.NodeRegistryCheck.Path, body, &result); err != nil {
			result.Error = err.Error()
		}
		if cancel(); result.Error == "" {
			return old, nil
		}
		if err = cluster.Errorf(cluster.CodeRejected, "nothing was stored, because it failed on node %s: %s", n.Name, result.Error); result.Refused {
			break
		}
	}
	return old, err
}

// nodesOfNamespace returns the nodes that a namespace's jobs may use, starting with its default pool.
func nodesOfNamespace(sn *state.Snapshot, namespace string) []*cluster.Node {
	ns := cmp.Or(sn.Namespace(namespace), new(cluster.Namespace))
	allows := func(pool string) bool { return ns.Allows(&cluster.Job{NodePool: pool}) == nil }
	var preferred, others []*cluster.Node
	for n := range sn.Nodes() {
		if n.NodePool == ns.DefaultPool() {
			preferred = append(preferred, n)
		} else if allows(n.NodePool) || allows(cluster.AllNodePool) {
			others = append(others, n)
		}
	}
	return append(preferred, others...)
}

func (h *apiHandler) logOutOfRegistry(r *request) (writeResult, error) {
	registry, err := h.registryToChange(r)
	if err != nil {
		return writeResult{}, err
	}
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		return registries.Delete(sn, r.namespace, registry)
	})
}

// readRegistryLogin gives a login to a node that has an allocation or a standby image of the namespace.
func (h *apiHandler) readRegistryLogin(r *request, sn *state.Snapshot) (readResult, error) {
	image := api.ServiceImage{Namespace: r.query.Get("of"), JobID: r.query.Get("job"), Group: r.query.Get("group")}
	credentials, err := registries.Credentials(sn, h.sealer(), image.Namespace, r.query.Get("registry"))
	if err != nil {
		return readResult{}, err
	}
	source, knowsStandby := h.Core.(serviceImageSource)
	if credentials != nil && !runsNamespace(sn, r.caller.Node, image.Namespace) && (!knowsStandby || !source.ServiceImageStatus(r.caller.Node, image).Allowed) {
		return readResult{}, cluster.Errorf(cluster.CodeForbidden, "Permission denied: no allocation of namespace %.128q runs on node %s, so the node may not use its registry logins", image.Namespace, r.caller.Node)
	}
	return staticResult(credentials, registries.Changed()), nil
}

// attachRegistryLogin adds the namespace's login to a request for a node, unless the caller has sent
// credentials.
func (h *apiHandler) attachRegistryLogin(r *request, sn *state.Snapshot, node cluster.ID, image string) error {
	if api.RegistryCredentialsOf(r.Header) != nil || !registries.Supports(sn.Node(node)) {
		return nil
	}
	registry := registryhost.OfImage(image)
	credentials, err := registries.Credentials(sn, h.sealer(), r.namespace, registry)
	if credentials != nil {
		r.Request = r.Clone(r.Context())
		credentials.SetHeader(r.Header)
		r.Header.Set(api.HeaderLoginRegistry, registry)
	}
	return err
}
