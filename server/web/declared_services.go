// This file implements the route that tells nodes the service names in registered jobs, for DNS.

package web

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) declaredServiceEndpoints() map[api.Route]endpoint {
	cache := new(declaredServicesCache)
	return map[api.Route]endpoint{
		api.SelfDeclaredServices: {read: func(r *request, sn *state.Snapshot) (readResult, error) {
			epoch := h.reconcileEpoch(r)
			return readResult{declaredServicesKeys(), func(api.Meta) (any, error) {
				response, err := cache.get(sn, epoch)
				if response.Digest == r.query.Get("digest") {
					response.Names, response.Scope, response.Aliases, response.AliasBlocks = nil, nil, nil, nil
				}
				return response, err
			}}, nil
		}},
	}
}

// declaredServicesKeys returns the state keys that the declared services depend on.
func declaredServicesKeys() []state.Key {
	return append(acl.ServicePermissionKeys(), state.TableKey(state.Jobs), state.TableKey(state.Namespaces))
}

// declaredServicesCache holds the latest response, because each change of a job wakes the queries of
// all nodes.
type declaredServicesCache struct {
	mu   sync.Mutex // held while the response is computed
	last api.SelfDeclaredServicesResponse
}

// get returns the response for the snapshot. The caller must not modify what it refers to.
func (c *declaredServicesCache) get(sn *state.Snapshot, epoch uint64) (api.SelfDeclaredServicesResponse, error) {
	index := maxKeyIndex(sn, declaredServicesKeys())
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.Epoch == epoch && c.last.Index == index {
		return c.last, nil
	}
	next := api.SelfDeclaredServicesResponse{Scope: &cluster.ServiceScope{Restricted: acl.ServicesRestricted(sn)}}
	jobs := slices.Collect(sn.Jobs(cluster.AllNamespaces, ""))
	for _, job := range jobs {
		next.Names = append(next.Names, job.DeclaredServices()...)
		next.Aliases = append(next.Aliases, job.DeclaredAliases()...)
		next.Scope.Declare(job)
	}
	slices.SortStableFunc(jobs, func(a, b *cluster.Job) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
	for _, job := range jobs {
		next.AliasBlocks = append(next.AliasBlocks, job.DeclaredAliasBlocks()...)
	}
	slices.SortFunc(next.Names, func(a, b cluster.ServiceName) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Service, b.Service))
	})
	next.Names = slices.Compact(next.Names)
	slices.SortFunc(next.Aliases, cluster.NetworkAlias.Compare)
	next.Aliases = slices.Compact(next.Aliases)
	if next.Scope.Restricted {
		next.Scope.Readers = acl.ServiceReaders(sn)
	}
	digest := sha256.New()
	if err := json.NewEncoder(digest).Encode(next); err != nil {
		return next, err
	}
	next.Epoch, next.Index, next.Digest = epoch, index, hex.EncodeToString(digest.Sum(nil)[:16])
	c.last = next
	return next, nil
}
