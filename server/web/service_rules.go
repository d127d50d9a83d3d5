// This file implements the routes for service rules, the cluster's network policy.

package web

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) serviceRuleEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ServiceRulesList:  {read: listServiceRules},
		api.ServiceRuleWrite:  {write: h.writeServiceRule, audit: "write rule of services"},
		api.ServiceRuleDelete: {write: h.deleteServiceRule, audit: "delete rule of services"},
		api.SelfServiceRules:  {read: h.readOwnServiceRules},
	}
}

func listServiceRules(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.ServiceRulesKey()}, func(api.Meta) (any, error) {
		rules, err := sn.ServiceRules()
		return orEmpty(slices.DeleteFunc(rules, func(rule cluster.ServiceRule) bool {
			return r.namespace != cluster.AllNamespaces && rule.Namespace != r.namespace || !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: rule.Namespace})
		})), err
	}}, nil
}

// upstreamCache caches the service rules implied by all jobs' upstreams. It is recomputed when jobs
// change.
type upstreamCache struct {
	mu      sync.Mutex      // guards what follows
	term    context.Context // this server's leadership term; another leader may have served other rules
	index   uint64          // of the jobs table
	changed uint64          // the index at which the rules were last seen to change
	rules   []cluster.ServiceRule
}

// get returns the rules, and an index at or after their last change.
func (c *upstreamCache) get(sn *state.Snapshot, term context.Context) (calls []cluster.ServiceRule, changed uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	index := sn.TableIndex(state.Jobs)
	if c.index == index && c.term == term {
		return c.rules, c.changed
	}
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		if !job.Stop {
			calls = append(calls, job.UpstreamRules()...)
		}
	}
	if index < c.index { // the caller has an older snapshot than the cache
		return calls, index
	}
	if c.term != term || !slices.Equal(calls, c.rules) {
		c.changed = index
	}
	c.term, c.index, c.rules = term, index, calls
	return c.rules, c.changed
}

// readOwnServiceRules returns the network policy for the calling node. Job upstreams are included,
// and wake the query, only if a rule denies something.
func (h *apiHandler) readOwnServiceRules(r *request, sn *state.Snapshot) (readResult, error) {
	epoch := h.reconcileEpoch(r)
	rules, err := sn.ServiceRules()
	if err != nil {
		return readResult{}, err
	}
	all, keys := cluster.ServiceRules{Rules: rules}, []state.Key{state.ServiceRulesKey()}
	r.changedAt = nil
	if all.Deny() {
		term := h.Core.Leadership().Term
		all.Upstreams, _ = h.upstreams.get(sn, term)
		keys = append(keys, state.TableKey(state.Jobs))
		r.changedAt = func(sn *state.Snapshot) uint64 {
			_, changed := h.upstreams.get(sn, term)
			return max(maxKeyIndex(sn, keys[:1]), changed)
		}
	}
	return readResult{keys, func(meta api.Meta) (any, error) {
		return api.SelfServiceRulesResponse{Epoch: epoch, Index: meta.Index, ServiceRules: all}, nil
	}}, nil
}

// prepareServiceRule fills in the rule's namespaces and audit entry. It denies callers that may
// change only some jobs of the namespace.
func (h *apiHandler) prepareServiceRule(r *request, rule *cluster.ServiceRule) error {
	if r.namespace == cluster.AllNamespaces {
		return cluster.Errorf(cluster.CodeInvalid, "write service rule: specify a single namespace")
	}
	rule.Namespace = r.namespace
	if rule.Source == cluster.AnyService {
		rule.SourceNamespace = ""
	} else if rule.SourceNamespace == "" {
		rule.SourceNamespace = r.namespace
	}
	r.auditObject(r.namespace, describeRule(rule, "calls"))
	return h.requireCapability(r, api.SubmitJob, acl.Resource{Namespace: r.namespace})
}

// describeRule returns the rule's source and destination, joined by verb.
func describeRule(rule *cluster.ServiceRule, verb string) string {
	source, destination := rule.Source, rule.Destination
	if rule.Source == cluster.AnyService {
		source = "any service"
	} else if rule.SourceNamespace != rule.Namespace {
		source = rule.SourceNamespace + "/" + source
	}
	if destination == cluster.AnyService {
		destination = "every service"
	}
	return source + " " + verb + " " + destination
}

