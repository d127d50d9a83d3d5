// This file sets up the Raft node and its logging.

package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/internal/rafttransport"
	"github.com/cluster/cluster/server/state"
)

const (
	// raftTimeout is the heartbeat, election and leader lease timeout. In measurements it gave
	// elections within 2 s of a leader's failure, and few spurious ones on lossy networks. With a
	// shorter lease, a leader would step down at the first retransmission.
	raftTimeout = 700 * time.Millisecond
	// raftDegradedTimeout replaces raftTimeout for a server that cannot write its log, so that
	// other servers stand for election long before it does. Otherwise a server with a full disk
	// would be elected and step down repeatedly.
	raftDegradedTimeout = 4 * raftTimeout
	// commitTimeout is how long followers may wait to learn of a commit. The leader sends its
	// commit index at this interval even when idle. No response of the leader waits for it, and 10
	// ms cost the leader of three servers 7 % of a core.
	commitTimeout = 200 * time.Millisecond
	// raftConnPoolSize limits the idle connections to each peer.
	raftConnPoolSize = 3
)

// raftNode is one server's Raft instance, with its stores and its state machine.
type raftNode struct {
	raft      *raft.Raft
	transport *rafttransport.Transport
	logs      *handoverLog
	snapshots *raftstore.SnapshotStore
	fsm       *raftFSM
	self      raft.ServerID
	electable atomic.Bool // the server takes part in elections
	rejoining atomic.Bool // the server refuses Raft connections; see rejoin.go
	configMu  sync.Mutex  // held while Raft's configuration is reloaded

	rejoinErr    atomic.Pointer[error] // the result of the last attempt to rejoin
	snapshotSize atomic.Int64          // size of the last snapshot that compact took
}

// openRaftNode opens the log in c.Dir, or creates it if c.Bootstrap is set. If electable is set,
// the server takes part in elections at once, and elects itself if it is the only voter. Otherwise
// it waits for enableElections.
func openRaftNode(c Config, store *state.Store, epochs *epochStore, electable bool) (*raftNode, error) {
	settings := newRaftConfig(c.Identity.ID(), c.Logger)
	settings.HeartbeatTimeout, settings.ElectionTimeout = electionTimeout(electable, false), electionTimeout(electable, false)
	log, err := raftstore.OpenLog(filepath.Join(c.Dir, logFileName), raftstore.LockTimeout)
	if err != nil {
		return nil, err
	}
	m := &raftFSM{store: store, fatal: make(chan error, 1)}
	canHandOver := func(servers []raft.Server) bool { return queryHandover(c, epochs.epoch(), servers) }
	opened := &raftNode{logs: &handoverLog{LogStore: log, canHandOver: canHandOver}, fsm: m, self: settings.LocalID}
	opened.electable.Store(electable)
	if err := opened.start(c, settings, epochs); err != nil {
		if opened.snapshots != nil {
			opened.snapshots.Close()
		}
		log.Close()
		return nil, err
	}
	select {
	case err := <-m.fatal: // Raft would continue with an older snapshot
		return nil, errors.Join(err, opened.close())
	default:
		return opened, nil
	}
}

