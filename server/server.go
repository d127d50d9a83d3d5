package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// Config is what a server needs to know.
type Config struct {
	Dir       string // the server's own, mode 0700
	Identity  *link.Identity
	Name      string                  // of this node, for people
	Bootstrap bool                    // begin the log if it was not begun and the cluster was founded in Dir
	Closed    bool                    // a cluster that begins here asks from its first moment on who its callers are
	Raft      net.Listener            // of other servers' connections for Raft
	Beats     net.Listener            // of nodes' connections for heartbeats; nil: none come
	Dialer    *link.Dialer            // to other servers
	Advertise string                  // host:port at which other servers reach this one
	Gossip    func(cluster.ID) string // host:port of a node's gossip, "" if not known; nil: nobody knows
	Members   Members                 // nil: this server is alone
	Logger    *slog.Logger
	// Remembered are the servers that this node knew when it ran before. With none of them, and none in its log, it does not
	// ask before it takes part in elections.
	Remembered []cluster.ID
	// NewestEpoch is the newest epoch that servers have announced, as far as this node knows or remembers; nil: 0.
	NewestEpoch func() uint64
	// TrackedVersions is how many versions of a job are kept besides those that are tagged or run; 0 is the default, 6. What the
	// leader says counts.
	TrackedVersions int
	// Measure asks the node of an allocation what its tasks use; nil: nobody can tell.
	Measure func(context.Context, *cluster.Allocation) (cluster.AllocResourceUsage, error)
	// Count asks the ingress of a node what people have asked for there; nil: nobody can tell.
	Count func(context.Context, cluster.ID) (cluster.IngressCount, error)
	// Services is where the services of the cluster listen that the host of an address names; nil: nobody knows.
	Services func(host string) []netip.AddrPort
}

// Members is what gossip knows of all nodes. Its methods may be called concurrently.
type Members interface {
	// Members are all nodes that gossip knows, this one among them. They must not be modified.
	Members() []cluster.Member
	// Changed is closed when Members would answer otherwise than at the call of Changed.
	Changed() <-chan struct{}
	// Understands is the newest kind of command that the server said it understands, and its version: also before this node's start, as long as gossip
	// has heard nothing newer. Both are zero if nobody remembers it.
	Understands(server cluster.ID) (commands int, version string)
}

// Server is one server of the cluster. Its methods may be called concurrently from Open on.
type Server struct {
	config       Config
	logger       *slog.Logger
	store        *state.Store
	raftNode     *raftNode
	epochs       *epochStore
	caKeys       caKeyStore
	commits      *committer
	reports      chan allocReport
	relayQueue   chan relayedHeartbeat
	leases       leaseTable
	leaderCache  *leadershipCache
	keyringAcks  keyringAcks
	leading      atomic.Pointer[leaderTerm] // nil unless lead runs and has caught up with the log
	planner      *planner.Planner
	audit        acl.Notes     // of who made a change
	lockRenewals vars.Renewals // of locks
	dataKeys     vars.Keys
	clock        atomic.Pointer[clockReading]
	restart      chan struct{}    // has room for one: the server is to go on as that of another cluster
	now          func() time.Time // what this machine's clock says, where it is compared with others

	renewMu sync.RWMutex // held for reading while a state is taken to be planned on, see Renew
}

// Open reads the server's directory and joins (or begins) its cluster. Run must follow.
func Open(c Config) (*Server, error) {
	s := &Server{config: c, logger: c.Logger, store: state.New(), leaderCache: newLeadershipCache(), reports: make(chan allocReport), relayQueue: make(chan relayedHeartbeat), restart: make(chan struct{}, 1), now: hostClock}
	s.dataKeys.Safe = s
	if c.Measure == nil {
		c.Measure = func(context.Context, *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
			return use, cluster.Errorf(cluster.CodeUnavailable, "this server cannot query nodes")
		}
	}
	if c.Count == nil {
		c.Count = func(context.Context, cluster.ID) (count cluster.IngressCount, err error) {
			return count, cluster.Errorf(cluster.CodeUnavailable, "this server cannot query nodes")
		}
	}
	if c.Services == nil {
		c.Services = func(string) []netip.AddrPort { return nil }
	}
	s.planner = planner.New(planner.Config{Store: s.store, Snapshot: s.planningSnapshot, Apply: s.Apply, Acknowledged: s.leases.lastAcknowledged,
		Members: s.membersByID, MembersChanged: s.membersChanged, Understood: s.Understood, Measure: c.Measure, Count: c.Count, Services: c.Services, Persevere: s.runLeaderTask, Logger: s.logger})
	s.caKeys = caKeyStore{c.Dir, c.Identity, func() []byte { return s.store.Snapshot().Meta(metaSealedBy + c.Identity.ID().String()) }}
	recovered, err := false, error(nil)
	if s.epochs, recovered, err = openEpochStore(&c); err != nil {
		return nil, err
	}
	if s.raftNode, err = openRaftNode(c, s.store, s.epochs, recovered); err != nil {
		return nil, err
	}
	s.commits = newCommitter(s.raftNode)
	return s, nil
}