func (h *apiHandler) writeServiceRule(r *request) (writeResult, error) {
	var rule cluster.ServiceRule
	if err := r.decode("service rule", &rule); err != nil {
		return writeResult{}, err
	}
	if rule.Namespace != "" && rule.Namespace != r.namespace {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write service rule: the request is for namespace %.128q, but the body is for %.128q: use the same namespace", r.namespace, rule.Namespace)
	}
	if err := rule.Check(); err != nil {
		return writeResult{}, err
	}
	if err := h.prepareServiceRule(r, &rule); err != nil {
		return writeResult{}, err
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		rules, err := sn.ServiceRules()
		if err != nil {
			return writeResult{}, err
		}
		if sn.Namespace(rule.Namespace) == nil {
			return writeResult{}, unknownNamespace(rule.Namespace)
		}
		if rule.SourceNamespace != "" && sn.Namespace(rule.SourceNamespace) == nil {
			return writeResult{}, unknownNamespace(rule.SourceNamespace)
		}
		swap, err := sn.PutServiceRules(rule.Put(rules))
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		if err != nil {
			return writeResult{}, err
		}
		return resultWithWarnings(h.serviceRuleWarnings(r, sn, &rule, rules), result), nil
	})
}

func (h *apiHandler) deleteServiceRule(r *request) (writeResult, error) {
	rule := cluster.ServiceRule{Source: r.query.Get("source"), SourceNamespace: r.query.Get("source_namespace"), Destination: r.query.Get("destination")}
	if err := h.prepareServiceRule(r, &rule); err != nil {
		return writeResult{}, err
	}
	return h.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		rules, err := sn.ServiceRules()
		if err != nil {
			return writeResult{}, err
		}
		rest := rule.Drop(rules)
		if len(rest) == len(rules) {
			return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "delete service rule: no rule for whether %.300s", describeRule(&rule, "calls"))
		}
		swap, err := sn.PutServiceRules(rest)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		return writeResult{index: result.Index}, err
	})
}

// deleteNamespaceRules removes the service rules of a deleted namespace, so that they do not apply
// to a new one with the same name.
func (h *apiHandler) deleteNamespaceRules(ctx context.Context, namespace string) error {
	_, err := h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		rules, err := sn.ServiceRules()
		if err != nil || !slices.ContainsFunc(rules, func(rule cluster.ServiceRule) bool {
			return rule.Namespace == namespace || rule.SourceNamespace == namespace
		}) {
			return writeResult{}, err
		}
		swap, err := sn.PutServiceRules(rules)
		if err != nil {
			return writeResult{}, err
		}
		_, err = h.Core.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
		return writeResult{}, err
	})
	return err
}

// serviceRuleWarnings warns of surprising effects of a new rule, given the other rules.
func (h *apiHandler) serviceRuleWarnings(r *request, sn *state.Snapshot, rule *cluster.ServiceRule, others []cluster.ServiceRule) (warnings []string) {
	for _, s := range []cluster.ServiceName{{Namespace: rule.SourceNamespace, Service: rule.Source}, {Namespace: rule.Namespace, Service: rule.Destination}} {
		if s.Service == cluster.AnyService || !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: s.Namespace}) {
			continue
		}
		if known := serviceNames(sn, s.Namespace); !slices.ContainsFunc(known, func(name string) bool { return strings.EqualFold(name, s.Service) }) {
			warning := fmt.Sprintf("no service %q is currently registered in namespace %q", s.Service, s.Namespace)
			if near := cluster.Nearest(s.Service, known); near != "" {
				warning += fmt.Sprintf(": did you mean %q?", near)
			}
			warnings = append(warnings, warning)
		}
	}
	if rule.Action == cluster.CallsDenied {
		if rule.Source == cluster.AnyService {
			warnings = append(warnings, "host-network tasks, other host processes and the LAN can still connect: rules only apply to allocations with a bridge network")
		} else if usesHostNetwork(sn, rule.SourceNamespace, rule.Source) {
			warnings = append(warnings, fmt.Sprintf("allocations of %q use the host network, where callers cannot be identified, so they can still connect: set mode = \"bridge\" in their group's network", rule.Source))
		}
	}
	const limit = 5
	announced, _ := h.upstreams.get(sn, h.Core.Leadership().Term)
	for _, other := range slices.Concat(others, announced) {
		if other.Action == rule.Action || !other.MoreExact(rule) || !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: other.SourceNamespace}) && other.Source != cluster.AnyService {
			continue
		}
		if len(warnings) == limit {
			return append(warnings, "more specific rules override this one for further services: `cluster service rule list` shows them")
		}
		verb := "may still call"
		if other.Action == cluster.CallsDenied {
			verb = "still may not call"
		}
		warnings = append(warnings, describeRule(&other, verb)+", because of a more specific rule or the job's configuration")
	}
	return warnings
}

func serviceNames(sn *state.Snapshot, namespace string) (all []string) {
	for service := range sn.Services(namespace) {
		for _, e := range registrations(sn, service) {
			all = append(all, e.ServiceName)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// usesHostNetwork reports whether an instance of the service uses the host network.
func usesHostNetwork(sn *state.Snapshot, namespace, name string) bool {
	for service := range sn.ServicesCalled(namespace, name) {
		for alloc := range service.Endpoints() {
			if group := alloc.Group(); group != nil && !group.OwnNetwork() {
				return true
			}
		}
	}
	return false
}