// watch returns an error if the log or a snapshot was written by a newer version, because this
// server must then stop. Otherwise it returns when ctx is done. While the log cannot be written, it
// lets other servers stand for election first.
func (r *raftNode) watch(ctx context.Context, log *slog.Logger) error {
	for {
		select {
		case err := <-r.fsm.fatal:
			return err
		case <-r.logs.HealthChanged():
			if writeErr := r.logs.WriteError(); writeErr != nil {
				log.Error("cannot write the Raft log; this server cannot commit changes: "+raftstore.DiskAdvice(writeErr), "err", writeErr)
			} else {
				log.Info("the Raft log is writable again")
			}
			if err := r.updateElectionTimeout(); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// noElectionTimeout is the election timeout of a server that must not stand for election.
const noElectionTimeout = 24 * time.Hour

// enableElections lets a server that was not opened as electable take part in elections.
func (r *raftNode) enableElections() error {
	if isOnlyVoter(r.raft, r.self) {
		r.transport.ElectNow()
	}
	r.electable.Store(true)
	return r.updateElectionTimeout()
}

// updateElectionTimeout sets Raft's election timeout to match the server's current condition.
// Concurrent calls are safe, because each reads the condition under the lock.
func (r *raftNode) updateElectionTimeout() error {
	r.configMu.Lock()
	defer r.configMu.Unlock()
	wait := electionTimeout(r.electable.Load(), r.logs.WriteError() != nil && !isOnlyVoter(r.raft, r.self))
	settings := r.raft.ReloadableConfig()
	settings.HeartbeatTimeout, settings.ElectionTimeout = wait, wait
	if err := r.raft.ReloadConfig(settings); err != nil {
		return fmt.Errorf("rejoin elections: %w", err)
	}
	return nil
}

// electionTimeout returns how long a server waits for a leader before it stands for election. A
// degraded server, which cannot write its log, waits longer than the others.
func electionTimeout(electable, degraded bool) time.Duration {
	switch {
	case !electable:
		return noElectionTimeout
	case degraded:
		return raftDegradedTimeout
	}
	return raftTimeout
}

func (r *raftNode) start(c Config, settings *raft.Config, epochs *epochStore) error {
	log := r.logs
	snapshots, err := raftstore.OpenSnapshots(c.Dir, settings.Logger)
	if err != nil {
		return err
	}
	r.snapshots = snapshots
	existing, err := raft.HasExistingState(log, log, snapshots)
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	r.rejoining.Store(mustRejoin(c.Dir))
	handshake := func(conn net.Conn) error {
		if r.rejoining.Load() {
			return errRejoining
		}
		return epochs.handshake(conn)
	}
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: rafttransport.NewStreamLayer(c.Raft, c.Dialer, handshake), MaxPool: raftConnPoolSize, Timeout: 2 * time.Second, Logger: settings.Logger,
		ServerAddressProvider: idAddressProvider{}})
	r.transport = rafttransport.New(network, log.Stalled)
	// This server bootstrapped the cluster, which was never recovered.
	first := isBootstrapDir(c.Dir) && epochs.current().Epoch == 0 && !r.rejoining.Load()
	self := raft.Server{ID: settings.LocalID, Address: raftAddress(settings.LocalID)}
	switch {
	case !existing && c.Bootstrap && first:
		if err := raft.BootstrapCluster(settings, log, log, snapshots, r.transport, raft.Configuration{Servers: []raft.Server{self}}); err != nil {
			r.transport.Close()
			return fmt.Errorf("initialize log: %w", err)
		}
	case !existing && first:
		r.transport.Close()
		return cluster.Errorf(cluster.CodeInvalid, "open log in %s: the log of this cluster's first server is missing: "+
			"restore it from a copy, or start a new cluster with -bootstrap", c.Dir)
	}
	if r.raft, err = raft.NewRaft(settings, r.fsm, log, log, snapshots, r.transport); err != nil {
		r.transport.Close()
		return fmt.Errorf("start raft: %w", err)
	}
	log.raft.Store(r.raft)
	if r.electable.Load() && isOnlyVoter(r.raft, r.self) {
		r.transport.ElectNow()
	}
	return nil
}

// leader returns the current leader, or zero if none is known. A candidate has none, although Raft
// keeps naming the old leader if one of its heartbeats arrived just after a leadership transfer.
func (r *raftNode) leader() cluster.ID {
	_, name := r.raft.LeaderWithID()
	id, err := cluster.ParseID(string(name))
	if err != nil || r.raft.State() == raft.Candidate {
		return cluster.ID{}
	}
	if name != r.self && r.logs.Stalled() && time.Since(r.raft.LastContact()) > raftDegradedTimeout {
		return cluster.ID{} // Raft's main loop waits for the disk, and cannot notice the silence
	}
	return id
}

// isOnlyVoter reports whether the server is the only voter.
func isOnlyVoter(r *raft.Raft, id raft.ServerID) bool {
	future := r.GetConfiguration()
	if future.Error() != nil {
		return false
	}
	voters := 0
	for _, s := range future.Configuration().Servers {
		if s.Suffrage == raft.Voter {
			if s.ID != id {
				return false
			}
			voters++
		}
	}
	return voters == 1
}

func newRaftConfig(id cluster.ID, logger *slog.Logger) *raft.Config {
	settings := raft.DefaultConfig()
	settings.LocalID = raft.ServerID(id.String())
	settings.HeartbeatTimeout = raftTimeout
	settings.ElectionTimeout = raftTimeout
	settings.LeaderLeaseTimeout = raftTimeout
	settings.CommitTimeout = commitTimeout
	settings.BatchApplyCh = true // waiting entries are written with one sync
	settings.MaxAppendEntries = 256
	settings.ShutdownOnRemove = false // a removed server may rejoin
	settings.Logger = raftLogger(logger)
	return settings
}

// close shuts down Raft before it closes the stores, because Raft writes until it has stopped.
func (r *raftNode) close() error {
	err := r.raft.Shutdown().Error()
	return errors.Join(err, r.logs.Close(), r.snapshots.Close())
}

// idAddressProvider makes Raft dial servers by ID, so that an address change needs no configuration
// change.
type idAddressProvider struct{}

// ServerAddr returns the server's ID as its address.
func (idAddressProvider) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raftAddress(id), nil
}

// raftLogger returns a logger that forwards Raft's messages at a lower level, because they are
// details to an operator.
func raftLogger(logger *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Info, Output: io.Discard})
	l.RegisterSink(raftLogSink{logger})
	return l
}

type raftLogSink struct{ logger *slog.Logger }

// noisyRaftMessages are the prefixes of Raft's messages about unreachable and returning servers.
// Raft logs several per second for each server, and gossip has already logged the failure once. The
// same applies to a log that cannot be written, which watch reports.
var noisyRaftMessages = []string{"failed to heartbeat to", "failed to appendEntries to", "failed to make requestVote RPC", "failed to make pre-vote",
	"failed to contact", "failed to pipeline", "appendEntries rejected", "failed to get previous log", "failed to decode incoming command",
	"failed to flush response", "failed to persist vote", "failed to append to logs", "Election timeout reached", "rejecting pre-vote request", "peer has newer term"}

// Accept writes one Raft message to the agent's log, at a lower level.
func (s raftLogSink) Accept(_ string, level hclog.Level, message string, args ...any) {
	to := slog.LevelDebug
	if slices.ContainsFunc(noisyRaftMessages, func(begin string) bool { return strings.HasPrefix(message, begin) }) {
		level = hclog.Debug
	}
	switch level {
	case hclog.Error:
		to = slog.LevelError
	case hclog.Warn:
		to = slog.LevelInfo
	}
	for i, arg := range args {
		if format, ok := arg.(hclog.Format); ok && len(format) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(format[0]), format[1:]...)
		}
	}
	s.logger.Log(context.Background(), to, "raft: "+message, args...)
}
