package dns

import (
	"net/netip"
	"os/exec"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// This test creates a bridge with one end of a veth pair, as container engines do.
func TestLocalContainersAreLocalClients(t *testing.T) {
	testhost.NeedsRoot(t)
	ip := func(args ...string) {
		t.Helper()
		out, err := exec.Command("ip", args...).CombinedOutput()
		if err != nil {
			t.Skipf("cannot create a bridge: ip %v: %s", args, out)
		}
	}
	defer exec.Command("ip", "link", "del", "cluster-near0").Run()
	defer exec.Command("ip", "link", "del", "cluster-near1").Run()
	ip("link", "add", "cluster-near0", "type", "bridge")
	ip("addr", "add", "198.18.77.1/24", "dev", "cluster-near0")
	ip("link", "add", "cluster-near1", "type", "veth", "peer", "name", "cluster-near2")
	ip("link", "set", "cluster-near1", "master", "cluster-near0")
	m := &hostInfo{}
	if !m.isLocalClient(netip.MustParseAddr("198.18.77.9")) || m.isLocalClient(netip.MustParseAddr("198.18.78.9")) {
		t.Errorf("container networks = %v, want 198.18.77.9 included and 198.18.78.9 not", m.addrs().networks)
	}
	kinds := map[string]bool{}
	all, err := listLinks()
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range all {
		kinds[l.kind] = true
	}
	if !kinds["bridge"] || !kinds["veth"] || !kinds[""] {
		t.Errorf("interfaces: %v, want a bridge, a veth and one without a kind", all)
	}
}

func FuzzLinkKind(f *testing.F) {
	f.Add([]byte("\x0b\x00\x01\x00bridge\x00\x00"))
	f.Add([]byte("\x05\x00\x02\x00x\x00\x00\x00\x09\x00\x01\x00veth\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if kind := parseLinkKind(data); len(kind) > len(data) {
			t.Errorf("kind %q is longer than its input %q", kind, data)
		}
	})
}
