// This file implements epochs, which fence off old servers after recovery from a lost quorum.

package server

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// When the quorum is lost permanently, `cluster recover` restarts the cluster from one server's
// copy of the state, in a new epoch. The epoch identifies the valid history (see
// cluster.NextEpoch). It is stored in a file on each server and in the state, and servers announce
// it by gossip. Only announcements signed with a server certificate count; otherwise a client could
// disable all servers.
//
//   - Messages from one epoch are meaningless in another, so Raft connections and progress queries
//     start with the epoch.
//   - A starting server asks all known servers for their epoch before it stands for election. It
//     acts as a follower meanwhile.
//   - A server with a superseded copy serves nothing, not even stale reads. It moves its copy aside
//     only when a server of a newer epoch is alive: otherwise the copy may be the last one, and
//     `cluster recover` can continue from it. The server then restarts within the agent's process
//     ([ErrRestart]), which does not affect tasks, and joins Raft like any new server.

// ErrRestart is returned by Run when the server must restart with another copy of the state. The
// caller should call Open again immediately.
var ErrRestart = errors.New("the server is restarting")

const (
	epochFileName  = "epoch.json" // an epochFile, in the server's directory
	logFileName    = "raft.db"
	oldEpochPrefix = "old-epoch-" // prefix of the directories of superseded copies; only the newest is kept
)

const (
	// epochQueryTimeout is how long a starting server queries the others for their epoch before it
	// takes part in elections. A server of a newer epoch contacts it within this time (see
	// epochAnnounceInterval).
	epochQueryTimeout  = 3 * time.Second
	epochQueryInterval = 250 * time.Millisecond
	// epochAnnounceInterval is how often the leader of a recovered cluster tries to reach the
	// servers that were left behind.
	epochAnnounceInterval = time.Second
)

// epochFile is a server's persisted epoch information.
type epochFile struct {
	Epoch  uint64           // epoch of this server's copy of the state
	Known  uint64           // newest epoch that any server of the cluster has reported
	Behind []cluster.ID     `json:",omitempty"` // servers that the latest recovery left behind
	Next   *epochTransition `json:",omitempty"` // transition to perform at the next start, or nil
}

// epochTransition describes how a server enters another epoch.
type epochTransition struct {
	Epoch  uint64
	Reform bool         // recover the cluster from this copy; if false, move the copy aside
	Behind []cluster.ID `json:",omitempty"`
	Aside  string       `json:",omitempty"` // directory to move the copy to
}

// epochStore persists a server's epoch. It is safe for concurrent use.
type epochStore struct {
	dir     string
	changed chan struct{} // has capacity 1; signaled when Known or Next changes

	mu   sync.Mutex // guards file
	file epochFile
}

// openEpochStore reads the server's epoch, after performing any transition that was scheduled
// before the restart.
func openEpochStore(c *Config) (e *epochStore, recovered bool, err error) {
	e = &epochStore{dir: c.Dir, changed: make(chan struct{}, 1)}
	err = atomicfile.ReadJSON(filepath.Join(c.Dir, epochFileName), &e.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, fmt.Errorf("read epoch in %s: %w: %s", c.Dir, err, link.AdviceRepair)
	}
	next := e.file.Next
	if next == nil {
		return e, false, nil
	}
	if next.Reform {
		err = recoverRaftState(c, next)
	} else {
		err = moveStateAside(c.Dir, next)
	}
	if err != nil {
		return nil, false, err
	}
	done := epochFile{Epoch: next.Epoch, Known: max(next.Epoch, e.file.Known), Behind: next.Behind}
	if err := e.write(done); err != nil {
		return nil, false, err
	}
	c.Logger.Info("restarting the server in a new epoch", "epoch", cluster.EpochNumber(next.Epoch))
	return e, next.Reform, nil
}

// write replaces the epoch file, on disk and in memory.
func (e *epochStore) write(next epochFile) error {
	err := atomicfile.WriteJSONConcurrent(filepath.Join(e.dir, epochFileName), next, atomicfile.SyncFile)
	if err != nil {
		return fmt.Errorf("write epoch: %w", err)
	}
	e.file = next
	return nil
}

