package e2e

import (
	"os"
	"testing"
)

// testAll is true in `make test-all`. CONTRIBUTING.md describes the tiers.
var testAll = os.Getenv("CLUSTER_TEST_ALL") != ""

// endToEnd starts a parallel test that `make test` leaves out.
func endToEnd(t *testing.T) {
	t.Helper()
	skipIfShort(t)
	t.Parallel()
}

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("end-to-end test: `make e2e` runs it")
	}
}

// buildsThirdParty skips the test except in `make test-all`.
func buildsThirdParty(t *testing.T) {
	t.Helper()
	if !testAll {
		t.Skip("test-all: builds third-party programs")
	}
}
