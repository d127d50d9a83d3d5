// This file gives the compatibility tests access to the releases in .ci/releases.

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/mod/semver"

	"github.com/cluster/cluster/internal/testhost"
)

// release is a version in .ci/releases, such as "0.3.0".
type release string

// forEachRelease runs a parallel subtest, named after the version, for oldest and each later release.
// All but the one for the last release are slow tests.
func forEachRelease(t *testing.T, oldest release, test func(*testing.T, release)) {
	t.Helper()
	list, err := os.ReadFile("../.ci/releases")
	check(t, err)
	for line := range strings.Lines(string(list)) {
		version, _, _ := strings.Cut(line, " ")
		t.Run(version, func(t *testing.T) {
			if !strings.HasPrefix(string(list), line) {
				testhost.Slow(t)
			}
			t.Parallel()
			test(t, release(version))
		})
		if release(version) == oldest {
			return
		}
	}
	t.Fatalf(".ci/releases does not list %s", oldest)
}

func (r release) atLeast(other release) bool {
	return semver.Compare("v"+string(r), "v"+string(other)) >= 0
}

// binary returns the path of the release's binary. It is in a shared cache, and must not be changed.
func (r release) binary() (string, error) { return runInRepository(".ci/released-binary", string(r)) }

// runInRepository runs a build command in the repository's root, and returns its trimmed output.
func runInRepository(name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = "..", &stderr
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("run %s: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