// current returns the current epoch information.
func (e *epochStore) current() epochFile {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.file
}

// epoch returns the epoch of this server's copy of the state.
func (e *epochStore) epoch() uint64 { return e.current().Epoch }

// observe records an epoch that another server reported. If the write fails, the epoch is still
// remembered in memory.
func (e *epochStore) observe(epoch uint64) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if epoch <= max(e.file.Known, e.file.Epoch) {
		return nil
	}
	next := e.file
	next.Known = epoch
	err := e.write(next)
	e.file = next
	e.notify()
	return err
}

// scheduleTransition persists the transition to perform when the server restarts.
func (e *epochStore) scheduleTransition(transition *epochTransition) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	next := e.file
	next.Next = transition
	defer e.notify()
	return e.write(next)
}

func (e *epochStore) notify() {
	wakeup.Send(e.changed)
}

// isSuperseded reports whether a newer epoch has invalidated this server's copy.
func (f epochFile) isSuperseded() bool { return f.Known > f.Epoch }

// recoverRaftState rewrites the Raft state in the server's directory so that this server is the
// only voter. It is idempotent. All log entries count as committed, which includes all that really
// were.
func recoverRaftState(c *Config, transition *epochTransition) error {
	settings := newRaftConfig(c.Identity.ID(), c.Logger)
	log, err := raftstore.OpenLog(filepath.Join(c.Dir, logFileName), raftstore.LockTimeout)
	if err != nil {
		return err
	}
	defer log.Close()
	snapshots, err := raftstore.OpenSnapshots(c.Dir, settings.Logger)
	if err != nil {
		return err
	}
	defer snapshots.Close()
	_, transport := raft.NewInmemTransport(raftAddress(settings.LocalID))
	defer transport.Close()
	fsm := &raftFSM{store: state.New(), fatal: make(chan error, 1)}
	singleVoter := raft.Configuration{Servers: []raft.Server{{ID: settings.LocalID, Address: raftAddress(settings.LocalID)}}}
	if err := raft.RecoverCluster(settings, fsm, log, log, snapshots, transport, singleVoter); err != nil {
		return fmt.Errorf("recover the cluster from the state in %s as epoch %d: %w", c.Dir, cluster.EpochNumber(transition.Epoch), err)
	}
	return nil
}

// moveStateAside moves the log and its snapshots into a subdirectory and deletes older copies. It
// is idempotent.
func moveStateAside(dir string, transition *epochTransition) error {
	aside := filepath.Join(dir, filepath.Base(transition.Aside))
	if err := os.MkdirAll(aside, 0o700); err != nil {
		return fmt.Errorf("move the old state aside: %w", err)
	}
	for _, name := range []string{raftstore.SnapshotDir, logFileName} {
		err := os.Rename(filepath.Join(dir, name), filepath.Join(aside, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("move the old state aside: %w", err)
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list old copies of the state: %w", err)
	}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), oldEpochPrefix) && entry.Name() != filepath.Base(aside) {
			if err := os.RemoveAll(filepath.Join(dir, entry.Name())); err != nil {
				return fmt.Errorf("remove an older copy of the state: %w", err)
			}
		}
	}
	return nil
}

// Epoch returns the epoch of this server's copy of the state.
func (s *Server) Epoch() uint64 { return s.epochs.epoch() }

// Superseded returns the newest known epoch if it is newer than this server's, and 0 otherwise. A
// superseded server rejects all requests.
func (s *Server) Superseded() uint64 {
	if now := s.epochs.current(); now.isSuperseded() {
		return now.Known
	}
	return 0
}

