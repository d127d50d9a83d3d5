package drbd

import (
	"context"
	"strings"
	"testing"
)

func TestTimeoutIsNotReportedAsMissingModule(t *testing.T) {
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	for want, ctx := range map[string]context.Context{"timed out": expired, "the kernel has no": t.Context()} {
		if _, err := moduleVersion(ctx, "no_such_module"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
