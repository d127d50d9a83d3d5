// This file implements the routes of backup destinations and policies.

package web

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) backupSettingsEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.DestinationsList:    {read: h.listDestinations, run: aboutCluster},
		api.DestinationWrite:    {write: h.writeDestination, audit: "write backup destination"},
		api.DestinationDelete:   {write: h.deleteDestination, audit: "delete backup destination"},
		api.DestinationTest:     {write: h.testDestination, unaudited: true},
		api.BackupSettingsRead:  {read: readBackupSettings, run: aboutNamespace},
		api.BackupPolicyWrite:   {write: h.writeClusterPolicy, audit: "write backup policy"},
		api.SnapshotPolicyWrite: {write: h.writeClusterPolicy, audit: "write snapshot policy"},
		api.VolumePolicyWrite:   {write: h.writeVolumePolicy, audit: "write backup policy of volume", run: aboutVolume},
		api.BackupShrinkDismiss: {write: h.dismissBackupShrink, audit: "dismiss shrink of volume"},
		api.SelfBackups:         {read: h.readBackupAssignments},
	}
}

const backupSettingsNoun = "backup destinations and cluster-wide policies"

// checkBackupPoliciesSupported fails while a server would ignore policies as leader.
func (h *storageHandler) checkBackupPoliciesSupported() error {
	return h.checkServersSupport(state.KindTypedFields)
}

func (h *handlerBase) checkServersSupport(kind state.Kind) error {
	if gate, ok := h.Core.(interface{ CheckSupported(state.Kind) error }); ok {
		return gate.CheckSupported(kind)
	}
	return nil
}

func (h *storageHandler) listDestinations(r *request, sn *state.Snapshot) (readResult, error) {
	_, err := h.operatorSealer(r, backupSettingsNoun)
	return staticResult(backups.Destinations(sn), append(backups.Keys(), state.TableKey(state.Volumes))...), err
}

func (h *storageHandler) writeDestination(r *request) (_ writeResult, err error) {
	sealer, err := h.operatorSealer(r, backupSettingsNoun)
	if err != nil {
		return writeResult{}, err
	}
	if result, repeated := h.cachedResult(r); repeated {
		return writeResult{[]api.DestinationResult{}, result.Index}, nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("add backup destination %.64q: %w", r.arg, err)
		}
	}()
	var d api.DestinationConfig
	replace, err := r.boolParam("replace")
	if err := cmp.Or(err, r.decode("backup destination", &d), h.checkBackupPoliciesSupported()); err != nil {
		return writeResult{}, err
	}
	if gate, ok := h.Core.(autopilotOperator); ok && d.Format != "" {
		if err := gate.CheckSupported(state.KindFields05); err != nil {
			return writeResult{}, err
		}
	}
	put := func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		return backups.PutDestination(sn, sealer, r.arg, d, replace)
	}
	if _, err := put(h.Core.Snapshot()); err != nil {
		return writeResult{}, err
	}
	results := h.probeDestination(r, backups.ForRepositories(d, resticspec.IndexRepository))
	works := func(result api.DestinationResult) bool { return result.Error == "" }
	leaderReads := backups.IsRemote(d.Location) && d.Format == ""
	if !slices.ContainsFunc(results, works) || leaderReads && !works(results[0]) {
		failed := results[0]
		if d.Format != "" { // the leader may only lack restic
			failed = results[len(results)-1]
		}
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "it was not stored, because its test failed on node %s: %s",
			failed.Node, failed.Error)
	}
	done, err := h.swapOnce(r, put)
	return writeResult{results, done.index}, err
}

func (h *storageHandler) testDestination(r *request) (writeResult, error) {
	sealer, err := h.operatorSealer(r, backupSettingsNoun)
	if err != nil {
		return writeResult{}, err
	}
	d, err := backups.OpenDestination(h.Core.Snapshot(), sealer, r.arg, resticspec.IndexRepository)
	if err != nil {
		return writeResult{}, err
	}
	return writeResult{value: h.probeDestination(r, d)}, nil
}

