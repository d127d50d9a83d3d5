// This file follows an operation that runs in the cluster, and shows its progress.

package transfer

import (
	"cmp"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/timeutil"
)

// pollInterval is the time between reads of an operation's state.
const pollInterval = 500 * time.Millisecond

// OperationStatus is what the user sees of an operation. Each text may be empty.
type OperationStatus struct {
	Done      bool
	Phase     string   // printed when it changes
	Warnings  []string // each is printed once
	Copied    cluster.VolumeProgress
	Continues string // the warning if the command ends before the operation
}

// Follow polls an operation, starting from a state, until inspect reports that it is done or has
// failed. It outlasts an agent restart, an election and a lost node, and repeats only read. label is
// that of the progress bar.
func Follow[State any](c *cli.Context, label string, state State, read func() (State, error),
	inspect func(State) (OperationStatus, error)) (State, error) {
	bar := NewProgressBar(c, label)
	defer bar.Clear()
	lastPhase, warned := "", map[string]bool{}
	for pause := time.Duration(0); ; pause = pollInterval {
		status, err := inspect(state)
		if status.Phase != "" && status.Phase != lastPhase && !c.WantsStructured() {
			bar.Clear()
			c.Out.Line("%s: %s", c.Out.Clock(), status.Phase)
			lastPhase = status.Phase
		}
		for _, warning := range status.Warnings {
			if !warned[warning] && c.Ctx().Err() == nil { // an interrupt makes the requests of inspect fail
				bar.Clear()
				c.Out.Warn("%s", warning)
				warned[warning] = true
			}
		}
		if status.Done || err != nil {
			return state, err
		}
		if status.Copied != (cluster.VolumeProgress{}) {
			bar.Update(status.Copied.Bytes, status.Copied.Doing)
		}
		timeutil.Sleep(c.Ctx(), pause)
		if state, err = cli.RetryUnavailable(c.Ctx(), read); err != nil {
			bar.Clear()
			if status.Continues != "" && cluster.CodeOf(err) != cluster.CodeNotFound {
				c.Out.Warn("%s", status.Continues)
			}
			return state, cmp.Or(c.Ctx().Err(), err)
		}
	}
}
