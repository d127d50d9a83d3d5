package e2e

import (
	"testing"
)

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
