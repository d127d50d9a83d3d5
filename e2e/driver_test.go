package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/internal/testhost"
)

// exampleDriver is a separate module, like a third-party driver.
const exampleDriver = "../examples/script"

// exampleWorkspace returns the environment variable that lets the example share the build cache.
func exampleWorkspace() (string, error) {
	path, err := filepath.Abs("../.ci/example.work")
	return "GOWORK=" + path, err
}

// cmdExample builds the example with a custom driver, and uses that binary for all later agents and
// commands.
func cmdExample(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "example FILE")
	own := ts.MkAbs(args[0])
	workspace, err := exampleWorkspace()
	ts.Check(err)
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", own, ".")
	build.Dir, build.Env = exampleDriver, append(os.Environ(), "CGO_ENABLED=0", workspace)
	if out, err := build.CombinedOutput(); err != nil {
		ts.Fatalf("build %s: %v\n%s", exampleDriver, err, out)
	}
	testEnvOf(ts).cluster = own
	dir, err := filepath.Abs(exampleDriver)
	ts.Check(err)
	ts.Setenv("EXAMPLE", dir)
}

// TestExampleDriverPassesConformanceSuite runs the example's own tests.
func TestExampleDriverPassesConformanceSuite(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	workspace, err := exampleWorkspace()
	check(t, err)
	nestedTests{dir: exampleDriver, env: []string{workspace}}.runAsSubtests(t)
}
