package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// When the quorum is lost for good, `cluster recover` re-forms the cluster from the copy of one server, in a new epoch.
// The epoch says which history is valid (see cluster.NextEpoch). It stands in a file of each server, in the state, and
// in what servers say by gossip. Only the word of a server's certificate counts there: a client could otherwise switch
// all servers off.
//
//   - What is said in one epoch means nothing in another: connections of Raft and questions about progress begin with
//     it.
//   - A server that starts asks all others that it knows for their epoch before it stands for election. It follows
//     meanwhile.
//   - An old copy answers nothing, stale reads included. It is put aside only when a server of a newer epoch lives:
//     otherwise it may be all that is left, and `cluster recover` goes on from it. Then the server begins anew within
//     the agent's process (ErrAnew), and tasks notice nothing. Its seat comes as that of any new server.

// ErrAnew says that Run ended so that Open can be called again, at once: it will go on from another copy of the state.
var ErrAnew = errors.New("the server is restarting")

const (
	epochFileName   = "epoch.json" // epochFile, in the server's directory
	logFileName     = "raft.db"
	snapshotDirName = "snapshots"
	oldEpochPrefix  = "old-epoch-" // directories of copies that are of no use any more; the newest is kept
	metaEpoch       = "epoch"      // in the state: the epoch, JSON
)

const (
	// epochQueryTimeout is how long a server that starts asks the others for their epoch before it takes part in elections: a
	// server of a newer epoch calls on it in this time (see epochAnnounceInterval).
	epochQueryTimeout  = 3 * time.Second
	epochQueryInterval = 250 * time.Millisecond
	// epochAnnounceInterval is how often the leader of a cluster that was re-formed looks for those who were left behind.
	epochAnnounceInterval = time.Second
)

// epochFile is what a server knows of epochs, on disk.
type epochFile struct {
	Epoch  uint64           // of this server's copy of the state
	Known  uint64           // the newest that a server of the cluster said it has
	Behind []cluster.ID     `json:",omitempty"` // servers that the newest re-forming left behind
	Next   *epochTransition `json:",omitempty"` // what to do at the next start, nil: nothing
}

// epochTransition is how a server comes into another epoch.
type epochTransition struct {
	Epoch  uint64
	Reform bool         // its copy becomes that of the cluster; otherwise it is put aside
	Behind []cluster.ID `json:",omitempty"`
	Aside  string       `json:",omitempty"` // the directory for the copy that is put aside
}

// epochStore keeps a server's epoch. Its methods may be called concurrently.
type epochStore struct {
	dir     string
	changed chan struct{} // has room for one: Known or Next changed

	mu   sync.Mutex // guards file
	file epochFile
}

