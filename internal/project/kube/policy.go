// This file translates NetworkPolicies.

package kube

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/labelselector"
)

// policy is a NetworkPolicy.
type policy struct {
	ref        Ref
	workloads  []*workload
	directions [2]policyDirection // see directions
}

// directions has the names of a direction: its policy type, its list of rules and their list of peers.
var directions = [2][3]string{{"Ingress", "ingress", "from"}, {"Egress", "egress", "to"}}

type policyDirection struct {
	isolated bool
	rules    []policyRule
}

// policyRule allows nothing if it has asked for peers or ports, and none is left.
type policyRule struct {
	peers    []cluster.NetworkPeer
	ports    []string
	named    []servicePort // ports by name
	allPorts bool
}

// leaves reports whether the rule has peers outside a namespace.
func (r policyRule) leaves(namespace string) bool {
	return len(r.peers) == 0 || slices.ContainsFunc(r.peers, func(p cluster.NetworkPeer) bool { return p.Namespace != namespace })
}

func (t *translator) readPolicy(root field) {
	spec := root.get("spec")
	p := &policy{ref: root.object.Ref, workloads: t.selectWorkloads(readPodSelector(spec.get("podSelector")))}
	var types []string
	for _, f := range spec.get("policyTypes").list() {
		types = append(types, f.oneOf("Ingress", "Egress"))
	}
	for i, names := range directions {
		rules, d := spec.get(names[1]).list(), &p.directions[i]
		d.isolated = slices.Contains(types, names[0]) || len(types) == 0 && (i == 0 || len(rules) > 0)
		for _, f := range rules {
			if rule, matches := t.readRule(f, f.get(names[2]).list()); matches && d.isolated {
				d.rules = append(d.rules, rule)
				if names[0] == "Egress" && len(rule.named) > 0 && rule.leaves(t.Namespace) {
					f.get("ports").warn("port names are resolved only in this namespace, so connections to others may be denied: use the port's number")
				}
			}
		}
	}
	t.policies = append(t.policies, p)
}

func readPodSelector(f field) labelselector.Selector {
	s := f.selector()
	if label := absentLabel(s); label != "" {
		f.report(Unprotected, "pods do not have the label %s, so the policy does not select the intended pods: select whole workloads", label)
	}
	return s
}

// readRule returns false for a rule whose peers match nothing.
func (t *translator) readRule(f field, peers []field) (rule policyRule, matches bool) {
	ports := f.get("ports").list()
	rule.allPorts = len(ports) == 0
	for _, p := range ports {
		protocol, supported := readProtocol(p)
		switch port, end := p.get("port"), p.get("endPort").port(); {
		case !supported:
		case port.isName():
			rule.named = append(rule.named, servicePort{protocol: protocol, targetName: port.str()})
		case !port.exists():
			rule.ports = append(rule.ports, protocol)
		case end > port.port():
			rule.ports = append(rule.ports, fmt.Sprintf("%s/%d-%d", protocol, port.port(), end))
		default:
			rule.ports = append(rule.ports, fmt.Sprintf("%s/%d", protocol, port.port()))
		}
	}
	for _, peer := range peers {
		rule.peers = append(rule.peers, t.readPeer(peer)...)
	}
	return rule, len(peers) == 0 || len(rule.peers) > 0
}

func (t *translator) readPeer(f field) (peers []cluster.NetworkPeer) {
	if block := f.get("ipBlock"); block.exists() {
		peer := cluster.NetworkPeer{CIDR: readPrefix(block.get("cidr"))}
		for _, except := range block.get("except").list() {
			peer.Except = append(peer.Except, readPrefix(except))
		}
		return []cluster.NetworkPeer{peer}
	}
	pods, namespaces := f.get("podSelector"), f.get("namespaceSelector")
	if !pods.exists() && !namespaces.exists() {
		f.fail("a peer needs podSelector, namespaceSelector or ipBlock; {} selects everything")
	}
	selector := readPodSelector(pods).String()
	if !namespaces.exists() {
		return []cluster.NetworkPeer{{Namespace: t.Namespace, Selector: selector}}
	}
	for _, namespace := range t.selectNamespaces(namespaces) {
		peers = append(peers, cluster.NetworkPeer{Namespace: namespace, Selector: selector})
	}
	return peers
}

func readPrefix(f field) string {
	prefix, err := netip.ParsePrefix(f.required())
	if err != nil {
		f.fail("expected an address range such as 192.168.0.0/16")
	}
	return prefix.Masked().String()
}

const namespaceNameLabel = "kubernetes.io/metadata.name"

// selectNamespaces evaluates a namespaceSelector against the namespaces that are known now.
func (t *translator) selectNamespaces(f field) (names []string) {
	s := f.selector()
	if len(s) == 0 {
		return []string{cluster.AllNamespaces}
	}
	candidates := slices.Collect(maps.Keys(t.Cluster.NamespaceLabels))
	byName := func(r labelselector.Requirement) bool { return r.Key == namespaceNameLabel && !r.Not }
	if i := slices.IndexFunc(s, byName); i >= 0 {
		candidates = append(candidates, s[i].Values...)
	}
	slices.Sort(candidates)
	for _, name := range slices.Compact(candidates) {
		labels := map[string]string{namespaceNameLabel: name}
		if maps.Copy(labels, t.Cluster.NamespaceLabels[name]); s.Matches(labels) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		f.warn("no known namespace has these labels, so this peer allows nothing: select by the label %s, or apply the policy again later", namespaceNameLabel)
	}
	return names
}

// networkPolicy merges the policies that select the pods.
func (b *jobBuilder) networkPolicy() {
	var merged [2]policyDirection
	for _, p := range b.policies {
		if !slices.Contains(p.workloads, b.workload) {
			continue
		}
		b.use(p.ref)
		for i, d := range p.directions {
			merged[i].isolated, merged[i].rules = merged[i].isolated || d.isolated, append(merged[i].rules, d.rules...)
		}
	}
	for i, d := range merged {
		if slices.ContainsFunc(d.rules, func(r policyRule) bool { return r.allPorts && len(r.peers) == 0 }) {
			merged[i] = policyDirection{}
		}
	}
	if !merged[0].isolated && !merged[1].isolated {
		return
	}
	if b.usesHostNetwork() {
		b.pod.get("hostNetwork").report(Unprotected, "a NetworkPolicy selects these pods, but cannot be enforced on the host network: remove hostNetwork, or exclude the pods")
		return
	}
	block := b.group.Block("network_policy").Set("isolate_ingress", merged[0].isolated).Set("isolate_egress", merged[1].isolated)
	for i, destinations := range [][]*workload{{b.workload}, b.workloads} {
		for _, rule := range merged[i].rules {
			ports := rule.portsOf(destinations)
			if len(ports) == 0 && !rule.allPorts {
				continue
			}
			r := block.Block(directions[i][1]).Set("ports", ports)
			for _, peer := range rule.peers {
				r.Block("peer").Set("namespace", peer.Namespace).Set("selector", peer.Selector).Set("cidr", peer.CIDR).Set("except", peer.Except)
			}
		}
	}
}

// portsOf returns the rule's ports, with the numbers that its named ones have in the workloads.
func (r policyRule) portsOf(destinations []*workload) []string {
	ports := slices.Clone(r.ports)
	for _, p := range r.named {
		for _, w := range destinations {
			if port := p.targetIn(w); port != 0 {
				ports = append(ports, fmt.Sprintf("%s/%d", p.protocol, port))
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}
