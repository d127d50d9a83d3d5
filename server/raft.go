package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

const (
	// Measured: elections within 2 s of a leader's death, and few false ones on lossy networks.
	// The lease is as long as the heartbeat, or a leader steps down at the first retransmission.
	raftTimeout = 700 * time.Millisecond
	// raftDegradedTimeout is the same for a server that cannot write its log: one with a full disk would be elected again as soon as
	// it has stepped down, and step down again. Others stand long before it does.
	raftDegradedTimeout = 4 * raftTimeout
	// commitTimeout is how long followers may wait to hear what is decided: the leader tells them so often, whether there is
	// news or not. Nothing that the leader answers waits for it; 10 ms cost a leader of three 7 % of a core.
	commitTimeout = 200 * time.Millisecond
	// retainedSnapshots older snapshots can be restored if the newest turns out to be damaged.
	retainedSnapshots = 3
	raftConnPoolSize  = 3
	// logLockTimeout is how long a predecessor that is still ending may hold the log.
	logLockTimeout = 10 * time.Second
)

// raftNode is the replicated log of one server: Raft, its files, and the state that the log's commands make.
type raftNode struct {
	raft      *raft.Raft
	transport *electionTransport
	logs      *logStore
	snapshots *snapshotStore
	fsm       *raftFSM
	self      raft.ServerID
	electable atomic.Bool // it takes part in elections
	configMu  sync.Mutex  // held while Raft's settings change

	snapshotSize atomic.Int64 // of the last snapshot that compact took
}

// openRaftNode opens (with bootstrap: begins) the log in dir. With eager it takes part in elections at once, and a cluster
// of this server alone elects it; otherwise it waits for stand.
func openRaftNode(c Config, store *state.Store, epochs *epochStore, electable bool) (*raftNode, error) {
	settings := newRaftConfig(c.Identity.ID(), c.Logger)
	settings.HeartbeatTimeout, settings.ElectionTimeout = electionTimeout(electable, false), electionTimeout(electable, false)
	log, err := openLog(filepath.Join(c.Dir, logFileName), logLockTimeout)
	if err != nil {
		return nil, err
	}
	m := &raftFSM{store: store, fatal: make(chan error, 1)}
	opened := &raftNode{logs: log, fsm: m, self: settings.LocalID}
	opened.electable.Store(electable)
	if err := opened.start(c, settings, epochs); err != nil {
		if opened.snapshots != nil {
			opened.snapshots.Close()
		}
		log.Close()
		return nil, err
	}
	select {
	case err := <-m.fatal: // Raft would go on with an older snapshot
		return nil, errors.Join(err, opened.close())
	default:
		return opened, nil
	}
}

