// This file implements the route that tells nodes the service names in registered jobs, for DNS.

package web

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) declaredServiceEndpoints() map[api.Route]endpoint {
	cache := new(declaredServicesCache)
	return map[api.Route]endpoint{
		api.SelfDeclaredServices: {read: func(r *request, sn *state.Snapshot) (readResult, error) {
			epoch := h.Core.Leadership().Epoch
			if nodeEpoch := r.query.Get("epoch"); nodeEpoch != "" && nodeEpoch != strconv.FormatUint(epoch, 10) {
				r.index = 0
			}
			return readResult{[]state.Key{state.TableKey(state.Jobs)}, func(meta api.Meta) (any, error) {
				response := cache.get(sn, epoch, meta.Index)
				if response.Digest == r.query.Get("digest") {
					response.Names = nil
				}
				return response, nil
			}}, nil
		}},
	}
}

// declaredServicesCache holds the latest response, because each change of a job wakes the queries of
// all nodes.
type declaredServicesCache struct {
	mu   sync.Mutex // held while the response is computed
	last api.SelfDeclaredServicesResponse
}

// get returns the response for the snapshot, whose jobs last changed at index.
func (c *declaredServicesCache) get(sn *state.Snapshot, epoch, index uint64) api.SelfDeclaredServicesResponse {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.Epoch == epoch && c.last.Index == index {
		return c.last
	}
	var names []cluster.ServiceName
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		names = append(names, job.DeclaredServices()...)
	}
	slices.SortFunc(names, func(a, b cluster.ServiceName) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Service, b.Service))
	})
	names = slices.Compact(names)
	digest := sha256.New()
	for _, name := range names {
		fmt.Fprintf(digest, "%q%q", name.Namespace, name.Service)
	}
	c.last = api.SelfDeclaredServicesResponse{Epoch: epoch, Index: index, Digest: hex.EncodeToString(digest.Sum(nil)[:16]), Names: names}
	return c.last
}
