package server

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/server/internal/raftstore"
)

// A leader hands over and stops, and its successor has no quorum. If the successor kept naming the
// old leader, it would refuse `cluster recover` forever.
func TestCandidateKnowsNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		oldID, id := serverID(1), serverID(2)
		oldAddress, old := raft.NewInmemTransport("old")
		address, transport := raft.NewInmemTransport("successor")
		old.Connect(address, transport)
		settings := newRaftConfig(id, slog.New(slog.DiscardHandler))
		store, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
		must(raft.BootstrapCluster(settings, store, store, snapshots, transport, raft.Configuration{Servers: []raft.Server{
			{ID: raft.ServerID(oldID.String()), Address: oldAddress}, {ID: settings.LocalID, Address: address}}}))
		node, err := raft.NewRaft(settings, &raftFSM{}, store, store, snapshots, transport)
		must(err)
		defer func() { must(node.Shutdown().Error()) }()
		successor := &raftNode{raft: node, logs: &handoverLog{LogStore: new(raftstore.LogStore)}}

		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(oldID.String()), Addr: []byte(oldAddress)}
		heartbeat := func() {
			t.Helper()
			must(old.AppendEntries(settings.LocalID, address, &raft.AppendEntriesRequest{RPCHeader: header, Term: node.CurrentTerm()}, new(raft.AppendEntriesResponse)))
		}
		heartbeat()
		if got := successor.leader(); got != oldID {
			t.Fatalf("the follower's leader is %s, want %s", got, oldID)
		}
		must(old.TimeoutNow(settings.LocalID, address, &raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse)))
		synctest.Wait()
		heartbeat()
		if got := successor.leader(); !got.IsZero() {
			t.Errorf("the candidate's leader is %s, want none", got)
		}
	})
}
