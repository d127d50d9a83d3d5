package e2e

import (
	"os"
	"os/exec"
	"testing"
)

// TestNomadGoClient runs the tests of the module nomadapi, which has the ecosystem's own client, against an agent.
func TestNomadGoClient(t *testing.T) {
	endToEnd(t)
	testModule(t, "nomadapi", "-skip", "^TestEventStreamSurvivesServerLoss$") // which our test of that name runs
}

// TestThirdPartyDiscovery runs the tests of the module discovery, which has Traefik's provider and Prometheus' discovery,
// against an agent.
func TestThirdPartyDiscovery(t *testing.T) {
	endToEnd(t)
	buildsThirdParty(t)
	testModule(t, "discovery")
}

// testModule runs the tests of a module in this folder. CLUSTER_ADDR tells them where an agent is, HELLO the program for its tasks. The flags are those of go test.
func testModule(t *testing.T, dir string, flags ...string) {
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
	test := exec.Command("go", append([]string{"test", "-count=1", "-v", "."}, flags...)...)
	test.Dir, test.Env = dir, append(os.Environ(), "CLUSTER_ADDR="+address, "HELLO="+binaries.hello)
	out, err := test.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}
}
