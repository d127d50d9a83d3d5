package server

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// heartbeatUntilRelayed sends heartbeats, as a node does, until the response is the leader's. On a
// busy host the leader may take longer than relayTimeout to respond to any one of them.
func (s *clusterServer) heartbeatUntilRelayed(ctx context.Context, id cluster.ID) (link.HeartbeatReply, error) {
	for deadline := time.Now().Add(time.Minute); ; {
		got, err := s.liveness.handleHeartbeat(ctx, id, true)
		if err != nil || got.Leader || time.Now().After(deadline) {
			return got, err
		}
	}
}

// Two nodes reach only followers, and one of them is marked down.
func TestHeartbeatsAreRelayedToLeader(t *testing.T) {
	t.Parallel()
	r, a, b, c := startThreeServers(t)
	ctx := t.Context()
	r.must(a.Register(ctx, newNode(nodeID, "one")))
	r.must(a.Register(ctx, newNode(otherID, "two")))
	_, err := a.Apply(ctx, &state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusDown})
	r.must(err)
	r.eventually("the nodes", func() bool {
		return b.Snapshot().Node(nodeID) != nil && b.Snapshot().Node(nodeID).Status == cluster.NodeStatusDown && b.Leadership().ID == a.id && c.Leadership().ID == a.id
	})

	// A server relays only on request.
	if got, err := b.liveness.handleHeartbeat(ctx, nodeID, false); err != nil || got != (link.HeartbeatReply{Status: cluster.NodeStatusDown}) {
		t.Errorf("result: %+v, %v; want only the status down", got, err)
	}
	before := time.Now()
	if a.liveness.leases.lastRenewal(nodeID).After(before) {
		t.Error("the leader received the heartbeat")
	}

	ready := link.HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true, Passed: true}
	var beats sync.WaitGroup
	for _, s := range []*clusterServer{b, c} {
		for _, id := range []cluster.ID{nodeID, otherID} {
			for range 20 {
				beats.Go(func() {
					if got, err := s.heartbeatUntilRelayed(ctx, id); err != nil || got != ready {
						t.Errorf("relayed heartbeat = %+v, %v; want %+v", got, err, ready)
					}
				})
			}
		}
	}
	beats.Wait()
	if !a.liveness.leases.lastRenewal(nodeID).After(before) || !a.Snapshot().Node(nodeID).Ready() {
		t.Errorf("the node is %s, want ready with a renewed lease", a.Snapshot().Node(nodeID).Status)
	}
	if got, err := b.heartbeatUntilRelayed(ctx, cluster.ID{1}); err != nil || got != (link.HeartbeatReply{Leader: true, Unknown: true, Passed: true}) {
		t.Errorf("an unknown node: %+v, %v; want Leader, Unknown and Passed", got, err)
	}
	if got, err := a.liveness.handleHeartbeat(ctx, nodeID, true); err != nil || got != (link.HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true}) {
		t.Errorf("the leader itself: %+v, %v; want ready and Leader", got, err)
	}

	// A follower does not accept relayed heartbeats.
	if got, err := c.liveness.handleRelayedHeartbeat(ctx, nodeID); err != nil || got != (link.HeartbeatReply{}) {
		t.Errorf("relay to a follower: %+v, %v; want an empty reply", got, err)
	}

	// A server waits no longer for an unresponsive leader than the node waits for the server. The
	// stub shares b's view of the leader, but nothing forwards its heartbeats.
	synctest.Test(t, func(t *testing.T) {
		stub := &livenessTracker{state: b.state, nodes: b.nodes, raftNode: b.raftNode, isLeader: func() bool { return false },
			relayQueue: make(chan relayedHeartbeat, 1)}
		start := time.Now()
		if got, err := stub.handleHeartbeat(t.Context(), nodeID, true); err != nil || got.Leader || time.Since(start) > relayTimeout {
			t.Errorf("with a leader that does not respond: %+v, %v, after %v; want a non-leader reply within %v", got, err, time.Since(start), relayTimeout)
		}
	})
	r.updateGossip(func() { r.moved[a.id] = true })
	r.eventually("a response without the leader", func() bool {
		b.config.Dialer.Close() // closes idle connections only: one may still be in use or being dialed
		got, err := b.liveness.handleHeartbeat(ctx, nodeID, true)
		r.must(err)
		return !got.Leader
	})
}

func TestLeasesTrackRelayedRenewals(t *testing.T) {
	var l leaseTable
	now := time.Now()
	at := func(s float64) time.Time { return now.Add(time.Duration(s * float64(time.Second))) }
	l.renew(nodeID, at(0))
	l.renewRelayed(nodeID, at(1))
	if l.isRelayedOnly(nodeID, leaseTTL) || !l.lastRenewal(nodeID).Equal(at(1)) {
		t.Error("1s after a direct heartbeat: the node is relayed-only or its lease was not renewed")
	}
	l.renewRelayed(nodeID, at(2))
	if !l.isRelayedOnly(nodeID, leaseTTL) || !l.lastRenewal(nodeID).Equal(at(2)) {
		t.Error("with only relayed heartbeats: the node is not relayed-only or its lease was not renewed")
	}
	l.renew(nodeID, at(3))
	if l.isRelayedOnly(nodeID, leaseTTL) || l.isRelayedOnly(otherID, leaseTTL) {
		t.Error("a directly connected or unknown node is relayed-only")
	}
}
