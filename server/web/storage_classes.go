// This file implements the routes of storage classes.

package web

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) storageClassEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.StorageClassesList:  {read: listStorageClasses, run: aboutNamespace},
		api.StorageClassWrite:   {write: h.writeStorageClass, audit: "write storage class"},
		api.StorageClassDelete:  {write: h.deleteStorageClass, audit: "delete storage class"},
		api.StorageClassTest:    {write: h.testStorageClass, unaudited: true},
		api.StorageClassDefault: {write: h.setDefaultStorageClass, audit: "set default storage class"},
	}
}

const sharesNoun = "shares and storage classes"

func listStorageClasses(r *request, sn *state.Snapshot) (readResult, error) {
	visible := func(v *cluster.Volume) bool { return r.canList(acl.Resource{Namespace: v.Namespace}) }
	return staticResult(shares.Classes(sn, r.namespace, visible), shares.ClassKeys()...), nil
}

func (h *storageHandler) writeStorageClass(r *request) (_ writeResult, err error) {
	sealer, err := h.operatorSealer(r, sharesNoun)
	if err != nil {
		return writeResult{}, err
	}
	if result, repeated := h.cachedResult(r); repeated {
		return writeResult{[]api.ShareTestResult{}, result.Index}, nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("add storage class %.64q: %w", r.arg, err)
		}
	}()
	var config api.StorageClassConfig
	replace, err := r.boolParam("replace")
	if err := cmp.Or(err, r.decode("storage class", &config), h.volumes.CheckSharing()); err != nil {
		return writeResult{}, err
	}
	marker, mark := shares.MarkerFor(h.Core.Snapshot(), r.arg, &config.Share, cluster.IDFrom(randomSeed(), 0).Short())
	put := func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		return shares.PutClass(sn, sealer, r.arg, marker, config, replace)
	}
	if _, err := put(h.Core.Snapshot()); err != nil {
		return writeResult{}, err
	}
	if err := h.requireHostPaths(r, &config.Share); err != nil {
		return writeResult{}, err
	}
	results, err := h.volumes.TestShare(r.Context(), api.ShareOperation{Share: &config.Share, Credentials: config.Credentials, Marker: marker}, mark)
	if err != nil {
		return writeResult{}, err
	}
	if !slices.ContainsFunc(results, func(result api.ShareTestResult) bool { return result.Error == "" }) {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "it was not stored, because its test failed on node %s: %s", results[0].Node, results[0].Error)
	}
	done, err := h.swapOnce(r, put)
	return writeResult{results, done.index}, err
}

// requireHostPaths applies the permission of `volume register -path` to a share that is a path on the hosts.
func (h *storageHandler) requireHostPaths(r *request, share *cluster.Share) error {
	if share.Type != cluster.SharePath {
		return nil
	}
	return h.requireCapability(r, api.WriteNode, acl.Resource{})
}

func (h *storageHandler) testStorageClass(r *request) (writeResult, error) {
	sealer, err := h.operatorSealer(r, sharesNoun)
	if err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	class, err := shares.FindClass(sn, r.arg)
	if err != nil {
		return writeResult{}, err
	}
	credentials, err := shares.Credentials(sn, sealer, r.arg, cluster.ID{})
	if err != nil {
		return writeResult{}, err
	}
	results, err := h.volumes.TestShare(r.Context(), api.ShareOperation{Share: &class.Share, Credentials: credentials, Marker: class.Marker}, false)
	return writeResult{value: results}, err
}

func (h *storageHandler) deleteStorageClass(r *request) (writeResult, error) {
	if _, err := h.operatorSealer(r, sharesNoun); err != nil {
		return writeResult{}, err
	}
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) { return shares.DeleteClass(sn, r.arg) })
}

func (h *storageHandler) setDefaultStorageClass(r *request) (writeResult, error) {
	if _, err := h.operatorSealer(r, sharesNoun); err != nil {
		return writeResult{}, err
	}
	var req api.DefaultClassRequest
	if err := cmp.Or(r.decodeOptional("default class", &req), h.volumes.CheckSharing()); err != nil {
		return writeResult{}, err
	}
	if r.arg == cluster.ClassReplicated {
		if err := h.volumes.CheckReplication(); err != nil {
			return writeResult{}, err
		}
	}
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		return shares.SetDefault(sn, r.arg, req.CapacityBytes)
	})
}
