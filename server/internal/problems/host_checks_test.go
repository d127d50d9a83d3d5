package problems

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func (c *testCluster) editMember(node cluster.ID, edit func(*cluster.Member)) {
	m := c.Members[node]
	edit(&m)
	c.Members[node] = m
}

func TestEachHostFaultIsAProblem(t *testing.T) {
	for kind, want := range map[cluster.NodeFaultKind]string{
		cluster.FaultIngress:         "ingress-unavailable critical: The ingress on node b",
		cluster.FaultIngressFirewall: "ingress-unavailable critical: A firewall blocks the ingress on node b",
		cluster.FaultTunnel:          "tunnel-down critical: The WireGuard tunnel of node b",
		cluster.FaultResolver:        "resolver-failing critical: Tasks on node b",
		cluster.FaultClock:           "clock-skew critical: The clock of node b",
		cluster.FaultNodeCertificate: "certificate-expiring critical: The node certificate of b",
		cluster.FaultAPICertificate:  "certificate-expiring critical: The API certificate of node b",
		cluster.FaultVolumes:         "volume-unavailable critical: Node b cannot use a volume",
		cluster.FaultSlowDisk:        "disk-slow critical: The disk of server b",
		cluster.FaultNodePort:        "node-port-unavailable critical: Node b does not accept",
		cluster.FaultStandbyImage:    "standby-image-missing critical: Node b cannot fetch",
	} {
		c := newTestCluster(t)
		c.setFaults(nodeB, cluster.NodeFault{Kind: kind, Critical: true, Text: "the cause"})
		if got := c.expect(want)[0].Detail; got != "the cause" {
			t.Errorf("%s: detail = %q, want the fault's text", kind, got)
		}
		c.setStatus(nodeB, cluster.NodeStatusDown)
		c.expect("node-down", want)
		c.editMember(nodeB, func(m *cluster.Member) { m.Left = true })
		c.expect()
	}
}

func TestWrongClockDatesNoProblem(t *testing.T) {
	c := newTestCluster(t)
	c.setFaults(nodeB, cluster.NodeFault{Kind: cluster.FaultClockBehind, Critical: true, Since: 111})
	if got := c.expect("clock-skew critical")[0].Since; !got.IsZero() {
		t.Errorf("since %v, want no date", got)
	}
}

func TestBlockedTunnelIsOneProblem(t *testing.T) {
	c := newTestCluster(t)
	to := func(peer cluster.ID, command string) cluster.NodeFault {
		return cluster.NodeFault{Kind: cluster.FaultTunnel, Critical: true, Peer: peer, Text: "no response", Command: command}
	}
	const pair = "tunnel-down critical: The WireGuard tunnel between nodes a and b"
	c.setFaults(nodeB, to(nodeA, ""))
	first := c.expect(pair)[0]
	c.setFaults(nodeA, to(nodeB, "ufw allow 4649/udp"))
	second := c.expect(pair)[0]
	if second.ID != first.ID {
		t.Errorf("ID = %q after the other end's report, want %q", second.ID, first.ID)
	}
	if want := "`ufw allow 4649/udp` on node a"; !strings.Contains(second.Remedy, want) {
		t.Errorf("remedy = %q, want %q in it", second.Remedy, want)
	}
	c.setFaults(nodeA, to(nodeB, ""), to(nodeC, ""))
	c.setFaults(nodeC, to(nodeA, ""))
	c.expect("tunnel-down critical: The WireGuard tunnel between node a and 2 other nodes")
	c.setStatus(nodeA, cluster.NodeStatusDown)
	c.expect("node-down")
}

func TestUnreachableNodeReplacesItsPaths(t *testing.T) {
	c := newTestCluster(t)
	c.setFaults(nodeA, cluster.NodeFault{Kind: cluster.FaultRPC, Critical: true, Peer: nodeB})
	c.expect("node-unreachable critical: RPC connections between nodes a and b fail")
	c.editMember(nodeB, func(m *cluster.Member) { m.Unreached = true })
	c.expect("node-unreachable critical: No other node can connect to node b")
}

func TestVirtualIPWithoutHolder(t *testing.T) {
	c := newTestCluster(t)
	for _, id := range []cluster.ID{nodeA, nodeB} {
		c.editMember(id, func(m *cluster.Member) { m.Ingress = netip.MustParseAddr("192.0.2.9") })
		c.setFaults(id, cluster.NodeFault{Kind: cluster.FaultVirtualIP, Critical: true, Text: "no interface"})
	}
	got := c.expect("virtual-ip-unavailable critical: No node holds the virtual IP 192.0.2.9")[0].Detail
	if want := "node a: no interface; node b: no interface"; got != want {
		t.Errorf("detail = %q, want %q", got, want)
	}
	c.editMember(nodeA, func(m *cluster.Member) { m.HoldsVirtualIP = true })
	c.setFaults(nodeB, cluster.NodeFault{Kind: cluster.FaultVirtualIP})
	c.expect("virtual-ip-unavailable warning: Node b cannot take over")
}

func TestInterruptedRestoreIsAProblem(t *testing.T) {
	c := newTestCluster(t)
	c.putVolume(cluster.Volume{ID: cluster.ID{1}, Name: "rows", NodeID: nodeB})
	fault := cluster.NodeFault{Kind: cluster.FaultRestore, Volume: cluster.ID{1}}
	c.setFaults(nodeA, fault) // not the volume's node
	c.expect()
	c.setFaults(nodeB, fault)
	if got, want := c.expect("volume-unavailable critical: Volume rows")[0].Command, "cluster volume restore rows BACKUP"; got != want {
		t.Errorf("command = %q, want %q", got, want)
	}
}
