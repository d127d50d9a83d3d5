//go:build linux

package docker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/testhost"
)

// TestLogFloodLosesNothing has a task write several times the size of an engine log file.
func TestLogFloodLosesNothing(t *testing.T) {
	testhost.Slow(t)
	const n = 60000 // about 5 MB per stream in the engine's format
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	d.logFileSize = 4 << 20
	task := probeTask(t, d, "lines", fmt.Sprint(n))
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	if exit, err := d.Wait(t.Context(), task.ID); err != nil || !exit.Successful() {
		t.Fatalf("got %+v, %v; want success", exit, err)
	}
	for stream, word := range map[string]string{"stdout": "out", "stderr": "err"} {
		var want strings.Builder
		for i := range n {
			fmt.Fprintf(&want, "%s %08d\n", word, i)
		}
		if got := drivertest.Output(t, task, stream); got != want.String() {
			t.Errorf("%s has %d bytes, want %d", stream, len(got), want.Len())
		}
	}
}
