package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
)

// ingressBrowserTest opens the usual ingress ports, so it runs on a host of its own.
const ingressBrowserTest = "^TestEnableIngress"

// TestIngressInBrowser runs it on a host with one node, which has no ingress block.
func TestIngressInBrowser(t *testing.T) {
	testhost.Slow(t)
	needChromium(t)
	node, err := fleet.New(t, fleet.Config{Program: binaries.cluster}).Node("attic")
	check(t, err)
	check(t, os.WriteFile(filepath.Join(node.Dir, "resolv.conf"), []byte("nameserver "+node.Address().String()+"\n"), 0o644))
	check(t, node.Start(fleet.Both, "-bootstrap"))
	check(t, node.Upstream(t.Context(), "*.home.test", node.Address()))
	check(t, node.Ready(t.Context()))
	runBrowserTests(t, node, nestedTests{run: ingressBrowserTest, env: []string{
		"CLUSTER_UI=http://127.0.0.1:4646", "CLUSTER_ADDR=unix://" + filepath.Join(node.Data(), "api.sock"), "CLUSTER_BIN=" + binaries.cluster,
	}})
}
