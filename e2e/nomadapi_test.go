package e2e

import (
	"os/exec"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// TestNomadGoClient runs the tests of the nomadapi module, which uses Nomad's Go client, against an
// agent.
func TestNomadGoClient(t *testing.T) {
	endToEnd(t)
	// TestEventStreamSurvivesServerLoss is run by this package's test of that name.
	testModule(t, nestedTests{dir: "nomadapi", skip: "^TestEventStreamSurvivesServerLoss$|^TestCLI"})
}

// TestNomadCLI runs the tests of the nomadapi module that use Nomad's command line.
func TestNomadCLI(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	needsNomad(t)
	testModule(t, nestedTests{dir: "nomadapi", run: "^TestCLI"})
}

func needsNomad(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("nomad"); err != nil {
		t.Skip("needs Nomad's command line, which .ci/setup installs if micromamba is present")
	}
}

// TestThirdPartyDiscovery runs the tests of the discovery module, which uses Traefik's provider and
// Prometheus' service discovery, against an agent.
func TestThirdPartyDiscovery(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	testModule(t, nestedTests{dir: "discovery"})
}

// testModule runs the tests of another module. It sets CLUSTER_ADDR to an agent's address and
// HELLO to the binary for tasks.
func testModule(t *testing.T, tests nestedTests) {
	w := tempEnv(t)
	if err := w.launch("one"); err != nil {
		t.Fatal(err)
	}
	if err := w.awaitReady(); err != nil {
		t.Fatal(err)
	}
	address, err := w.httpAddress("one")
	if err != nil {
		t.Fatal(err)
	}
	tests.env = []string{"CLUSTER_ADDR=" + address, "HELLO=" + binaries.hello}
	tests.runAsSubtests(t)
}
