package ingressctl

import (
	"bytes"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/e2e/lan"
)

// The node logs the error and keeps serving without a virtual IP.
func TestHostAddressIsRejectedAsVirtualIP(t *testing.T) {
	const mark = "CLUSTER_TEST_OWN_ADDRESS"
	if own := os.Getenv(mark); own != "" { // the child process, in its own network namespace
		var output bytes.Buffer
		c := Config{Agent: &config.Agent{Ingress: config.Ingress{Address: own}}, Logger: slog.New(slog.NewTextHandler(&output, nil))}
		if err := (&Controller{cfg: c}).runVirtualIP(t.Context()); err != nil || !strings.Contains(output.String(), own) {
			t.Errorf("runVirtualIP = %v with log %q; want nil and a message about %s", err, &output, own)
		}
		return
	}
	host, err := lan.New(t, lan.Config{}).Machine("a")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	child := host.Command(t.Context(), self, "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), mark+"="+netip.PrefixFrom(host.Address(), 24).String())
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "PASS: "+t.Name()) {
		t.Errorf("%v: %s", err, out)
	}
}
