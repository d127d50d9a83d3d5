// This file follows an operation that runs in the cluster: a move, a change of the replicas, or a
// stored backup or restore.

package volumecmd

import (
	"cmp"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// pollInterval is the time between reads of an operation's state.
const pollInterval = 500 * time.Millisecond

// operationStatus is what the user sees of an operation. Each text may be empty.
type operationStatus struct {
	done      bool
	phase     string   // printed when it changes
	warnings  []string // each is printed once
	copied    cluster.VolumeProgress
	continues string // the warning if the command ends before the operation
}

// follow polls an operation, starting from a state, until inspect reports that it is done or has
// failed. It outlasts an agent restart, an election and a lost node, and repeats only read. label is
// that of the progress bar.
func follow[State any](c *cli.Context, label string, state State, read func() (State, error),
	inspect func(State) (operationStatus, error)) (State, error) {
	bar := transfer.NewProgressBar(c, label)
	defer bar.Clear()
	lastPhase, warned := "", map[string]bool{}
	for pause := time.Duration(0); ; pause = pollInterval {
		status, err := inspect(state)
		if status.phase != "" && status.phase != lastPhase && !c.WantsStructured() {
			bar.Clear()
			c.Out.Line("%s: %s", c.Out.Clock(), status.phase)
			lastPhase = status.phase
		}
		for _, warning := range status.warnings {
			if !warned[warning] && c.Ctx().Err() == nil { // an interrupt makes the requests of inspect fail
				bar.Clear()
				c.Out.Warn("%s", warning)
				warned[warning] = true
			}
		}
		if status.done || err != nil {
			return state, err
		}
		if status.copied != (cluster.VolumeProgress{}) {
			bar.Update(status.copied.Bytes, status.copied.Doing)
		}
		timeutil.Sleep(c.Ctx(), pause)
		if state, err = cli.RetryUnavailable(c.Ctx(), read); err != nil {
			bar.Clear()
			if status.continues != "" && cluster.CodeOf(err) != cluster.CodeNotFound {
				c.Out.Warn("%s", status.continues)
			}
			return state, cmp.Or(c.Ctx().Err(), err)
		}
	}
}

// followVolume follows an operation whose state is in the volume. With -detach, it returns v.
func followVolume(c *cli.Context, client *api.Client, v *cluster.Volume,
	inspect func(*cluster.Volume) (operationStatus, error)) (*cluster.Volume, error) {
	if c.Bool("detach") {
		return v, nil
	}
	return follow(c, "copied", v, volumeReader(c, client, v), inspect)
}

func volumeReader(c *cli.Context, client *api.Client, v *cluster.Volume) func() (*cluster.Volume, error) {
	return func() (*cluster.Volume, error) {
		view, _, err := client.Volume(c.Ctx(), v.ID, api.Query{})
		if err != nil {
			return nil, err
		}
		return view.Volume, nil
	}
}

// recoverResponse stands in for the response to a request that has failed with err. If the response was
// lost, and hasEffect finds that the request has reached the volume, the operation can be followed.
func recoverResponse(c *cli.Context, client *api.Client, v *cluster.Volume, err error,
	hasEffect func(*cluster.Volume) bool) (*api.VolumeResponse, error) {
	if !cli.IsTransient(err) {
		return nil, err
	}
	switch now, readErr := cli.RetryUnavailable(c.Ctx(), volumeReader(c, client, v)); {
	case readErr != nil:
		c.Out.Warn("if the operation has started, it continues in the background")
	case hasEffect(now):
		return &api.VolumeResponse{Volume: now}, nil
	}
	return nil, err
}
