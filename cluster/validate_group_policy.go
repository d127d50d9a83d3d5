// This file validates the labels and the network_policy block of a group.

package cluster

import (
	"slices"

	"github.com/cluster/cluster/internal/policy/labelselector"
	"github.com/cluster/cluster/internal/policy/netrule"
)

// Limits of labels and network policies.
const (
	maxGroupLabels   = 128
	maxPolicyEntries = 1000 // rules, ports, peers and exceptions, each of which becomes a firewall rule
)

func (v *validator) groupLabels(at Path, g *TaskGroup) {
	at = at.Field("labels")
	v.check(len(g.Labels) <= maxGroupLabels, at, "the group has %d labels; the limit is %d", len(g.Labels), maxGroupLabels)
	for _, key := range sortedNames(g.Labels) {
		v.check(labelselector.IsKey(key), at,
			"label key %s is invalid: use 1 to 63 letters and digits with dashes, dots and underscores in between, optionally after a prefix such as example.com/", quote(key))
		v.check(labelselector.IsValue(g.Labels[key]), at,
			"the value of label %s is invalid: use at most 63 letters and digits with dashes, dots and underscores in between", quote(key))
	}
}

// groupPolicy checks the network_policy block, and refuses the settings with which traffic would bypass it.
func (v *validator) groupPolicy(group Path, g *TaskGroup) {
	p, at := g.NetworkPolicy, group.Field("network_policy")
	if p == nil {
		return
	}
	v.check(len(g.Attachments()) > 0, at, `network_policy requires a named network: set mode = "bridge" in the group's network block, and add an attach block`)
	v.check(len(g.Macvlans()) == 0, at, "network_policy cannot restrict a macvlan interface: remove one of them")
	for i := range g.Tasks {
		t := &g.Tasks[i]
		owner, _ := g.NetworkOwner(t)
		v.check(!t.HasImage() || owner != nil || t.NetworkMode() == "" || t.NetworkMode() == NetworkNone, at,
			"network_policy cannot restrict task %s, which leaves the group's network: remove its network_mode", quote(t.Name))
	}
	v.check(!p.IsolateIngress || !slices.ContainsFunc(g.Services, exposesPaths), at,
		"isolate_ingress cannot restrict the paths that a service exposes, because the agent proxies them: remove expose")
	v.warn(len(p.Ingress) > 0 && !p.IsolateIngress, at, "ingress blocks have no effect without isolate_ingress = true")
	v.warn(len(p.Egress) > 0 && !p.IsolateEgress, at, "egress blocks have no effect without isolate_egress = true")
	entries := v.networkRules(at, "ingress", p.Ingress) + v.networkRules(at, "egress", p.Egress)
	v.check(entries <= maxPolicyEntries, at, "the policy has %d rules, ports, peers and exceptions; the limit is %d", entries, maxPolicyEntries)
}

func exposesPaths(s Service) bool {
	if s.Connect == nil || s.Connect.SidecarService == nil {
		return false
	}
	proxy := s.Connect.SidecarService.Proxy
	return proxy != nil && proxy.Expose != nil && len(proxy.Expose.Paths) > 0 || slices.ContainsFunc(s.Checks, func(c Check) bool { return c.Expose })
}

// networkRules checks the rules of one direction, and counts their entries.
func (v *validator) networkRules(policy Path, block string, rules []NetworkRule) (entries int) {
	for i, rule := range rules {
		at := policy.Index(block, i)
		entries += 1 + len(rule.Ports) + len(rule.Peers)
		for _, text := range rule.Ports {
			_, err := netrule.ParsePorts(text)
			v.check(err == nil, at.Field("ports"), "%v", err)
		}
		for k, peer := range rule.Peers {
			entries += len(peer.Except)
			v.networkPeer(at.Index("peer", k), peer)
		}
	}
	return entries
}

func (v *validator) networkPeer(at Path, peer NetworkPeer) {
	if peer.CIDR != "" {
		_, err := netrule.ParseRanges(peer.CIDR, peer.Except)
		v.check(err == nil, at.Field("cidr"), "%v", err)
		v.check(peer.Namespace == "" && peer.Selector == "", at.Field("cidr"), "cidr cannot be combined with namespace or selector: use two peer blocks")
		return
	}
	_, err := labelselector.Parse(peer.Selector)
	v.check(err == nil, at.Field("selector"), "%v", err)
	v.check(len(peer.Except) == 0, at.Field("except"), "except requires a cidr: add one, or remove except")
	v.check(peer.Namespace == AllNamespaces || len(peer.Namespace) <= MaxNameLength && isAlphanumeric(peer.Namespace, "_-"), at.Field("namespace"),
		`namespace %s is invalid: use the name of one namespace, or "*" for all`, quote(peer.Namespace))
}
