package network

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// saveRuleset saves the host's firewall as an administrator would, and returns the file.
func (h *testHost) saveRuleset() string {
	h.Helper()
	rules, err := exec.Command("nft", "list", "ruleset").Output()
	if err != nil {
		h.Errorf("nft list ruleset: %v", err)
	}
	path := filepath.Join(h.TempDir(), "nftables.conf")
	check(h, os.WriteFile(path, append([]byte("flush ruleset\n"), rules...), 0o600))
	return path
}

// checkRulesetLoads checks that nft accepts its own listing of the host's rules. It runs after each test.
func (h *testHost) checkRulesetLoads() {
	h.Helper()
	if out, err := exec.Command("unshare", "--net", "nft", "-f", h.saveRuleset()).CombinedOutput(); err != nil {
		h.Errorf("nft cannot load the saved ruleset: %v\n%.3000s", err, out)
	}
}

func TestSavedRulesetWorksAndIsReplacedWhenOutdated(t *testing.T) {
	host := newTestHost(t)
	host.addTunnel()
	webID, web := host.join(Port{Port: 20000, To: 80})
	_, denied := host.join()
	_, allowed := host.join()
	host.serveName(web.Namespace, "web", 80)
	service, backend := netip.MustParseAddr("10.99.0.1"), addrPort(web.Addresses[0], 80)
	host.SetServices([]ServiceVIP{{Address: service, Name: "web", Ports: []uint16{80}, Endpoints: []netip.AddrPort{backend}}})
	host.setNodePort(NodePortBackend{AddrPort: backend}, NodePortBackend{AddrPort: netip.MustParseAddrPort("[fd64:0:0:4::2]:81"),
		Restricted: true, From: [][2]netip.Addr{{node6, client6}}})
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{policyRule("deny", "*", "web"), policyRule("allow", "allowed", "web")}}
	host.SetPolicy(rules.Compile([]cluster.ServiceInstance{instanceOf("web", web), instanceOf("allowed", allowed)}, nil))
	saved := host.saveRuleset()

	host.command("nft", "-f", saved)
	host.expect(host.client, node4, 20000, "web "+client4.String())
	host.expect(host.client, node4, 30080, "web "+client4.String())
	host.expect(allowed.Namespace, service, 80, "web "+allowed.Addresses[0].String())
	if !host.refuses(denied.Namespace, "tcp", backend, pollTimeout) {
		t.Error("the loaded rules allow a denied connection")
	}

	host.SetServices(nil)
	host.SetNodePorts(nil)
	host.SetPolicy(nil)
	host.Known(func(id cluster.ID) bool { return id != webID })
	host.command("nft", "-f", saved)
	host.mustReconcile()
	if now := host.command("nft", "list", "ruleset"); strings.Contains(now, backend.Addr().String()+" ") {
		t.Errorf("the rules still have the address of a removed allocation:\n%s", now)
	}

	// After a reboot, the node has no allocations.
	host.Known(func(cluster.ID) bool { return false })
	host.command("nft", "-f", saved)
	host.reopen()
	host.run()
	host.eventually("the tables are removed", func() bool { return host.command("nft", "list", "tables") == "" })
}
