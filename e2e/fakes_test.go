package e2e

import (
	"testing"
	"time"

	"github.com/cluster/cluster/internal/rollout/rollouttest"
	"github.com/cluster/cluster/server/api"
)

// TestRealClusterSchedulesLikeFakes plays the scenarios that the fake clusters of the CLI and of the
// deployment engine play in their own packages.
func TestRealClusterSchedulesLikeFakes(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	check(t, w.launch("one"))
	check(t, w.awaitReady())
	client, err := api.New(api.Config{Address: "unix://" + w.socket("one")})
	check(t, err)
	defer client.Close()
	poll := time.NewTicker(100 * time.Millisecond)
	defer poll.Stop()
	rollouttest.Play(t, client, func() { <-poll.C })
}
