// This file translates Services into aliases.

package kube

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/policy/labelselector"
	"github.com/cluster/cluster/internal/text/lazy"
)

// service is a Service.
type service struct {
	ref             Ref
	workloads       []*workload // those that it selects
	index           *int        // of the only pod that it selects in them
	ports           []servicePort
	headless        bool
	publishNotReady bool
	sticky          bool
	externalName    string
}

type servicePort struct {
	name, protocol string
	port           int
	target         int    // 0 if it has a name
	targetName     string // of a container's port
	appProtocol    string
	nodePorts      []int
}

// targetIn returns the port that the workload's pods listen on, or 0.
func (p servicePort) targetIn(w *workload) int {
	if p.targetName != "" {
		return w.namedPort(p.targetName, p.protocol)
	}
	return p.target
}

func (t *translator) service(name string) *service {
	if i, found := slices.BinarySearchFunc(t.services, name, func(s *service, name string) int { return cmp.Compare(s.ref.Name, name) }); found {
		return t.services[i]
	}
	return nil
}

func (t *translator) selectWorkloads(s labelselector.Selector) []*workload {
	return lists.Filter(t.workloads, func(w *workload) bool { return s.Matches(w.labels) })
}

func (t *translator) readService(root field) {
	spec := root.get("spec")
	kind := spec.get("type").oneOf("ClusterIP", "NodePort", "LoadBalancer", "ExternalName")
	s := &service{ref: root.object.Ref, headless: spec.node.Str("clusterIP") == "None",
		publishNotReady: spec.get("publishNotReadyAddresses").bool() || root.object.annotation("service.alpha.kubernetes.io/tolerate-unready-endpoints") == "true"}
	t.services = append(t.services, s)
	checkServiceOptions(root, kind)
	if f := spec.get("sessionAffinity"); t.Cluster.hasOlderNodes() {
		f.noEffect("each connection can reach another pod until all agents are upgraded", "None")
	} else {
		s.sticky = f.oneOf("None", "ClientIP") == "ClientIP"
	}
	for _, f := range spec.get("ports").list() {
		if p, supported := t.readServicePort(f, kind); supported {
			s.ports = append(s.ports, p)
		}
	}
	t.result.Endpoints[s.ref] = s.describePorts()
	selector := spec.get("selector")
	labels := selector.labels()
	if kind == "ExternalName" {
		s.externalName = strings.TrimSuffix(spec.get("externalName").required(), ".")
		spec.get("type").warn("only the pods of namespace %s resolve an ExternalName Service: in others, add one too, or use %.253s", t.Namespace, s.externalName)
		return
	}
	if len(labels) == 0 {
		spec.warn("a Service without a selector leads nowhere: add one, or use the type ExternalName")
		return
	}
	isCandidate := func(*workload) bool { return true }
	if !t.Cluster.hasOlderNodes() {
		s.index, isCandidate = takePodLabels(labels)
	}
	if label := absentLabel(selectorOf(labels)); label != "" {
		selector.warn("pods do not have the label %s, so the Service leads nowhere: use a pod's name under a headless Service, such as db-0.db", label)
		return
	}
	if s.workloads = lists.Filter(t.selectWorkloads(selectorOf(labels)), isCandidate); len(s.workloads) == 0 {
		selector.warn("no workload's pods have these labels, so the name does not resolve yet")
	}
	for _, w := range s.workloads {
		if w.usesHostNetwork() {
			selector.warn("%s is on the host network, so only routes lead to it: other pods must use its node's address", w.object.Ref)
		}
	}
	for _, p := range s.ports {
		if len(s.workloads) > 0 && !slices.ContainsFunc(s.workloads, func(w *workload) bool { return p.targetIn(w) != 0 }) {
			spec.get("ports").warn("no selected container has a port named %q, so port %d leads nowhere: correct targetPort", p.targetName, p.port)
		}
	}
}

// takePodLabels removes the labels from a selector that name one pod of a StatefulSet. It returns that pod's
// index, or nil without such labels, and which workloads have the pod.
func takePodLabels(labels map[string]string) (index *int, hasPod func(*workload) bool) {
	name, byName := labels[podNameLabel]
	ordinal, byIndex := labels[podIndexLabel]
	if !byName && !byIndex {
		return nil, func(*workload) bool { return true }
	}
	delete(labels, podNameLabel)
	delete(labels, podIndexLabel)
	if !byName {
		name = "pod-" + ordinal
	}
	owner, i := cutOrdinal(name)
	return &i, func(w *workload) bool {
		return w.object.Kind == StatefulSet && owner != "" && (!byName || w.object.Name == owner) && (!byIndex || ordinal == strconv.Itoa(i))
	}
}

func checkServiceOptions(root field, kind string) {
	spec := root.get("spec")
	spec.ignore("clusterIPs", "ipFamilies", "ipFamilyPolicy", "allocateLoadBalancerNodePorts", "healthCheckNodePort",
		"sessionAffinityConfig", "trafficDistribution")
	spec.get("clusterIP").noEffect("a Service has no fixed address: use its name", "None")
	spec.get("internalTrafficPolicy").noEffect("connections reach the pods on all nodes", "Cluster")
	spec.get("externalTrafficPolicy").noEffect("pods may see a node's address instead of the client's: use hostPort or a route to keep it", "Cluster")
	spec.get("externalIPs").noEffect("only a Service of type NodePort or LoadBalancer has external addresses, which are those of all nodes")
	if kind == "LoadBalancer" {
		checkLoadBalancer(root)
	} else {
		spec.ignore("loadBalancerClass", "loadBalancerIP", "loadBalancerSourceRanges")
	}
}

