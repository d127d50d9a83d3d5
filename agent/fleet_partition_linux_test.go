package agent

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// leader returns the leader, and fails the test if there is none.
func (f *fleet) leader() *fleetNode {
	f.t.Helper()
	for _, n := range f.nodes {
		if n.agent != nil && n.agent.server != nil && n.agent.server.Leadership().Self {
			return n
		}
	}
	f.t.Fatalf("%s: no leader", fakeNow())
	return nil
}

// partition cuts the link between two nodes in both directions.
func (f *fleet) partition(a, b *fleetNode) {
	f.logEvent("cut %s from %s", a.name, b.name)
	f.cutLinks(fleetLink{a.host, b.host}, fleetLink{b.host, a.host})
}

// wantStatus checks a node's status on the leader, and that the status was not set before since.
func (f *fleet) wantStatus(n *fleetNode, status string, since time.Time) {
	f.t.Helper()
	node := f.leader().agent.server.Snapshot().Node(n.id)
	if at := time.Unix(node.StatusUpdatedAt, 0); node.Status != status || at.Before(since.Add(-time.Second)) {
		f.t.Errorf("%s: %s is %s since %s, want %s since %s", fakeNow(), n.name, node.Status, at.UTC().Format("15:04:05"), status, since)
	}
}

// Only the link between the leader and one client is cut, first while the client is down and later
// while it is up.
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
			f.t.Errorf("the client was marked down in between")
		}
		if f.leader() != leader || !strings.Contains(leader.log.String(), "its heartbeats are relayed by other servers") {
			f.t.Error("the leader changed, or did not log that heartbeats are relayed")
		}

		f.heal()
		f.advance(30 * time.Second)
		f.partition(client, leader)
		stopNetwork := time.Now()
		f.advance(5 * time.Second)
		for range 30 {
			f.advance(time.Second)
			if lease := time.Since(stopNetwork); lease > 5*time.Second && client.agent.serverClient.Status() != cluster.NodeStatusReady {
				f.t.Errorf("the client has no lease %v after the partition", lease)
			}
		}
	})
}

// Only the link between the leader and one follower is cut.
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
				f.t.Errorf("%v after the partition: registering %s took %v and left %d possible versions, want a prompt, certain result", start.Sub(stopNetwork), id, took, len(f.jobs[id].candidates))
			}
			f.advance(10 * time.Second)
			ctx, cancel := context.WithTimeout(f.t.Context(), time.Second)
			job, _, err := side.client.Job(ctx, id, api.Query{})
			cancel()
			if err != nil || !sameJob(f.jobs[id].candidates[0], job) {
				f.t.Errorf("%v after the partition: job %s differs from the registered one: %v", time.Since(stopNetwork), id, err)
			}
		}
		f.entryNode = nil
		f.wantStatus(side, cluster.NodeStatusReady, time.Time{})
		if f.leader() != leader {
			f.t.Error("the leader changed")
		}
	})
}

// A node can reach itself when its host has several addresses, or recently had another.
func TestNodeIsNotDetectedAsOwnClone(t *testing.T) {
	runFleet(t, 1, 2, 0, func(f *fleet) {
		f.advance(10 * time.Second)
		node := f.nodes[0].agent
		if clone, err := node.clones.Identify(f.t.Context(), node.advertised.RPC); err == nil || !strings.Contains(err.Error(), "this node itself") {
			f.t.Errorf("the node detected itself as a clone: %+v, %v", clone, err)
		}
		if clone, err := node.clones.Identify(f.t.Context(), f.nodes[1].agent.advertised.RPC); err == nil {
			f.t.Errorf("the node detected another node as its clone: %+v", clone)
		}
	})
}
