package agent

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// leader is the machine that leads; there must be one.
func (f *fleet) leader() *fleetNode {
	f.t.Helper()
	for _, n := range f.nodes {
		if n.agent != nil && n.agent.server != nil && n.agent.server.Leadership().Self {
			return n
		}
	}
	f.t.Fatalf("%s: nobody leads", fakeNow())
	return nil
}

// partition cuts the line between two machines, both ways.
func (f *fleet) partition(a, b *fleetNode) {
	f.logEvent("cut %s from %s", a.name, b.name)
	f.cutLinks(fleetLink{a.host, b.host}, fleetLink{b.host, a.host})
}

// wantStatus makes sure of what the leader thinks of a machine, and since when it may have thought so.
func (f *fleet) wantStatus(n *fleetNode, status string, since time.Time) {
	f.t.Helper()
	node := f.leader().agent.server.Snapshot().Node(n.id)
	if at := time.Unix(node.StatusUpdatedAt, 0); node.Status != status || at.Before(since.Add(-time.Second)) {
		f.t.Errorf("%s: %s is %s since %s", fakeNow(), n.name, node.Status, at.UTC().Format("15:04:05"))
	}
}

// TestClientHeartbeatsAreRelayedToLeader cuts the line between the leader and one client alone, while that one is down, and later
// while it is there.
func TestClientHeartbeatsAreRelayedToLeader(t *testing.T) {
	runFleet(t, 1, 3, 1, func(f *fleet) {
		f.advance(30 * time.Second)
		for _, id := range []string{"job-0", "job-1", "job-2"} {
			f.register(id)
		}
		f.advance(20 * time.Second)
		client, leader := f.nodes[3], f.leader()
		f.logEvent("crash %s", client.name)
		client.crash(true)
		crashed := time.Now()
		f.advance(20 * time.Second)
		f.wantStatus(client, cluster.NodeStatusDown, crashed)

		f.partition(client, leader)
		client.recoverNode()
		back := time.Now()
		f.advance(10 * time.Second)
		f.wantStatus(client, cluster.NodeStatusReady, back)
		f.advance(time.Minute)
		f.wantStatus(client, cluster.NodeStatusReady, back)
		if updated := f.leader().agent.server.Snapshot().Node(client.id).StatusUpdatedAt; time.Unix(updated, 0).Sub(back) > 10*time.Second {
			f.t.Errorf("it was given up meanwhile")
		}
		if f.leader() != leader || !strings.Contains(leader.log.String(), "its heartbeats are relayed by other servers") {
			f.t.Error("the leader is another, or does not say that the line is cut")
		}

		f.heal()
		f.advance(30 * time.Second)
		f.partition(client, leader)
		stopNetwork := time.Now()
		f.advance(5 * time.Second)
		for range 30 {
			f.advance(time.Second)
			if lease := time.Since(stopNetwork); lease > 5*time.Second && client.agent.serverClient.Status() != cluster.NodeStatusReady {
				f.t.Errorf("%v after the cut the client has no lease", lease)
			}
		}
	})
}

// TestFollowerRequestsAreRelayedToLeader cuts the line between the leader and another server alone.
func TestFollowerRequestsAreRelayedToLeader(t *testing.T) {
	runFleet(t, 1, 3, 1, func(f *fleet) {
		f.advance(30 * time.Second)
		f.register("job-0")
		leader := f.leader()
		side := f.nodes[0]
		if side == leader {
			side = f.nodes[1]
		}
		f.partition(side, leader)
		stopNetwork := time.Now()
		f.entryNode = side
		for _, id := range []string{"job-1", "job-2", "job-0", "job-3"} {
			start := time.Now()
			f.register(id)
			if took := time.Since(start); len(f.jobs[id].candidates) != 1 || took > 8*time.Second || start.Sub(stopNetwork) > 10*time.Second && took > time.Second {
				f.t.Errorf("%v after the cut %s was registered in %v: %d versions may be", start.Sub(stopNetwork), id, took, len(f.jobs[id].candidates))
			}
			f.advance(10 * time.Second)
			ctx, cancel := context.WithTimeout(f.t.Context(), time.Second)
			job, _, err := side.client.Job(ctx, id, api.Query{})
			cancel()
			if err != nil || !sameJob(f.jobs[id].candidates[0], job) {
				f.t.Errorf("%v after the cut the server reads %s as another: %v", time.Since(stopNetwork), id, err)
			}
		}
		f.entryNode = nil
		f.wantStatus(side, cluster.NodeStatusReady, time.Time{})
		if f.leader() != leader {
			f.t.Error("another leads")
		}
	})
}

// TestNodeIsNotDetectedAsOwnClone has a node meet itself, as on a machine of several addresses, or one that had another until lately.
func TestNodeIsNotDetectedAsOwnClone(t *testing.T) {
	runFleet(t, 1, 2, 0, func(f *fleet) {
		f.advance(10 * time.Second)
		node := f.nodes[0].agent
		if clone, err := node.clones.Identify(f.t.Context(), node.advertised.RPC); err == nil || !strings.Contains(err.Error(), "this node itself") {
			f.t.Errorf("it takes itself for another: %+v, %v", clone, err)
		}
		if clone, err := node.clones.Identify(f.t.Context(), f.nodes[1].agent.advertised.RPC); err == nil {
			f.t.Errorf("it takes another node for itself: %+v", clone)
		}
	})
}