// These match the lowercase keys of a load balancer's annotations.
var (
	addressAnnotation  = lazy.Regexp(`(address|ip)-pool$|[/-]ips$|load-?balancer-?ip(s|v4|v6)?$`)
	firewallAnnotation = lazy.Regexp(`source-ranges$|load-?balancer.*(security-groups|firewall-acl|(allow|deny)-rules)$`)
	tlsAnnotation      = lazy.Regexp(`load-?balancer.*(cert|tls-secret)`)
)

// checkLoadBalancer reports the settings that choose a load balancer's address or protect its ports.
func checkLoadBalancer(root field) {
	const (
		unenforced = "it is not enforced, so any client that reaches a node can connect: use a NetworkPolicy with ipBlock"
		public     = "the ports are open on all addresses of the nodes, also on public ones: use the type ClusterIP, or a NetworkPolicy with ipBlock"
	)
	checkAddress := func(f field) {
		if isInternalName(f.str()) {
			f.report(Unprotected, public)
		} else {
			f.noEffect("the ports are open on all addresses of the nodes, also on public ones")
		}
	}
	spec := root.get("spec")
	checkAddress(spec.get("loadBalancerClass"))
	checkAddress(spec.get("loadBalancerIP"))
	ranges := spec.get("loadBalancerSourceRanges")
	if all := ranges.strs(); len(all) > 0 && !slices.Contains(all, "0.0.0.0/0") {
		ranges.report(Unprotected, unenforced)
	}
	for _, a := range root.get("metadata", "annotations").entries() {
		switch key, text := strings.ToLower(a.key()), strings.ToLower(a.key()+a.str()); {
		case !a.isSet():
		case firewallAnnotation().MatchString(key):
			a.report(Unprotected, unenforced)
		case tlsAnnotation().MatchString(key):
			a.report(Unprotected, "TLS is not terminated, so clients reach the pods without encryption: use a route with tls, or TLS in the application")
		case strings.Contains(text, "load-balancer") && strings.Contains(text, "internal"):
			a.report(Unprotected, public)
		case addressAnnotation().MatchString(key):
			checkAddress(a)
		}
	}
}

// The range from which a Service of type NodePort gets a port.
const firstNodePort, nodePortCount = 30000, 2768

func (t *translator) readServicePort(f field, kind string) (p servicePort, supported bool) {
	f.get("port").required()
	p = servicePort{name: f.get("name").str(), port: f.get("port").port(), appProtocol: f.get("appProtocol").str()}
	p.protocol, supported = readProtocol(f)
	if target := f.get("targetPort"); target.isName() {
		p.targetName = target.str()
	} else {
		p.target = cmp.Or(target.port(), p.port)
	}
	nodePort := f.get("nodePort").port()
	var wanted []int
	switch {
	case kind == "LoadBalancer":
		wanted = []int{p.port, nodePort}
	case kind == "NodePort" && nodePort == 0: // the same in each deployment, and on each cluster
		hash := fnv.New32a()
		fmt.Fprint(hash, t.Namespace, "/", f.object.Name, "/", p.port)
		wanted = []int{firstNodePort + int(hash.Sum32()%nodePortCount)}
	case kind == "NodePort":
		wanted = []int{nodePort}
	}
	for _, port := range slices.Compact(wanted) {
		i := slices.IndexFunc(t.services, func(other *service) bool {
			return slices.ContainsFunc(other.ports, func(q servicePort) bool { return q.protocol == p.protocol && slices.Contains(q.nodePorts, port) })
		})
		if i >= 0 {
			const text = "%s has port %d of the nodes too, because all Services share their addresses: change the port, or use a route with a host name"
			f.report(Missing, text, t.services[i].ref, port)
			if other := t.objects[t.services[i].ref]; !f.object.Applied {
				t.root(other).get("spec", "ports").report(Missing, text, f.object.Ref, port)
			}
		} else if port != 0 {
			p.nodePorts = append(p.nodePorts, port)
		}
	}
	return p, supported
}

// aliases gives the pods the names of the Services that select them, and those of external hosts.
func (b *jobBuilder) aliases() {
	for _, s := range b.services {
		if s.externalName == "" && !slices.Contains(s.workloads, b.workload) || b.usesHostNetwork() {
			continue
		}
		b.use(s.ref)
		if s.externalName != "" {
			b.group.Block("alias", s.ref.Name).Put("target", s.externalName)
			continue
		}
		ports := slices.DeleteFunc(slices.Clone(s.ports), func(p servicePort) bool { return p.targetIn(b.workload) == 0 })
		if len(ports) == 0 && !s.headless {
			continue
		}
		alias := b.group.Block("alias", s.ref.Name).Set("headless", s.headless).Set("publish_not_ready", s.publishNotReady)
		if s.index != nil {
			alias.Put("index", *s.index)
		}
		for _, p := range ports {
			alias.Block("port").Set("name", p.name).Put("port", p.port).Put("to", p.targetIn(b.workload)).Put("protocol", p.protocol).
				Set("node_ports", p.nodePorts).Set("sticky", s.sticky)
		}
	}
}

// describePorts returns the ports as kubectl prints them, such as 80:30080/TCP.
func (s *service) describePorts() (all []string) {
	for _, p := range s.ports {
		text := fmt.Sprint(p.port)
		for _, port := range p.nodePorts {
			text += fmt.Sprint(":", port)
		}
		all = append(all, text+"/"+strings.ToUpper(p.protocol))
	}
	return all
}
