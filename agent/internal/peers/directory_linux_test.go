package peers

import (
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// A client can claim neither the server role nor an epoch. Servers with an old epoch are skipped,
// and the newest epoch survives a restart.
func TestOnlyServerCertificatesMayClaimServerRole(t *testing.T) {
	file := filepath.Join(t.TempDir(), "nodes.json")
	open := func() *Directory {
		d, err := Open(Config{File: file, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	d := open()
	d.SetServer(cluster.ID{1}, true)
	d.SetServer(cluster.ID{2}, true)
	d.SetServer(cluster.ID{3}, false)
	d.Update(&gossip.View{Version: 1, Members: []gossip.Member{
		agenttest.Member(1, cluster.Record{Server: true, Epoch: 0}, cluster.MemberAlive),
		agenttest.Member(2, cluster.Record{Server: true, Epoch: 5, Commands: 7, Version: "1.2.3"}, cluster.MemberAlive),
		agenttest.Member(3, cluster.Record{Server: true, Epoch: 9, Down: []cluster.ID{{1}}}, cluster.MemberAlive),
	}})
	if servers := d.Servers(); !slices.Equal(servers, []cluster.ID{{2}}) || d.NewestEpoch() != 5 {
		t.Errorf("servers %v, epoch %d; want only server 2 and epoch 5", servers, d.NewestEpoch())
	}
	if m := d.Members()[2]; m.Server || m.Epoch != 0 || m.Down != nil {
		t.Errorf("a client's server claims were accepted: %+v", m)
	}
	if d = open(); d.NewestEpoch() != 5 || len(d.Servers()) != 2 {
		t.Errorf("after a restart: servers %v, epoch %d; want 2 servers and epoch 5", d.Servers(), d.NewestEpoch())
	}
	gossiped := agenttest.Member(2, cluster.Record{}, cluster.MemberDead) // reported by other nodes, without its record
	gossiped.Parts, gossiped.Hint = nil, "127.0.0.1:1"
	d.Update(&gossip.View{Version: 1, Members: []gossip.Member{gossiped}})
	if commands, version := d.Understands(cluster.ID{2}); commands != 7 || version != "1.2.3" || d.NewestEpoch() != 5 {
		t.Errorf("after a restart: command version %d, version %q, epoch %d; want 7, 1.2.3, 5", commands, version, d.NewestEpoch())
	}
}

// After a restart during a partition, a member that is only known through other nodes keeps its
// cached address.
func TestCachedAddressSurvivesIndirectGossip(t *testing.T) {
	file := filepath.Join(t.TempDir(), "nodes.json")
	gossiped := agenttest.Member(1, cluster.Record{}, cluster.MemberDead)
	gossiped.Address = netip.AddrPort{}
	for round, members := range [][]gossip.Member{{agenttest.Member(1, cluster.Record{}, cluster.MemberAlive)}, {gossiped}, {gossiped}} {
		d, err := Open(Config{File: file, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		d.Update(&gossip.View{Version: 1, Members: members})
		if peers := d.Peers(); !slices.Equal(peers, []string{"10.0.0.1:4648"}) {
			t.Errorf("round %d: peers %q, want only 10.0.0.1:4648", round, peers)
		}
	}
}

// The node joined through two servers. One leaves and one is removed, and neither returns after a
// restart.
func TestDepartedServersAreForgotten(t *testing.T) {
	file, identity := filepath.Join(t.TempDir(), "nodes.json"), t.TempDir()
	if err := link.WriteServers(identity, []link.ServerAddress{{ID: cluster.ID{1}, Address: "10.0.0.1:4647"}, {ID: cluster.ID{2}, Address: "10.0.0.2:4647"}}); err != nil {
		t.Fatal(err)
	}
	self := agenttest.Member(3, cluster.Record{Server: true}, cluster.MemberAlive)
	for round, c := range []struct {
		members []gossip.Member
		removed cluster.ID
		want    []cluster.ID
	}{
		{nil, cluster.ID{}, []cluster.ID{{1}, {2}}},
		{[]gossip.Member{self}, cluster.ID{}, []cluster.ID{{3}, {1}, {2}}},
		{[]gossip.Member{self, agenttest.Member(1, cluster.Record{Server: true}, cluster.MemberLeft)}, cluster.ID{}, []cluster.ID{{3}, {2}}},
		{[]gossip.Member{self}, cluster.ID{2}, []cluster.ID{{3}}},
		{[]gossip.Member{self}, cluster.ID{}, []cluster.ID{{3}}},
	} {
		d, err := Open(Config{File: file, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		d.self, d.removed = cluster.ID{3}, func(id cluster.ID) bool { return id == c.removed }
		if err := d.Seed(identity); err != nil {
			t.Fatal(err)
		}
		if c.members != nil {
			d.Update(&gossip.View{Version: 1, Members: c.members})
		}
		if servers := d.Servers(); !slices.Equal(servers, c.want) {
			t.Errorf("start %d: servers %v, want %v", round, servers, c.want)
		}
	}
}

// Of two servers, the remaining one becomes the leader only with the vote of the one that leaves.
func TestLeavingServerIsReachableUntilItLeavesGossip(t *testing.T) {
	d, err := Open(Config{File: filepath.Join(t.TempDir(), "nodes.json"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	d.SetServer(cluster.ID{1}, true)
	for _, state := range []cluster.MemberState{cluster.MemberAlive, cluster.MemberLeft} {
		d.Update(&gossip.View{Version: 1, Members: []gossip.Member{agenttest.Member(1, cluster.Record{Server: true, Left: true}, state)}})
		if _, known := d.Address(cluster.ID{1}); known != (state == cluster.MemberAlive) || len(d.Servers()) != 0 {
			t.Errorf("%v: address known: %v, servers %v; want an address only while alive, and no servers", state, known, d.Servers())
		}
	}
}

func TestCachedServerStaysUntilItsRecordArrives(t *testing.T) {
	id := cluster.ID{7}
	for rpc, want := range map[string]int{"": 1, "192.0.2.1:4647": 0} { // with an address, the record says that it is a client
		s := &snapshot{addrs: map[cluster.ID]savedPeer{id: {RPC: "192.0.2.1:4647", Server: true}},
			members: []cluster.Member{{Record: cluster.Record{Node: id, RPC: rpc}, State: cluster.MemberAlive}}}
		if alive, others := s.findServers(); len(alive)+len(others) != want {
			t.Errorf("record with RPC %q: servers %v and %v, want %d", rpc, alive, others, want)
		}
	}
}