// Run works until ctx ends, then hands over leadership, closes the log and returns. An error says what failed; ErrAnew is
// none, but asks for another Open. The ways to other servers should work until it has returned: they learn of the end.
func (s *Server) Run(ctx context.Context) error {
	stopRequested := ctx.Done()
	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	group, ctx := errgroup.WithContext(runCtx)
	group.Go(func() error {
		select {
		case <-stopRequested:
			s.handOverLeadership()
			cancel()
		case <-ctx.Done():
		}
		return nil
	})
	group.Go(func() error { return s.watchEpoch(ctx) })
	group.Go(func() error {
		select {
		case <-s.restart:
			return ErrAnew
		case <-ctx.Done():
			return nil
		}
	})
	group.Go(func() error { return s.monitorLeadership(ctx) })
	group.Go(func() error { return s.commits.run(ctx) })
	group.Go(func() error { return s.commitReports(ctx) })
	group.Go(func() error { return s.runRelay(ctx) })
	group.Go(func() error { return s.raftNode.watch(ctx, s.logger) })
	group.Go(func() error { s.raftNode.compactBySize(ctx, s.logger); return nil })
	group.Go(func() error { return s.runCertRenewal(ctx, s.hasRemoteLeader) })
	if s.config.Beats != nil {
		group.Go(func() error { return link.ServeBeats(ctx, s.config.Beats, s.handleHeartbeat) })
	}
	group.Go(func() error { return s.maintainCAKey(ctx) })
	group.Go(func() error { return s.syncClock(ctx) })
	err := group.Wait() // Raft still answers: nobody waits for it in vain
	return errors.Join(err, s.raftNode.close())
}

// ScalingLooks are what this server, if it leads, last saw of the groups that it scales.
func (s *Server) ScalingLooks() []cluster.ScalingLook { return s.planner.Looks() }

// MayRaft reports whether the server of that ID may speak Raft to this one: any that belongs to the cluster. This server's copy does not say who has a
// seat now: one that joined while this server was away may lead. Raft itself gives no vote to a server without a seat.
func (s *Server) MayRaft(id cluster.ID) bool { return !s.Removed(id) }

// Snapshot is the newest state that this server knows.
func (s *Server) Snapshot() *state.Snapshot { return s.store.Snapshot() }

// Store is the server's copy of the state, for waiting.
func (s *Server) Store() *state.Store { return s.store }

type committedKey struct{}

// Watched is a context by which Apply says that it has committed something: only a server that leads can.
func Watched(ctx context.Context) (watched context.Context, committed *atomic.Bool) {
	committed = new(atomic.Bool)
	return context.WithValue(ctx, committedKey{}, committed), committed
}

// Apply commits a command and returns what came of it and its index. It blocks until the command is in the state
// of this server. CodeUnavailable if this server does not lead or stopped leading meanwhile: the command may or
// may not have been committed then. What changes a job obeys the rules of its namespace, whoever proposes it.
func (s *Server) Apply(ctx context.Context, command state.Command) (state.Result, error) {
	command = s.store.Snapshot().Rule(command)
	if err := s.checkCommandSupported(command); err != nil {
		return state.Result{}, err
	}
	commands, err := s.audit.Beside(ctx, s.Snapshot(), command, time.Now().UnixNano())
	if err != nil {
		return state.Result{}, err
	}
	text, err := state.Encode(commands...)
	if err != nil {
		return state.Result{}, err
	}
	reply, err := s.commits.apply(ctx, text)
	if err != nil {
		return state.Result{}, err
	}
	if committed, ok := ctx.Value(committedKey{}).(*atomic.Bool); ok {
		committed.Store(true)
	}
	if reply.Err != nil {
		return state.Result{}, reply.Err
	}
	if len(reply.Results) != len(commands) {
		return state.Result{}, fmt.Errorf("commit command: %d results for one command", len(reply.Results))
	}
	return reply.Results[0], reply.Results[0].Err
}

