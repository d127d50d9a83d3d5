// This file runs Nomad's command line against the agent.

package nomadapi

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// nomadCommand returns a command of Nomad's CLI for CLUSTER_ADDR, which is killed after waitTimeout
// or when the test ends. Only tests named TestCLI… may use it: e2e.TestNomadCLI runs those, and
// reports a missing binary.
func nomadCommand(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	if !strings.HasPrefix(t.Name(), "TestCLI") {
		t.Fatal("the name of a test that runs Nomad's command line must start with TestCLI")
	}
	connect(t) // skips without an agent
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	command := exec.CommandContext(ctx, "nomad", args...)
	command.Env = []string{
		"NOMAD_ADDR=" + os.Getenv("CLUSTER_ADDR"), "NOMAD_TOKEN=" + os.Getenv("CLUSTER_TOKEN"),
		"NOMAD_CLI_NO_COLOR=1", "CHECKPOINT_DISABLE=1", "HOME=" + t.TempDir(), "PATH=" + os.Getenv("PATH"),
	}
	return command
}

// nomad runs a command that must succeed, and returns its stdout and stderr.
func nomad(t *testing.T, args ...string) string {
	t.Helper()
	out, err := nomadCommand(t, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("nomad %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// nomadFails runs a command that must fail, and returns its stdout and stderr.
func nomadFails(t *testing.T, args ...string) string {
	t.Helper()
	out, err := nomadCommand(t, args...).CombinedOutput()
	if _, exited := err.(*exec.ExitError); !exited {
		t.Fatalf("nomad %s: got %v, want a failure\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// wantText fails the test unless out contains all the texts.
func wantText(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%q is missing from:\n%s", text, out)
		}
	}
}

func TestCLIListsNodesAndReportsErrors(t *testing.T) {
	wantText(t, nomad(t, "node", "status"), "ready")
	wantText(t, nomad(t, "server", "members"), "alive")
	wantText(t, nomadFails(t, "job", "status", "no-such-job"), "No job(s) with prefix")
}
