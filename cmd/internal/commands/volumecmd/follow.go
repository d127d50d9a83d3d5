// This file follows an operation whose state is in a volume: a move, or a change of the replicas.

package volumecmd

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

// followVolume follows an operation whose state is in the volume. With -detach, it returns v.
func followVolume(c *cli.Context, client *api.Client, v *cluster.Volume,
	inspect func(*cluster.Volume) (transfer.OperationStatus, error)) (*cluster.Volume, error) {
	if c.Bool("detach") {
		return v, nil
	}
	return transfer.Follow(c, "copied", v, volumeReader(c, client, v), inspect)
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
