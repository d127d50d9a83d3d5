// Package testhost skips tests that the host cannot run. It queries the kernel itself and imports
// none of the product: if the product's own probe decided, a bug in it would turn its tests off.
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