// supersededReason returns the reason why this server rejects all requests, or "" if it does not.
func (rm *recoveryManager) supersededReason() string {
	now := rm.epochs.current()
	if !now.isSuperseded() {
		return ""
	}
	return fmt.Sprintf("this server's state is from epoch %d and no longer valid: the cluster was recovered as epoch %d, and no server of that epoch "+
		"is reachable: bring one back, or continue from the newest remaining state with `cluster recover`", cluster.EpochNumber(now.Epoch), cluster.EpochNumber(now.Known))
}

// observeEpoch records an epoch that another server reported, and logs any error.
func (rm *recoveryManager) observeEpoch(epoch uint64) {
	if err := rm.epochs.observe(epoch); err != nil {
		rm.logger.Error("cannot save the cluster's newer epoch", "epoch", cluster.EpochNumber(epoch), "err", err)
	}
}

// otherServers returns the other known servers, from the Raft configuration, from gossip and from
// earlier runs.
func (rm *recoveryManager) otherServers() []cluster.ID {
	var all []cluster.ID
	if future := rm.raftNode.raft.GetConfiguration(); future.Error() == nil {
		for _, member := range future.Configuration().Servers {
			if id, err := cluster.ParseID(string(member.ID)); err == nil {
				all = append(all, id)
			}
		}
	}
	for id, m := range rm.nodes.membersByID() {
		if m.Server && m.State != cluster.MemberLeft && !m.Left {
			all = append(all, id)
		}
	}
	all = append(append(all, rm.remembered...), rm.epochs.current().Behind...)
	slices.SortFunc(all, cluster.ID.Compare)
	return slices.DeleteFunc(slices.Compact(all), func(id cluster.ID) bool { return id == rm.nodes.self })
}

