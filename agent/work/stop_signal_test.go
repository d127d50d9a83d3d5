package work

import (
	"context"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// termDriver stops its tasks with SIGTERM by default.
type termDriver struct{ driver.Driver }

func (termDriver) StopSignal(context.Context, string) (string, error) { return "SIGTERM", nil }

func TestKillingEventNamesSignal(t *testing.T) {
	for _, c := range []struct {
		driver           driver.Driver
		killSignal, want string
	}{
		{termDriver{}, "", "Sent SIGTERM"}, {termDriver{}, "quit", "Sent SIGQUIT"}, {termDriver{}, "2", "Sent signal 2"}, {missingDriver("x"), "", "Sent the stop signal"},
	} {
		event := cluster.TaskEvent{Type: cluster.EventKilling, Details: killingDetails(stopSignalName(t.Context(), c.driver, "id", c.killSignal), 5*time.Second)}
		if got, want := event.DisplayMessage(), c.want+". Waiting 5s before force killing"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
