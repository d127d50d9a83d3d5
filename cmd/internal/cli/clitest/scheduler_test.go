package clitest

import (
	"testing"

	"github.com/cluster/cluster/internal/rollout/rollouttest"
	"github.com/cluster/cluster/server/api"
)

func TestFakeSchedulesLikeRealCluster(t *testing.T) {
	fake := newCluster(t)
	client, err := api.New(api.Config{Address: fake.Server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	rollouttest.Play(t, client, func() { fake.Apply("settle") })
}
