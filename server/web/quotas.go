package web

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// This file implements the quota routes. Quotas and namespace restrictions are enforced when
// commands are applied; see state.WithAdmission.

func (h *apiHandler) quotaEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.QuotasList:      {read: listQuotas},
		api.QuotaUsagesList: {read: listQuotaUsages},
		api.QuotaRead:       {read: readQuota},
		api.QuotaUse:        {read: readQuotaUsage},
		api.QuotaCreate:     {write: h.writeQuota, audit: "write quota"},
		api.QuotaWrite:      {write: h.writeQuota, audit: "write quota"},
		api.QuotaDelete:     {write: h.deleteQuota, audit: "delete quota"},
	}
}

// usageKeys returns the watch keys of usage reads.
func usageKeys() []state.Key {
	return []state.Key{state.TableKey(state.Namespaces), state.TableKey(state.Meta), state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Nodes),
		state.TableKey(state.Volumes)}
}

func quotaPage[V any](r *request, sn *state.Snapshot, view func(*cluster.QuotaSpec) V) (any, error) {
	quotas, err := sn.Quotas()
	if err != nil {
		return nil, err
	}
	views := lister[cluster.QuotaSpec, V]{cursor: func(q *cluster.QuotaSpec) cursor { return cursor{id: q.Name} }, view: view, sorted: true}
	return views.list(r, filterSeq(slices.Values(quotas), func(q *cluster.QuotaSpec) bool { return r.matchesPrefix(q.Name) }))
}

func listQuotas(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Meta)}, func(api.Meta) (any, error) {
		return quotaPage(r, sn, func(q *cluster.QuotaSpec) *cluster.QuotaSpec { return q })
	}}, nil
}

func listQuotaUsages(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{usageKeys(), func(api.Meta) (any, error) {
		return quotaPage(r, sn, func(q *cluster.QuotaSpec) api.QuotaUsage { return quotaUsage(sn, q) })
	}}, nil
}

func readQuota(r *request, sn *state.Snapshot) (readResult, error) {
	quota, err := sn.Quota(r.arg)
	if err != nil || quota == nil {
		return notFoundResult("Quota", state.QuotaKey(r.arg)), err
	}
	return staticResult(quota, state.QuotaKey(r.arg)), nil
}

func readQuotaUsage(r *request, sn *state.Snapshot) (readResult, error) {
	quota, err := sn.Quota(r.arg)
	if err != nil || quota == nil {
		return notFoundResult("Quota", state.QuotaKey(r.arg)), err
	}
	return readResult{usageKeys(), func(api.Meta) (any, error) { return quotaUsage(sn, quota), nil }}, nil
}

func quotaUsage(sn *state.Snapshot, quota *cluster.QuotaSpec) api.QuotaUsage {
	usage := api.QuotaUsage{Name: quota.Name, Used: map[string]*cluster.QuotaLimit{}, CreateIndex: quota.CreateIndex, ModifyIndex: quota.ModifyIndex}
	for _, limit := range quota.Limits {
		usage.Used[base64.StdEncoding.EncodeToString(limit.Hash)] = &cluster.QuotaLimit{Region: limit.Region, Hash: limit.Hash,
			RegionLimit: sn.ClaimedBy(quota.Name).Amounts()}
	}
	return usage
}

// quotaRequest is a quota as Nomad clients send it, including limits that are not enforced here.
type quotaRequest struct {
	cluster.QuotaSpec
	Limits []struct {
		cluster.QuotaLimit
		RegionLimit    json.RawMessage
		VariablesLimit any
	}
}

// spec validates the request and converts it to a quota.
func (q *quotaRequest) spec(name string) (*cluster.QuotaSpec, error) {
	spec := &cluster.QuotaSpec{Name: name, Description: q.Description, Limits: []cluster.QuotaLimit{}}
	if len(q.Limits) > 1 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "write quota %q: it has %d limits: specify one, for region %q", name, len(q.Limits), cluster.GlobalRegion)
	}
	for _, l := range q.Limits {
		if l.Region != "" {
			if err := checkRegion(l.Region); err != nil {
				return nil, err
			}
		}
		var rest map[string]any
		limit := cluster.QuotaLimit{Region: cluster.GlobalRegion, RegionLimit: new(cluster.QuotaResources)}
		if len(l.RegionLimit) > 0 {
			if err := decodeJSON("quota", l.RegionLimit, limit.RegionLimit); err != nil {
				return nil, err
			}
			if err := decodeJSON("quota", l.RegionLimit, &rest); err != nil {
				return nil, err
			}
		}
		rules := []unenforcedSetting{{"VariablesLimit", l.VariablesLimit, "variables do not count toward quotas"}}
		for name, value := range rest {
			if storage, isObject := value.(map[string]any); isObject && strings.EqualFold(name, "Storage") {
				maps.DeleteFunc(storage, func(key string, _ any) bool { return strings.EqualFold(key, "HostVolumesMB") })
			}
			if !slices.ContainsFunc([]string{"CPU", "MemoryMB", "DiskMB", "Instances"}, func(known string) bool { return strings.EqualFold(known, name) }) {
				rules = append(rules, unenforcedSetting{"RegionLimit." + name, value, "only CPU, MemoryMB, DiskMB, Instances and Storage.HostVolumesMB are supported"})
			}
		}
		slices.SortFunc(rules, func(a, b unenforcedSetting) int { return strings.Compare(a.name, b.name) })
		if err := rejectUnenforced(fmt.Sprintf("quota %q", name), rules); err != nil {
			return nil, err
		}
		if storage := limit.RegionLimit.Storage; storage != nil && storage.HostVolumesMB == 0 {
			limit.RegionLimit.Storage = nil // as older servers store it
		}
		text, err := json.Marshal(limit)
		if err != nil {
			return nil, err
		}
		sum := sha256.Sum256(text)
		limit.Hash = sum[:16]
		spec.Limits = append(spec.Limits, limit)
	}
	return spec, nil
}

