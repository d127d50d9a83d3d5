// This file implements the routes for the keys that encrypt variables.

package web

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

func listRootKeys(_ *request, sn *state.Snapshot) (readResult, error) {
	keys, err := rootKeys(sn)
	return staticResult(keys, vars.KeysKey()), err
}

// rootKeys returns the keys that encrypt variables, the active one first.
func rootKeys(sn *state.Snapshot) ([]api.RootKey, error) {
	keys, _, err := vars.DataKeys(sn)
	if err != nil {
		return nil, err
	}
	seals := map[string]int{}
	for r, err := range vars.Records(sn, cluster.AllNamespaces, "") {
		if err != nil {
			return nil, err
		}
		seals[r.Key]++
	}
	index, views := sn.KeyIndex(vars.KeysKey()), []api.RootKey{}
	for i, key := range keys {
		state := "active"
		if i > 0 {
			state = "rekeying"
		}
		views = append(views, api.RootKey{KeyID: key.ID, Algorithm: "aes256-gcm", State: state, Variables: seals[key.ID], CreateTime: key.Created, CreateIndex: index, ModifyIndex: index})
	}
	return views, nil
}

// rotateRootKey activates a new key for variables. The leader re-encrypts existing variables in the
// background.
func (h *apiHandler) rotateRootKey(r *request) (writeResult, error) {
	if algorithm := r.query.Get("algo"); algorithm != "" && algorithm != "aes256-gcm" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "rotate key: the only supported algorithm is aes256-gcm")
	}
	if r.query.Get("publish_time") != "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "rotate key: the new key is used immediately: omit publish_time")
	}
	done, err := h.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		_, swap, err := h.variables.keys.Rotate(sn, time.Now().UnixNano())
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID(), Swaps: []state.MetaSwap{swap}})
		return writeResult{index: result.Index}, err
	})
	if err != nil {
		return writeResult{}, err
	}
	keys, err := rootKeys(h.Core.Snapshot())
	if err == nil {
		done.value = api.RootKeyResponse{Key: &keys[0]}
	}
	return done, err
}

// deleteRootKey exists for Nomad clients and changes nothing: a key is removed automatically once
// no variable uses it.
func (h *apiHandler) deleteRootKey(r *request) (writeResult, error) {
	keys, err := rootKeys(h.Core.Snapshot())
	if err != nil {
		return writeResult{}, err
	}
	for i, key := range keys {
		switch {
		case key.KeyID != r.arg:
		case i == 0:
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete key %s: it is the active key: rotate it first", key.KeyID)
		case key.Variables > 0:
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete key %s: %d variables would be lost: the key is removed automatically once they are re-encrypted with the active key", key.KeyID, key.Variables)
		}
	}
	return writeResult{}, nil
}
