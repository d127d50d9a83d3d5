// Package testhost skips tests that are slow, or that the host cannot run. It queries the kernel
// itself and imports none of the product: if the product's own probe decided, a bug in it would
// turn its tests off.
package testhost

import (
	"os"
	"testing"
)

// NeedsRoot skips the test unless it runs as root. With -short, as in `make test`, it always skips.
func NeedsRoot(t testing.TB) {
	t.Helper()
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

const (
	// SkipSlowEnv is the variable with which `make test` and .ci/run leave out the slow tests.
	SkipSlowEnv = "CLUSTER_SKIP_SLOW"
	// SlowReason is the message of a test that was left out. Test reports count such tests apart.
	SlowReason = "slow test: `make test-all` runs it"
)

// Slow skips the test if SkipSlowEnv is set. Call it before anything else that can skip.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv(SkipSlowEnv) != "" {
		t.Skip(SlowReason)
	}
}
