package e2e

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/internal/testhost"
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

// scriptTestKey is the key of a script's testing.TB.
type scriptTestKey struct{}

func cmdSlow(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 0, "slow")
	testhost.Slow(ts.Value(scriptTestKey{}).(testing.TB))
}