func (h *storageHandler) deleteDestination(r *request) (writeResult, error) {
	if _, err := h.operatorSealer(r, backupSettingsNoun); err != nil {
		return writeResult{}, err
	}
	force, err := r.boolParam("force")
	if err != nil {
		return writeResult{}, err
	}
	h.backupSettingsMu.Lock()
	defer h.backupSettingsMu.Unlock()
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) { return backups.DeleteDestination(sn, r.arg, force) })
}

func readBackupSettings(_ *request, sn *state.Snapshot) (readResult, error) {
	return staticResult(backups.Settings(sn), backups.Keys()...), nil
}

func (h *storageHandler) decodeBackupPolicy(r *request) (req api.BackupPolicyRequest, err error) {
	if err := r.decode("backup policy", &req); err != nil || req.Policy == nil {
		return req, err
	}
	now := time.Now()
	req.Policy.ModifyTime = now.UnixNano()
	err = cmp.Or(h.checkBackupPoliciesSupported(), req.Policy.Validate())
	if err == nil && req.Policy.HasFields05() {
		err = h.checkServersSupport(state.KindFields05)
	}
	if err == nil && req.Policy.Next(now).IsZero() {
		err = cluster.Errorf(cluster.CodeInvalid, "the cron expression %.100q matches no future time", req.Policy.Cron)
	}
	if err != nil {
		return req, fmt.Errorf("set backup policy: %w", err)
	}
	return req, nil
}

func (h *storageHandler) writeClusterPolicy(r *request) (writeResult, error) {
	sealer, err := h.operatorSealer(r, backupSettingsNoun)
	if err != nil {
		return writeResult{}, err
	}
	req, err := h.decodeBackupPolicy(r)
	if err != nil {
		return writeResult{}, err
	}
	h.backupSettingsMu.Lock()
	defer h.backupSettingsMu.Unlock()
	done, err := h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		if r.route == api.SnapshotPolicyWrite {
			return backups.SetSnapshotPolicy(sn, sealer, req)
		}
		return backups.SetDefaultPolicy(sn, req.Policy)
	})
	var response api.BackupPolicyResponse
	if sn := h.Core.Snapshot(); r.route == api.BackupPolicyWrite {
		response.Warnings = backups.Warnings(sn, slices.Collect(sn.Volumes(cluster.AllNamespaces))...)
	}
	return writeResult{response, done.index}, err
}

func (h *storageHandler) writeVolumePolicy(r *request) (writeResult, error) {
	req, err := h.decodeBackupPolicy(r)
	if err != nil {
		return writeResult{}, err
	}
	h.backupSettingsMu.Lock()
	defer h.backupSettingsMu.Unlock()
	return h.retryOnConflict(func(*state.Snapshot) (writeResult, error) {
		v, err := h.requestedVolume(r)
		if err != nil {
			return writeResult{}, err
		}
		r.auditObject(v.Namespace, v.Name)
		done, err := h.volumes.SetBackupPolicy(r.Context(), v, req.Policy)
		return writeResult{api.BackupPolicyResponse{Warnings: done.Warnings}, done.Index}, err
	})
}

func (h *storageHandler) dismissBackupShrink(r *request) (writeResult, error) {
	return h.retryOnConflict(func(*state.Snapshot) (writeResult, error) {
		v, err := h.requestedVolume(r)
		if err != nil {
			return writeResult{}, err
		}
		r.auditObject(v.Namespace, v.Name)
		done, err := h.volumes.DismissShrink(r.Context(), v)
		if err != nil {
			return writeResult{}, err
		}
		return writeResult{v.Backup.Shrink, done.Index}, nil
	})
}

func (h *storageHandler) readBackupAssignments(r *request, sn *state.Snapshot) (readResult, error) {
	sealer, ok := h.Core.(backups.Sealer)
	if !ok {
		return readResult{}, errNoServer
	}
	keys := append(backups.Keys(), state.TableKey(state.Volumes))
	return readResult{keys, func(api.Meta) (any, error) { return backups.Assignments(sn, sealer, r.caller.Node) }}, nil
}