// openEpochStore reads the server's epoch, after doing what was decided before the server began anew.
func openEpochStore(c *Config) (e *epochStore, recovered bool, err error) {
	e = &epochStore{dir: c.Dir, changed: make(chan struct{}, 1)}
	text, err := os.ReadFile(filepath.Join(c.Dir, epochFileName))
	if err == nil {
		err = json.Unmarshal(text, &e.file)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, fmt.Errorf("read epoch in %s: %w: %s", c.Dir, err, link.AdviceLost)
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

// write replaces the file, on disk and in memory.
func (e *epochStore) write(next epochFile) error {
	text, err := json.Marshal(next)
	if err == nil {
		err = link.WriteFile(filepath.Join(e.dir, epochFileName), text)
	}
	if err != nil {
		return fmt.Errorf("write epoch: %w", err)
	}
	e.file = next
	return nil
}

// current is what is known.
func (e *epochStore) current() epochFile {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.file
}

// observe takes in that a server of the cluster said it has the epoch. What cannot be written is still known until the end.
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

// scheduleTransition writes down how the server goes on after it has begun anew.
func (e *epochStore) scheduleTransition(transition *epochTransition) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	next := e.file
	next.Next = transition
	defer e.notify()
	return e.write(next)
}

func (e *epochStore) notify() {
	select {
	case e.changed <- struct{}{}:
	default: // it is known already
	}
}

// isSuperseded reports whether this server's copy is of no use any more.
func (f epochFile) isSuperseded() bool { return f.Known > f.Epoch }

// recoverRaftState makes the copy in the server's directory that of a cluster in which this server alone decides. It may be done
// twice. All that is in the log counts as decided: what was, is among it.
func recoverRaftState(c *Config, transition *epochTransition) error {
	settings := newRaftConfig(c.Identity.ID(), c.Logger)
	log, err := openLog(filepath.Join(c.Dir, logFileName), logLockTimeout)
	if err != nil {
		return err
	}
	defer log.Close()
	snapshots, err := openSnapshots(c.Dir, settings.Logger)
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

// moveStateAside moves the log and its snapshots out of the way and forgets older copies. It may be done twice.
func moveStateAside(dir string, transition *epochTransition) error {
	aside := filepath.Join(dir, filepath.Base(transition.Aside))
	if err := os.MkdirAll(aside, 0o700); err != nil {
		return fmt.Errorf("move the old state aside: %w", err)
	}
	for _, name := range []string{snapshotDirName, logFileName} {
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

// Epoch is that of this server's copy of the state.
func (s *Server) Epoch() uint64 { return s.epochs.current().Epoch }

// Superseded is a newer epoch than this server's copy is of, 0 if none is known. Such a copy answers nothing.
func (s *Server) Superseded() uint64 {
	if now := s.epochs.current(); now.isSuperseded() {
		return now.Known
	}
	return 0
}

// supersededReason says why this server's copy answers nothing, "" if it does.
func (s *Server) supersededReason() string {
	now := s.epochs.current()
	if !now.isSuperseded() {
		return ""
	}
	return fmt.Sprintf("this server's state is from epoch %d and no longer valid: the cluster was recovered as epoch %d, and no server of that epoch "+
		"is reachable: bring one back, or continue from the newest remaining state with `cluster recover`", cluster.EpochNumber(now.Epoch), cluster.EpochNumber(now.Known))
}

// observeEpoch is told what another server says that it has.
func (s *Server) observeEpoch(epoch uint64) {
	if err := s.epochs.observe(epoch); err != nil {
		s.logger.Error("cannot save the cluster's newer epoch", "epoch", cluster.EpochNumber(epoch), "err", err)
	}
}

// otherServers are the servers that this one knows of: of Raft's configuration, of gossip and from before its start.
func (s *Server) otherServers() []cluster.ID {
	var all []cluster.ID
	if future := s.raftNode.raft.GetConfiguration(); future.Error() == nil {
		for _, member := range future.Configuration().Servers {
			if id, err := cluster.ParseID(string(member.ID)); err == nil {
				all = append(all, id)
			}
		}
	}
	for id, m := range s.membersByID() {
		if m.Server && m.State != cluster.MemberLeft && !m.Left {
			all = append(all, id)
		}
	}
	all = append(append(all, s.config.Remembered...), s.epochs.current().Behind...)
	slices.SortFunc(all, cluster.ID.Compare)
	return slices.DeleteFunc(slices.Compact(all), func(id cluster.ID) bool { return id == s.config.Identity.ID() })
}

// watchEpoch keeps this server out of elections until the others have told their epoch, or had the time to, and for ever if its copy is
// superseded. It ends with ErrAnew when the copy turns out to be that, or when the server should go on from another copy.
func (s *Server) watchEpoch(ctx context.Context) error {
	superseded := s.epochs.current().isSuperseded()
	if superseded {
		s.logger.Error("this server is rejecting all requests", "why", s.supersededReason())
	}
	if !s.raftNode.electable.Load() && !superseded {
		s.queryEpochs(ctx)
		if !s.epochs.current().isSuperseded() && ctx.Err() == nil {
			if err := s.raftNode.enableElections(); err != nil {
				return err
			}
		}
	}
	for ctx.Err() == nil {
		changed := s.membersChanged()
		newest, alive := s.newestEpoch()
		s.observeEpoch(newest)
		switch now := s.epochs.current(); {
		case now.Next != nil:
			return ErrAnew
		case !now.isSuperseded():
		case alive >= now.Known:
			transition := &epochTransition{Epoch: alive, Aside: fmt.Sprintf("%s%d-%s", oldEpochPrefix, cluster.EpochNumber(now.Epoch), time.Now().UTC().Format("20060102-150405"))}
			if s.raftNode.raft.LastIndex() > 0 {
				s.logger.Warn("the cluster was recovered without this server; moving its state aside and rejoining as a follower", "epoch", cluster.EpochNumber(alive))
			}
			if err := s.epochs.scheduleTransition(transition); err != nil {
				return err
			}
			return ErrAnew
		case !superseded: // Raft may lead, follow or be asked for its vote: it must end, and after that it speaks with nobody
			return ErrAnew
		}
		select {
		case <-changed:
		case <-s.epochs.changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// newestEpoch is the newest epoch that a server has announced, and the newest of a server that lives.
func (s *Server) newestEpoch() (known, alive uint64) {
	if s.config.NewestEpoch != nil {
		known = s.config.NewestEpoch()
	}
	for _, m := range s.membersByID() {
		if m.Server {
			known = max(known, m.Epoch)
			if m.State == cluster.MemberAlive && !m.Left && m.Node != s.config.Identity.ID() {
				alive = max(alive, m.Epoch)
			}
		}
	}
	return known, alive
}

// queryEpochs asks all other servers for their epoch, and tells them this one's, until each has answered or the time is over.
func (s *Server) queryEpochs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, epochQueryTimeout)
	defer cancel()
	silent := s.otherServers()
	for len(silent) > 0 && ctx.Err() == nil && !s.epochs.current().isSuperseded() {
		silent = s.exchangeEpochs(ctx, silent)
		if len(silent) > 0 {
			planner.Pause(ctx, epochQueryInterval)
		}
	}
}

// exchangeEpochs asks the servers for their epoch and tells them this one's. It returns those that did not answer.
func (s *Server) exchangeEpochs(ctx context.Context, servers []cluster.ID) (silent []cluster.ID) {
	answered := make([]bool, len(servers))
	var group sync.WaitGroup
	for i, id := range servers {
		group.Go(func() {
			remote, err := AskProgress(ctx, s.config.Dialer, id, s.Epoch())
			if answered[i] = err == nil; answered[i] {
				s.observeEpoch(remote.Epoch)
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

// announceEpoch tells servers that a re-forming left behind of the epoch as soon as they come back, until ctx ends: two of them
// might be a majority of what was, and they may know no address at which anybody answers. Gossip would need up to 15 s.
// Cut off from all of the new epoch they do form the old cluster again, and no protocol can tell them: somebody said
// that they were lost. That ends with the cut. For the leader.
func (s *Server) announceEpoch(ctx context.Context) error {
	for ctx.Err() == nil {
		behind := s.serversLeftBehind()
		if len(behind) == 0 {
			return nil
		}
		s.exchangeEpochs(ctx, behind)
		planner.Pause(ctx, epochAnnounceInterval)
	}
	return nil
}

// serversLeftBehind are the servers that were left behind and have not come back.
func (s *Server) serversLeftBehind() []cluster.ID {
	members, epoch := s.membersByID(), s.Epoch()
	return slices.DeleteFunc(slices.Clone(s.epochs.current().Behind), func(id cluster.ID) bool {
		m, met := members[id]
		return met && (m.Epoch >= epoch || m.Left || m.State == cluster.MemberLeft) || s.Removed(id)
	})
}

// storeEpoch writes the epoch into the state. For the leader.
func (s *Server) storeEpoch(ctx context.Context) error {
	epoch := s.Epoch()
	text, err := json.Marshal(epoch)
	if err != nil || epoch == 0 || string(s.Snapshot().Meta(metaEpoch)) == string(text) {
		return err
	}
	if _, err := s.Apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: metaEpoch, Value: text}); err != nil {
		return fmt.Errorf("write epoch: %w", err)
	}
	return nil
}
