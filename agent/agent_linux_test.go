package agent

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// The agent starts twice in one process, as after a restore from backup. The wait driver must see
// the services of the second.
func TestWaitDriverUsesCurrentAgentDirectory(t *testing.T) {
	path, log := t.TempDir(), new(strings.Builder)
	synctest.Test(t, func(t *testing.T) {
		dir, err := datadir.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		b := &simNode{t: t, rng: rand.New(rand.NewPCG(1, 0)), dir: dir, log: log, driver: &fakeDriver{t: t}}
		opts := b.options()
		for _, service := range []string{"first", "second"} {
			b.listeners = map[string]*memconn.Listener{}
			r, err := openAgent(t.Context(), opts)
			if err != nil {
				t.Fatal(err)
			}
			r.directory.Update(&gossip.View{Version: 1, Members: []gossip.Member{agenttest.Member(1, cluster.Record{Endpoints: []cluster.Endpoint{
				{Namespace: "default", Service: service, Address: netip.MustParseAddr("10.0.0.1"), Port: 80, Passing: true}}}, cluster.MemberAlive)}})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := r.drivers["wait"].Start(ctx, driver.Task{Name: "await", Namespace: "default", Config: map[string]any{"services": []any{service}}}, nil); err != nil {
				t.Errorf("wait for the %s service: %v", service, err)
			}
			cancel()
			if err := r.Run(ctx); err != nil {
				t.Errorf("run agent: %v", err)
			}
		}
	})
}
