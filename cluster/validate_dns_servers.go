// This file warns of DNS servers that name the node itself, where Consul's agent usually listens.

package cluster

import (
	"slices"
	"strings"
)

// dockerBridgeGateway is the node's address on the default network of Docker Engine.
const dockerBridgeGateway = "172.17.0.1"

// nodeDNSServers warns of each dns block and dns_servers option that names the node, unless the job
// has port 53 itself. The agent does not open that port on request, because a DNS server that the
// user runs there could then not start.
func (v *validator) nodeDNSServers() {
	if slices.ContainsFunc(v.job.TaskGroups, func(g TaskGroup) bool {
		return slices.ContainsFunc(g.PortRequests(), func(p PortRequest) bool { return p.Value == 53 })
	}) {
		return
	}
	check := func(at Path, setting string, servers []string) {
		if i := slices.IndexFunc(servers, isNodeAddress); i >= 0 {
			v.warn(true, at, "the DNS server %s is the node itself, where the agent may not listen on port 53; unless you run a DNS server there, "+
				"remove %s: containers use the cluster's DNS by default, which also resolves .consul names", servers[i], setting)
		}
	}
	for i := range v.job.TaskGroups {
		g := &v.job.TaskGroups[i]
		at := Path("").Label("group", g.Name)
		if dns := g.DNS(); dns != nil {
			check(at.Index("network", 0).Field("dns"), "servers", dns.Servers)
		}
		for k := range g.Tasks {
			t := &g.Tasks[k]
			check(at.Label("task", t.Name).Field("config").Field("dns_servers"), "dns_servers", configStrings(t.Config["dns_servers"]))
		}
	}
}

func isNodeAddress(server string) bool {
	return server == dockerBridgeGateway || strings.HasPrefix(server, "${") &&
		(strings.HasSuffix(server, "network.ip-address}") || strings.HasSuffix(server, "docker.bridge_ip}"))
}
