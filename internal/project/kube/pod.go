// This file translates the spec of a pod, and its network.

package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/text/hclblock"
)

const (
	// network is the named network of all pods, and clusterDomain its DNS domain.
	network       = "kube"
	clusterDomain = "cluster.local"
	// defaultDiskMB is the default size of a group's ephemeral disk, which must hold its logs.
	defaultDiskMB = 300
)

func (b *jobBuilder) translatePod() {
	// No node has taints or an API server.
	b.pod.ignore("tolerations", "automountServiceAccountToken", "preemptionPolicy", "priority", "overhead")
	if links := b.pod.get("enableServiceLinks"); b.object.Kind == Pod { // an API server sets it in each
		links.ignore()
	} else {
		links.noEffect("Services are not in the environment, so use their DNS names")
	}
	b.pod.get("schedulerName").noEffect("the cluster has one scheduler", "default-scheduler")
	b.pod.get("priorityClassName").noEffect("all pods have the same priority")
	b.pod.get("shareProcessNamespace").noEffect("containers do not see each other's processes")
	b.pod.get("readinessGates").noEffect("only probes decide whether a pod is ready")
	b.pod.get("resources").noEffect("set resources in each container")
	b.fsGroup = b.pod.get("securityContext", "fsGroup").int(-1)
	b.group.Set("labels", b.labels)
	b.noteOverhead()

	b.placement()
	b.readVolumes()
	initContainers, containers := b.pod.get("initContainers").list(), b.pod.get("containers").list()
	if len(containers) == 0 {
		b.pod.get("containers").fail("a pod needs at least one container")
	}
	b.network(slices.Concat(initContainers, containers))
	b.aliases()
	b.ingressRoutes()
	b.networkPolicy()
	sidecars := slices.DeleteFunc(slices.Clone(initContainers), func(c field) bool { return !restartsAlways(c) })
	b.actions = b.readActions(slices.Concat(containers, sidecars))
	var tasks []*hclblock.Block
	for _, c := range containers { // the first is the default for logs and exec
		tasks = append(tasks, b.container(c, 0))
	}
	for i, c := range initContainers {
		tasks = append(tasks, b.container(c, i+1))
	}
	b.volumeBlocks()
	if b.diskMB > 0 {
		b.group.Block("ephemeral_disk").Put("size", defaultDiskMB+b.diskMB)
	}
	b.group.Blocks = append(b.group.Blocks, tasks...)
}

// expression returns the text for a setting that nodes interpolate.
func (b *jobBuilder) expression(t text) hclblock.Expression {
	e, needsDollar := t.expression()
	if needsDollar {
		b.jobMeta[dollarMeta] = "$"
	}
	return e
}

func (b *jobBuilder) network(containers []field) {
	policy := b.pod.get("dnsPolicy")
	dnsPolicy := policy.oneOf("ClusterFirst", "ClusterFirstWithHostNet", "Default", "None")
	subdomain := b.pod.get("subdomain").str()
	hostname := b.name
	if name := b.pod.get("hostname").str(); name != "" && b.object.Kind != StatefulSet {
		hostname = literal(name)
	}
	if b.object.Kind == StatefulSet {
		subdomain = b.spec.get("serviceName").str()
	}
	if b.object.Kind == Job && b.isIndexed() {
		hostname = literal(dnsLabel(b.object.Name, 57) + "-").plus(allocIndex)
	}
	b.pod.get("setHostnameAsFQDN").noEffect("`hostname -f` prints the full name")
	if b.usesHostNetwork() {
		if dnsPolicy == "ClusterFirstWithHostNet" {
			policy.warn("has no effect, because only pods in the pod network can resolve and reach Services: remove hostNetwork, and use hostPort")
		}
		b.pod.get("dnsConfig").noEffect("a pod on the host network uses the node's DNS settings")
		b.hostPorts(nil, containers)
		return
	}
	if dnsPolicy == "Default" {
		policy.warn("has no effect: the pod resolves the names of Services too, and then asks the node's DNS servers; to skip them, use None")
	}
	n := b.group.Block("network").Put("mode", "bridge").Put("hostname", b.expression(hostname))
	n.Block("attach", network).Put("domain", clusterDomain).Set("subdomain", subdomain)
	config := b.pod.get("dnsConfig")
	var options []string
	for _, o := range config.get("options").list() {
		options = append(options, strings.TrimSuffix(o.get("name").required()+":"+o.get("value").str(), ":"))
	}
	dns := n.OptionalBlock("dns").Set("searches", config.get("searches").strs()).Set("options", options)
	if servers := config.get("nameservers"); dnsPolicy == "None" {
		if dns.Set("servers", servers.strs()); !servers.isSet() {
			servers.fail("dnsPolicy None needs at least one DNS server")
		}
	} else {
		servers.noEffect("set dnsPolicy to None to resolve external names with these servers")
	}
	b.hostPorts(n, containers)
}

func (b *jobBuilder) isIndexed() bool {
	return (b.object.Kind == Job || b.object.Kind == CronJob) && b.spec.get("completionMode").oneOf("NonIndexed", "Indexed") == "Indexed"
}

// hostPorts publishes the ports that have a hostPort. Others stay in the pod network. n is nil on the host
// network, where containers open their ports themselves.
func (b *jobBuilder) hostPorts(n *hclblock.Block, containers []field) {
	for _, c := range containers {
		for _, p := range c.get("ports").list() {
			p.ignore("name")
			p.get("containerPort").required()
			inner, host, address := p.get("containerPort").port(), p.get("hostPort").port(), p.get("hostIP").str()
			if protocol, supported := readProtocol(p); host != 0 && n != nil && supported {
				n.Block("port", fmt.Sprint(protocol, host)).Put("static", host).Put("to", inner).Put("protocol", protocol).
					Put("host_ip", cmp.Or(address, "0.0.0.0"))
			}
		}
	}
}

// readProtocol returns the protocol of a port in lowercase.
func readProtocol(port field) (protocol string, supported bool) {
	f := port.get("protocol")
	if protocol = strings.ToLower(f.oneOf("TCP", "UDP", "SCTP")); protocol == "sctp" {
		f.warn("SCTP is not supported, so the port is left out: use TCP or UDP")
	}
	return protocol, protocol != "sctp"
}
