package planner

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestDrainWaitsForVirtualIP(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.200")
	peer := cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{2}, Ingress: vip}}
	drainedPeer := peer
	drainedPeer.YieldsVirtualIP = "02:00:00:00:00:02"
	for name, c := range map[string]struct {
		peer            cluster.Member
		handsOver, want time.Duration
	}{
		"until it is handed over":  {peer, 2 * time.Second, 2 * time.Second},
		"until the timeout":        {peer, time.Hour, handoverTimeout},
		"not without another node": {cluster.Member{}, time.Hour, 0},
		"not for a drained node":   {drainedPeer, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newTestState(t)
			l.readyNode()
			p, _ := l.planner()
			start := time.Now()
			var released atomic.Bool
			defer time.AfterFunc(c.handsOver, func() { released.Store(true) }).Stop()
			p.config.Members = func() map[cluster.ID]cluster.Member {
				self := cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: nodeID, Ingress: vip, HoldsVirtualIP: !released.Load()}}
				return map[cluster.ID]cluster.Member{nodeID: self, c.peer.Node: c.peer}
			}
			l.apply(&state.DrainNode{At: start.UnixNano(), ID: nodeID, Spec: &cluster.DrainSpec{Deadline: time.Hour}})
			go p.watchDrains(t.Context())
			for sn := l.Snapshot(); sn.Node(nodeID).DrainStrategy != nil; sn = l.Snapshot() {
				l.store.Wait(t.Context(), sn.Index(), state.NodeKey(nodeID))
			}
			if took := time.Since(start); took < c.want || took > c.want+time.Second {
				t.Errorf("%s: the drain took %v of simulated time, want %v", name, took, c.want)
			}
		})
	}
}
