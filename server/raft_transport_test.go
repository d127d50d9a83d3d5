package server

import (
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/rafttransport"
)

// slowStreamLayer is a raft.StreamLayer that connects to itself, limited to speed bytes per second.
type slowStreamLayer struct {
	speed    int
	accepted chan net.Conn
	closed   chan struct{}
}

func (l *slowStreamLayer) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *slowStreamLayer) Close() error   { close(l.closed); return nil }
func (l *slowStreamLayer) Addr() net.Addr { return &net.TCPAddr{} }

func (l *slowStreamLayer) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	localConn, peer := net.Pipe()
	l.accepted <- peer
	return &rafttransport.DeadlineConn{Conn: slowConn{localConn, l.speed}}, nil
}

type slowConn struct {
	net.Conn
	speed int
}

func (s slowConn) Write(p []byte) (written int, err error) {
	for len(p) > 0 && err == nil {
		n := min(len(p), 1<<10)
		time.Sleep(time.Duration(n) * time.Second / time.Duration(s.speed))
		n, err = s.Conn.Write(p[:n])
		written, p = written+n, p[n:]
	}
	return written, err
}

// The test sends 4 MiB, as many entries and as one, over links on which that takes longer than
// Raft's timeout.
func TestSlowLinkDeliversAllEntries(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ speed, entries, size int }{
		"10 Mbit/s": {10e6 / 8, 256, 16 << 10}, "1 Mbit/s": {1e6 / 8, 256, 16 << 10}, "one entry": {1e6 / 8, 1, 4 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				line := &slowStreamLayer{c.speed, make(chan net.Conn, 10), make(chan struct{})}
				transport := rafttransport.New(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
					Stream: line, MaxPool: raftConnPoolSize, Timeout: 2 * time.Second, Logger: raftLogger(slog.New(slog.DiscardHandler))}), func() bool { return false })
				received, done := 0, make(chan struct{})
				go func() {
					for {
						select {
						case rpc := <-transport.Consumer():
							received += len(rpc.Command.(*raft.AppendEntriesRequest).Entries)
							rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
						case <-done:
							return
						}
					}
				}()
				var remaining []*raft.Log
				for i := range c.entries {
					remaining = append(remaining, &raft.Log{Index: uint64(i + 1), Data: make([]byte, c.size)})
				}
				pipeline, err := transport.AppendEntriesPipeline("a", "a")
				if err != nil {
					t.Fatal(err)
				}
				for pipelined := true; len(remaining) > 0; pipelined = !pipelined { // alternate between both ways in which Raft sends, each continuing where the other stopped
					request, response := &raft.AppendEntriesRequest{Entries: remaining}, new(raft.AppendEntriesResponse)
					if pipelined {
						future, err := pipeline.AppendEntries(request, response)
						if err != nil {
							t.Fatal(err)
						}
						if err := (<-pipeline.Consumer()).Error(); err != nil || future.Request() != request {
							t.Fatal(err)
						}
					} else if err := transport.AppendEntries("a", "a", request, response); err != nil {
						t.Fatal(err)
					}
					remaining = remaining[len(request.Entries):]
				}
				if received != c.entries {
					t.Errorf("received %d entries, want %d", received, c.entries)
				}
				pipeline.Close()
				if err := transport.Close(); err != nil {
					t.Error(err)
				}
				close(done)
			})
		})
	}
}

// meshStreamLayer connects a server to the others through their stream layers.
type meshStreamLayer struct {
	*slowStreamLayer
	lines map[raft.ServerAddress]*slowStreamLayer
}

func (s meshStreamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.lines[to].Dial(to, timeout)
}

// startRaftPair starts two servers with a fast link in a synctest bubble and returns the leader.
// The follower uses the given log store.
func startRaftPair(t *testing.T, followers raft.LogStore) (leader *raft.Raft) {
	logger := slog.New(slog.DiscardHandler)
	lines := map[raft.ServerAddress]*slowStreamLayer{}
	var all raft.Configuration
	for _, id := range []cluster.ID{{1}, {2}} {
		server := raft.Server{ID: raft.ServerID(id.String()), Address: raft.ServerAddress(id.String())}
		all.Servers = append(all.Servers, server)
		lines[server.Address] = &slowStreamLayer{1e9 / 8, make(chan net.Conn, 10), make(chan struct{})}
	}
	for i, log := range []raft.LogStore{raft.NewInmemStore(), followers} {
		server := all.Servers[i]
		transport := rafttransport.New(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: meshStreamLayer{lines[server.Address], lines}, MaxPool: raftConnPoolSize, Timeout: 2 * time.Second, Logger: raftLogger(logger)}), func() bool { return false })
		id, _ := cluster.ParseID(string(server.ID))
		settings, votes, snapshots := newRaftConfig(id, logger), raft.NewInmemStore(), raft.NewInmemSnapshotStore()
		if err := raft.BootstrapCluster(settings, log, votes, snapshots, transport, all); err != nil {
			t.Fatal(err)
		}
		one, err := raft.NewRaft(settings, &raft.MockFSM{}, log, votes, snapshots, transport)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { one.Shutdown().Error() })
		if i == 0 {
			leader = one
			transport.ElectNow()
		}
	}
	time.Sleep(10 * time.Second)
	if leader.State() != raft.Leader {
		t.Fatalf("the first server is a %s, want the leader", leader.State())
	}
	return leader
}

// The test writes 4 MiB to two servers.
func TestManyLargeEntriesCommitQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		leader := startRaftPair(t, raft.NewInmemStore())
		start := time.Now()
		var written []raft.ApplyFuture
		for range 256 {
			written = append(written, leader.Apply(make([]byte, 16<<10), 0))
		}
		for _, entry := range written {
			if err := entry.Error(); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took > time.Second {
			t.Errorf("the commits took %v, want at most 1s", took)
		}
	})
}