// Collect forgets what is over, however young.
func (s *Server) Collect(ctx context.Context) error { return s.planner.Collect(ctx) }

// Preview plans the evaluation of a job that is not registered, as the leader would now. Nothing comes of it.
func (s *Server) Preview(snapshot *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation) scheduler.Preview {
	return s.planner.Preview(snapshot, job, eval)
}

// Moves are the moves that would spread the instances of the jobs more evenly, and which groups keep their nodes.
func (s *Server) Moves(snapshot *state.Snapshot, jobs []*cluster.Job) ([]cluster.Move, []cluster.Stay) {
	return s.planner.Moves(snapshot, jobs)
}

// Barrier returns when Snapshot shows everything that was committed before the call. CodeUnavailable if this server
// does not lead.
func (s *Server) Barrier(ctx context.Context) error {
	term, err := s.commits.verify(ctx)
	if err != nil {
		return err
	}
	if leading := s.leading.Load(); leading == nil || leading.number != term { // it has lost its leadership and has it again: others have written meanwhile
		return errNoLeader
	}
	return nil
}

// leaderTerm is a time in which this server leads. Its context ends with it.
type leaderTerm struct {
	context.Context
	number uint64 // Raft's
}

// Leadership is who leads, as far as this server knows.
func (s *Server) Leadership() Leadership {
	id := s.raftNode.leader()
	if refusal := s.supersededReason(); refusal != "" {
		return Leadership{Refusal: refusal}
	}
	l := Leadership{ID: id, Term: s.leaderContext(), Trouble: s.raftNode.logs.writeError(), Epoch: s.Epoch() + lastRestoreIndex(s.Snapshot())}
	l.Self = l.Term != nil
	l.Address = s.addressOf(id)
	switch {
	case l.Self:
	case id == s.config.Identity.ID():
		l.ID, l.Address = cluster.ID{}, "" // elected, but not yet able to lead
	default:
		l.LastContact = time.Since(s.raftNode.raft.LastContact())
	}
	if future := s.raftNode.raft.GetConfiguration(); future.Error() == nil {
		for _, member := range future.Configuration().Servers {
			if id, err := cluster.ParseID(string(member.ID)); err == nil && s.addressOf(id) != "" {
				l.Peers = append(l.Peers, s.addressOf(id))
			}
		}
	}
	return l
}

// leaderContext is the context of this server's leadership, nil if it does not lead.
func (s *Server) leaderContext() context.Context {
	if leading := s.leading.Load(); leading != nil {
		return leading.Context
	}
	return nil
}

// addressOf is where the server is reached now, "" if nobody knows. Raft's configuration does not say it: see raftAddress.
func (s *Server) addressOf(id cluster.ID) string {
	if id == s.config.Identity.ID() {
		return s.config.Advertise
	}
	address, _ := s.config.Dialer.Address(id)
	return address
}

// Address is the host:port at which other servers reach this one.
func (s *Server) Address() string { return s.config.Advertise }

// Stats are Raft's own figures, for people.
func (s *Server) Stats() map[string]string { return s.raftNode.raft.Stats() }

// randomSeed draws the random bytes that identities are made from.
func randomSeed() (seed [16]byte) {
	rand.Read(seed[:])
	return seed
}

// Leadership is who leads the cluster, as one server knows it.
type Leadership struct {
	ID          cluster.ID      // zero if nobody is known to lead
	Address     string          // of port 4647
	Self        bool            // this server leads and may answer consistently
	Term        context.Context // ends when this server stops leading; nil if it does not lead, or for ever
	LastContact time.Duration
	Epoch       uint64   // another one for each history of the state: after the cluster was re-formed, and after it went back to a backup
	Peers       []string // addresses of all servers
	Refusal     string   // why this server answers nothing from its state, "" if it does
	Trouble     error    // why this server can neither lead nor follow: it cannot write its log; nil if it can
}

var errNoLeader = cluster.Errorf(cluster.CodeUnavailable, "No cluster leader")

// Leaderless is the error of what needs a leader while there is none, with the reason if it is this server's.
func (l Leadership) Leaderless() error {
	if l.Trouble != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "No cluster leader: this server cannot write its log: %w: %s", l.Trouble, diskAdvice(l.Trouble))
	}
	return errNoLeader
}
