package browser

import (
	"os"
	"testing"
)

// slow is testhost.Slow for this module, which does not depend on the main one.
func slow(t *testing.T) {
	t.Helper()
	if os.Getenv("CLUSTER_SKIP_SLOW") != "" {
		t.Skip("slow test: `make test-all` runs it")
	}
}
