package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/e2e/parity"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// TestRuntimeParity checks that the same images and jobs behave alike with a Docker engine and with
// the built-in runtime.
func TestRuntimeParity(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	testhost.NeedsRoot(t)
	if exec.Command("docker", "version").Run() != nil {
		t.Skip("needs a Docker engine")
	}
	w := tempEnv(t)
	parity.Test(t, w.startParityAgent(t, "docker"), w.startParityAgent(t, "built-in"))
}

// startParityAgent starts an agent with the given container engine that allows all options.
func (e *testEnv) startParityAgent(t *testing.T, engine string) parity.Agent {
	t.Helper()
	config := `plugin "docker" {
  config {
    engine           = "` + engine + `"
    allow_privileged = true
    allow_caps       = ["all"]
    volumes {
      enabled = true
    }
  }
}
`
	if err := os.WriteFile(filepath.Join(e.dir, engine+".hcl"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := e.launch(engine); err != nil {
		t.Fatal(err)
	}
	if err := e.awaitReady(); err != nil {
		t.Fatal(err)
	}
	client, err := api.New(api.Config{Address: "unix://" + e.socket(engine)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return parity.Agent{Client: client, Dir: filepath.Join(e.dir, engine)}
}