// watchEpoch keeps this server out of elections until the other servers have reported their epoch
// or the query times out, and permanently if its copy is superseded. It returns [ErrRestart] when the
// copy becomes superseded, or when the server should continue from another copy.
func (rm *recoveryManager) watchEpoch(ctx context.Context) error {
	superseded := rm.epochs.current().isSuperseded()
	if superseded {
		rm.logger.Error("this server is rejecting all requests", "why", rm.supersededReason())
	}
	if !rm.raftNode.electable.Load() && !superseded {
		rm.queryEpochs(ctx)
		if !rm.epochs.current().isSuperseded() && ctx.Err() == nil {
			if err := rm.raftNode.enableElections(); err != nil {
				return err
			}
		}
	}
	for ctx.Err() == nil {
		changed := rm.nodes.membersChanged()
		newest, alive := rm.newestEpoch()
		rm.observeEpoch(newest)
		switch now := rm.epochs.current(); {
		case now.Next != nil:
			return ErrRestart
		case !now.isSuperseded():
		case alive >= now.Known:
			transition := &epochTransition{Epoch: alive, Aside: fmt.Sprintf("%s%d-%s", oldEpochPrefix, cluster.EpochNumber(now.Epoch), time.Now().UTC().Format("20060102-150405"))}
			if rm.raftNode.raft.LastIndex() > 0 {
				rm.logger.Warn("the cluster was recovered without this server; moving its state aside and rejoining as a follower", "epoch", cluster.EpochNumber(alive))
			}
			if err := rm.epochs.scheduleTransition(transition); err != nil {
				return err
			}
			return ErrRestart
		case !superseded: // Raft may be leading, following or voting, so it must stop; after the restart it talks to no peer
			return ErrRestart
		}
		select {
		case <-changed:
		case <-rm.epochs.changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// newestEpoch returns the newest epoch that any server has announced, and the newest epoch of
// another live server.
func (rm *recoveryManager) newestEpoch() (known, alive uint64) {
	if rm.announcedEpoch != nil {
		known = rm.announcedEpoch()
	}
	for _, m := range rm.nodes.membersByID() {
		if m.Server {
			known = max(known, m.Epoch)
			if m.State == cluster.MemberAlive && !m.Left && m.Node != rm.nodes.self {
				alive = max(alive, m.Epoch)
			}
		}
	}
	return known, alive
}

// queryEpochs exchanges epochs with all other servers until each has responded or the timeout
// expires.
func (rm *recoveryManager) queryEpochs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, epochQueryTimeout)
	defer cancel()
	silent := rm.otherServers()
	for len(silent) > 0 && ctx.Err() == nil && !rm.epochs.current().isSuperseded() {
		silent = rm.exchangeEpochs(ctx, silent)
		if len(silent) > 0 {
			timeutil.Sleep(ctx, epochQueryInterval)
		}
	}
}

// exchangeEpochs sends this server's epoch to the servers and records theirs. It returns the
// servers that did not respond.
func (rm *recoveryManager) exchangeEpochs(ctx context.Context, servers []cluster.ID) (silent []cluster.ID) {
	answered := make([]bool, len(servers))
	var group sync.WaitGroup
	for i, id := range servers {
		group.Go(func() {
			remote, err := QueryProgress(ctx, rm.nodes.dialer, id, rm.epochs.epoch())
			if answered[i] = err == nil; answered[i] {
				rm.observeEpoch(remote.Epoch)
			}
		})
	}
	group.Wait()
	for i, id := range servers {
		if !answered[i] {
			silent = append(silent, id)
		}
	}
	return silent
}

// announceEpoch sends the new epoch to the servers that a recovery left behind as soon as they
// return, until ctx is done. Two of them could form a quorum of the old cluster, and they may know
// no working address. Gossip would take up to 15 s.
//
// If they are partitioned from all servers of the new epoch, they do form the old cluster again
// until the partition heals. No protocol can prevent that, because the operator declared them lost.
// It runs on the leader.
func (rm *recoveryManager) announceEpoch(ctx context.Context) error {
	for ctx.Err() == nil {
		behind := rm.serversLeftBehind()
		if len(behind) == 0 {
			return nil
		}
		rm.exchangeEpochs(ctx, behind)
		timeutil.Sleep(ctx, epochAnnounceInterval)
	}
	return nil
}

// serversLeftBehind returns the servers that the last recovery left behind and that have not
// rejoined.
func (rm *recoveryManager) serversLeftBehind() []cluster.ID {
	members, epoch := rm.nodes.membersByID(), rm.epochs.epoch()
	return slices.DeleteFunc(slices.Clone(rm.epochs.current().Behind), func(id cluster.ID) bool {
		m, met := members[id]
		return met && (m.Epoch >= epoch || m.Left || m.State == cluster.MemberLeft) || rm.state.isRemoved(id)
	})
}

// storeEpoch writes the epoch into the state. It runs on the leader.
func (rm *recoveryManager) storeEpoch(ctx context.Context) error {
	epoch := rm.epochs.epoch()
	text, err := json.Marshal(epoch)
	if err != nil || epoch == 0 || string(rm.state.snapshot().Meta(metakey.Epoch)) == string(text) {
		return err
	}
	if _, err := rm.state.apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: metakey.Epoch, Value: text}); err != nil {
		return fmt.Errorf("write epoch: %w", err)
	}
	return nil
}

// handshakeTimeout is how long the peer may take to send its epoch.
const handshakeTimeout = 2 * time.Second

// handshake exchanges epochs with the peer. It fails if they differ or this server's copy is
// superseded.
func (e *epochStore) handshake(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	file := e.current()
	local := file.Epoch
	if _, err := conn.Write(binary.BigEndian.AppendUint64(nil, local)); err != nil {
		return fmt.Errorf("send epoch: %w", err)
	}
	var text [8]byte
	if _, err := io.ReadFull(conn, text[:]); err != nil {
		return fmt.Errorf("receive epoch: %w", err)
	}
	remote := binary.BigEndian.Uint64(text[:])
	if err := e.observe(remote); err != nil {
		return err
	}
	if remote != local {
		return fmt.Errorf("the peer is in epoch %d, but this server is in epoch %d", cluster.EpochNumber(remote), cluster.EpochNumber(local))
	}
	if file.isSuperseded() {
		return fmt.Errorf("this server's state from epoch %d is superseded", cluster.EpochNumber(local))
	}
	return conn.SetDeadline(time.Time{})
}