func (h *apiHandler) writeQuota(r *request) (writeResult, error) {
	var req quotaRequest
	if err := r.decode("quota", &req); err != nil {
		return writeResult{}, err
	}
	name := cmp.Or(req.Name, r.arg)
	if r.arg != "" && name != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write quota %.128q: the path has %.128q; use the same name", name, r.arg)
	}
	if !cluster.IsName(name, "-") {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write quota %.128q: the name must be 1 to 128 letters, digits and dashes", name)
	}
	r.auditObject("", name)
	spec, err := req.spec(name)
	if err != nil {
		return writeResult{}, err
	}
	if c, gated := h.Core.(interface{ CheckSupported(state.Kind) error }); gated && spec.LimitsVolumes() {
		if err := c.CheckSupported(state.KindSwapVolumes); err != nil { // an older leader would not enforce it
			return writeResult{}, fmt.Errorf("quota %q limits volumes: %w", name, err)
		}
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		old, err := sn.Quota(name)
		if err != nil {
			return writeResult{}, err
		}
		if old != nil {
			spec.CreateIndex = old.CreateIndex
		}
		swap, err := sn.PutQuota(spec)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		if err != nil {
			return writeResult{}, err
		}
		sn = h.Core.Snapshot()
		var warnings []string
		for _, a := range spec.Exceeded(sn.ClaimedBy(name)) {
			warnings = append(warnings, quotaExceededWarning(name, a))
		}
		return resultWithWarnings(warnings, result), nil
	})
}

func (h *apiHandler) deleteQuota(r *request) (writeResult, error) {
	return h.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		quota, err := sn.Quota(r.arg)
		if err != nil {
			return writeResult{}, err
		}
		if quota == nil {
			return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "Quota not found")
		}
		for ns := range sn.Namespaces() {
			if ns.Quota == r.arg {
				return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete quota %q: namespace %q uses it: change or remove the namespace's quota first", r.arg, ns.Name)
			}
		}
		result, err := h.applySwap(r, sn.DropQuota(r.arg))
		return writeResult{index: result.Index}, err
	})
}

// applySwap commits metadata swaps in one log entry.
func (h *apiHandler) applySwap(r *request, swaps ...state.MetaSwap) (state.Result, error) {
	return h.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID(), Swaps: swaps})
}

// resultWithWarnings returns a write result whose body has the warnings, if any.
func resultWithWarnings(warnings []string, result state.Result) writeResult {
	if len(warnings) == 0 {
		return writeResult{index: result.Index}
	}
	return writeResult{api.RulesResponse{Warnings: strings.Join(warnings, "\n")}, result.Index}
}

func quotaExceededWarning(quota string, a cluster.Amount) string {
	consequence := "running jobs continue, but cannot grow"
	if a.Name == "volumes" {
		consequence = "existing volumes stay, but cannot grow"
	}
	return fmt.Sprintf("quota %q: usage of %s exceeds the limit of %d: %s", quota, a, a.Limit, consequence)
}

// namespaceViolations lists how current usage and jobs violate the namespace's rules. It covers
// only jobs that the caller may read.
func namespaceViolations(r *request, sn *state.Snapshot, namespace string) []string {
	all := []string{}
	ns := sn.Namespace(namespace)
	if ns == nil || !ns.HasRules() {
		return all
	}
	if quota, err := sn.Quota(ns.Quota); err == nil && quota != nil {
		for _, a := range quota.Exceeded(sn.ClaimedBy(ns.Quota)) {
			all = append(all, quotaExceededWarning(ns.Quota, a))
		}
	}
	for job := range sn.Jobs(namespace, "") {
		if job.Stop || job.Status == cluster.JobStatusDead || !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: namespace, Job: job.ID}) {
			continue
		}
		if err := cmp.Or(ns.Allows(job), checkUnlimitedMemory(sn, job)); err != nil {
			all = append(all, err.Error())
		}
	}
	return all
}

func readNamespaceUsage(r *request, sn *state.Snapshot) (readResult, error) {
	ns := sn.Namespace(r.arg)
	if ns == nil {
		return notFoundResult("Namespace", state.NamespaceKey(r.arg)), nil
	}
	return readResult{usageKeys(), func(api.Meta) (any, error) {
		quota, err := sn.Quota(ns.Quota)
		if err != nil {
			return nil, err
		}
		usage := api.NamespaceUsage{WholeNamespace: namespaceView(ns), Broken: namespaceViolations(r, sn, ns.Name)}
		here, together := sn.Claimed(ns)
		for i, total := range together.Against(quota) {
			share := api.Share{Name: total.Name, Unit: total.Unit, Used: here.Against(quota)[i].Used, Total: total.Used}
			if total.Limit >= 0 {
				share.Limit, share.Left = new(total.Limit), new(max(total.Limit-total.Used, 0))
			}
			usage.Resources = append(usage.Resources, share)
		}
		return usage, nil
	}}, nil
}
