package e2e

import (
	"os/exec"
	"strings"
	"testing"
)

// Every command and helper process pays for the initialization of all packages. If that allocates enough
// to start the garbage collector, a short command takes a third longer.
func TestShortCommandNeedsNoGarbageCollection(t *testing.T) {
	t.Parallel()
	for gogc, collects := range map[string]bool{"": false, "10": true} {
		cmd := exec.CommandContext(t.Context(), binaries.cluster, "version")
		cmd.Env = []string{"GODEBUG=gctrace=1,gcstoptheworld=1", "GOGC=" + gogc}
		output, err := cmd.CombinedOutput()
		if err != nil || strings.Contains(string(output), "gc 1 @") != collects {
			t.Errorf("GOGC=%s: %v; want a collection: %v\n%s", gogc, err, collects, output)
		}
	}
}
