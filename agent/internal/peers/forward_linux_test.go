package peers

import (
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/cluster"
)

func TestOnlyLastingLossAbortsRequest(t *testing.T) {
	const alive, dead = cluster.MemberAlive, cluster.MemberDead
	for _, c := range []struct {
		grace  time.Duration
		states []cluster.MemberState // each lasts two seconds, and the last one stays
		want   time.Duration
	}{
		{0, []cluster.MemberState{alive, dead, alive}, 2 * time.Second},
		{LossGracePeriod, []cluster.MemberState{alive, dead, alive, dead, dead, alive, dead, dead}, 12*time.Second + LossGracePeriod},
	} {
		synctest.Test(t, func(t *testing.T) {
			d, err := Open(Config{File: filepath.Join(t.TempDir(), "nodes.json"), Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			start, aborted := time.Now(), make(chan time.Duration, 1)
			for i, state := range c.states {
				d.Update(&gossip.View{Version: uint64(i + 1), Members: []gossip.Member{agenttest.Member(1, cluster.Record{}, state)}})
				if i == 0 {
					go func() {
						d.awaitLoss(t.Context(), d.Members()[0].Node, c.grace)
						aborted <- time.Since(start)
					}()
				}
				time.Sleep(2 * time.Second)
			}
			if got := <-aborted; got != c.want {
				t.Errorf("with a grace period of %s, the request is aborted after %s, want %s", c.grace, got, c.want)
			}
		})
	}
}