// watch returns an error when the log or a snapshot turns out to be a newer program's: this one must not go on then.
// Otherwise it returns when ctx ends. Meanwhile it lets other servers stand for election first while the log cannot be written.
func (r *raftNode) watch(ctx context.Context, log *slog.Logger) error {
	for {
		select {
		case err := <-r.fsm.fatal:
			return err
		case <-r.logs.healthChanged:
			if writeErr := r.logs.writeError(); writeErr != nil {
				log.Error("cannot write the Raft log; this server is leaving decisions to the other servers: "+diskAdvice(writeErr), "err", writeErr)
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

// noElectionTimeout is how long a server that must not stand for election waits for a leader.
const noElectionTimeout = 24 * time.Hour

// enableElections lets a server that was opened without being eager take part in elections.
func (r *raftNode) enableElections() error {
	if isOnlyVoter(r.raft, r.self) {
		r.transport.electNow()
	}
	r.electable.Store(true)
	return r.updateElectionTimeout()
}

// updateElectionTimeout has Raft wait as long for a leader, before this server stands for election, as is right now. It may be called concurrently:
// both look at what is so at the moment.
func (r *raftNode) updateElectionTimeout() error {
	r.configMu.Lock()
	defer r.configMu.Unlock()
	wait := electionTimeout(r.electable.Load(), r.logs.writeError() != nil && !isOnlyVoter(r.raft, r.self))
	settings := r.raft.ReloadableConfig()
	settings.HeartbeatTimeout, settings.ElectionTimeout = wait, wait
	if err := r.raft.ReloadConfig(settings); err != nil {
		return fmt.Errorf("rejoin elections: %w", err)
	}
	return nil
}

// electionTimeout is how long a server waits for a leader before it stands for election itself: one that must not, and one that others
// should take the turn of.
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
	snapshots, err := openSnapshots(c.Dir, settings.Logger)
	if err != nil {
		return err
	}
	r.snapshots = snapshots
	existing, err := raft.HasExistingState(log, log, snapshots)
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: &streamLayer{Listener: c.Raft, dialer: c.Dialer, epochs: epochs}, MaxPool: raftConnPoolSize, Timeout: 2 * time.Second, Logger: settings.Logger,
		ServerAddressProvider: idAddressProvider{}})
	r.transport = newElectionTransport(network)
	first := isBootstrapDir(c.Dir) && epochs.current().Epoch == 0 // of the cluster that began here, and began but once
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
	if r.electable.Load() && isOnlyVoter(r.raft, r.self) {
		r.transport.electNow()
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
	return id
}

// isOnlyVoter reports whether this server is the only voter.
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
	settings.BatchApplyCh = true // what waits is written with one sync
	settings.MaxAppendEntries = 256
	settings.ShutdownOnRemove = false // a server that was given up may come back
	settings.Logger = raftLogger(logger)
	return settings
}

// close ends Raft and then its files, in this order: Raft writes until it has ended.
func (r *raftNode) close() error {
	err := r.raft.Shutdown().Error()
	return errors.Join(err, r.logs.Close(), r.snapshots.Close())
}

// raftFSM is the raft.FSM: it hands commands to the state in batches.
type raftFSM struct {
	store   *state.Store
	fatal   chan error // has room for one: what a newer program wrote and this one cannot read
	stopped error      // the same once it was met: the state stands still before it. Of the goroutine that Raft calls from
}

var _ raft.BatchingFSM = (*raftFSM)(nil)

// Apply applies one entry. Its result is a state.Reply.
func (f *raftFSM) Apply(entry *raft.Log) any { return f.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies entries in order and publishes them together.
func (f *raftFSM) ApplyBatch(entries []*raft.Log) []any {
	results := make([]any, len(entries))
	batch := make([]state.Entry, 0, len(entries))
	positions := make([]int, 0, len(entries))
	for i, entry := range entries {
		if entry.Type == raft.LogCommand {
			batch, positions = append(batch, state.Entry{Index: entry.Index, Command: entry.Data}), append(positions, i)
		}
	}
	for i, reply := range f.store.ApplyBatch(batch) {
		results[positions[i]] = reply
		f.checkFatal(reply.Err)
	}
	return results
}

// checkFatal passes the error on if it means that the server must end.
func (f *raftFSM) checkFatal(err error) {
	if !errors.Is(err, state.ErrNewer) {
		return
	}
	f.stopped = err
	select {
	case f.fatal <- err:
	default: // it is known already
	}
}

// Snapshot takes the newest state, which is free. There is none once the state has stopped: Raft would take it for one of the entries
// after that, and throw those away.
func (f *raftFSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped != nil {
		return nil, f.stopped
	}
	return fsmSnapshot{f.store.Snapshot()}, nil
}

// Restore replaces the state.
func (f *raftFSM) Restore(from io.ReadCloser) error {
	defer from.Close()
	err := f.store.Restore(from)
	f.checkFatal(err)
	return err
}

type fsmSnapshot struct{ *state.Snapshot }

// Persist writes the snapshot to Raft's file.
func (f fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := f.Snapshot.Persist(sink); err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release does nothing: a snapshot holds nothing that must be given back.
func (fsmSnapshot) Release() {}

// electionTransport is a transport that can tell its own server to hold an election now, instead of waiting for a leader
// that cannot exist: a cluster of one is ready some hundred milliseconds earlier.
type electionTransport struct {
	*raft.NetworkTransport
	acks  *leaderAcks
	inbox chan raft.RPC
	stop  chan struct{}
	done  chan struct{}
}

func newElectionTransport(network *raft.NetworkTransport) *electionTransport {
	p := &electionTransport{network, newLeaderAcks(), make(chan raft.RPC), make(chan struct{}), make(chan struct{})}
	go p.forward()
	return p
}

// Consumer is the requests of others and our own.
func (t *electionTransport) Consumer() <-chan raft.RPC { return t.inbox }

// forward hands on the requests of others until Close.
func (t *electionTransport) forward() {
	defer close(t.done)
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if !t.deliver(rpc) {
				return
			}
		case <-t.stop:
			return
		}
	}
}

func (t *electionTransport) deliver(rpc raft.RPC) bool {
	select {
	case t.inbox <- rpc:
		return true
	case <-t.stop:
		return false
	}
}

// electNow makes the server a candidate. It returns when the server has taken note.
func (t *electionTransport) electNow() {
	reply := make(chan raft.RPCResponse, 1)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
	if t.deliver(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header}, RespChan: reply}) {
		<-reply
	}
}

// Close ends the transport. Raft calls it once, when it has shut down.
func (t *electionTransport) Close() error {
	err := t.NetworkTransport.Close()
	t.CloseStreams()
	close(t.stop)
	<-t.done
	return err
}

// idAddressProvider has Raft dial servers by their IDs, so that a changed address is no event.
type idAddressProvider struct{}

// ServerAddr is the server's ID.
func (idAddressProvider) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raftAddress(id), nil
}

// raftLogger passes Raft's messages on. What Raft finds worth a mention is a detail to an operator.
func raftLogger(logger *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Info, Output: io.Discard})
	l.RegisterSink(raftLogSink{logger})
	return l
}

type raftLogSink struct{ logger *slog.Logger }

// noisyRaftMessages begin Raft's messages about servers that do not answer, and of what follows when they do again: there are several
// in a second for each of them, and gossip has said so once. So it is with a log that cannot be written, of which watch tells.
var noisyRaftMessages = []string{"failed to heartbeat to", "failed to appendEntries to", "failed to make requestVote RPC", "failed to make pre-vote",
	"failed to contact", "failed to pipeline", "appendEntries rejected", "failed to get previous log", "failed to decode incoming command",
	"failed to flush response", "failed to persist vote", "failed to append to logs", "Election timeout reached", "rejecting pre-vote request", "peer has newer term"}

// Accept writes one message of Raft's to our log, a level lower.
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
