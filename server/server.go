// This file defines Server and its lifecycle.

package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// Config configures a Server.
type Config struct {
	Dir       string // the server's own directory, mode 0700
	Identity  *link.Identity
	Name      string                  // this node's display name
	Bootstrap bool                    // create the log if there is none and the cluster was bootstrapped in Dir
	Closed    bool                    // a cluster bootstrapped here requires authentication from the start
	Raft      net.Listener            // accepts Raft connections from other servers
	Beats     net.Listener            // accepts heartbeat connections from nodes; may be nil
	Dialer    *link.Dialer            // connects to other servers
	Advertise string                  // host:port at which other servers reach this one
	Gossip    func(cluster.ID) string // returns a node's gossip host:port, or "" if unknown; may be nil
	Members   Members                 // nil if this server runs without gossip
	Clock     *hostclock.Clock        // nil trusts the host's clock
	Logger    *slog.Logger
	// Remembered lists the servers that this node knew in its previous run. If there are none here
	// or in its log, the server takes part in elections without querying epochs first.
	Remembered []cluster.ID
	// NewestEpoch returns the newest epoch that servers have announced, as far as this node knows
	// or remembers. nil means 0.
	NewestEpoch func() uint64
	// TrackedVersions is the number of job versions to keep, besides tagged and running ones. 0
	// means the default, 6. The leader's value applies.
	TrackedVersions int
	// Measure queries an allocation's node for the resource usage of its tasks. If it is nil, usage
	// is unavailable.
	Measure func(context.Context, *cluster.Allocation) (cluster.AllocResourceUsage, error)
	// Count queries a node's ingress for its request counts. If it is nil, counts are unavailable.
	Count func(context.Context, cluster.ID) (cluster.IngressCount, error)
	// CallNode calls a node's HTTP API as this server, and decodes the response into out unless that is
	// nil. If CallNode is nil, the server manages no replicated volumes, projects or standby images.
	CallNode func(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error
	// Services resolves a host name to the endpoints of a cluster service. If it is nil, no name
	// resolves.
	Services func(host string) []netip.AddrPort
	// Prometheus holds the headers and the CA for autoscaling queries.
	Prometheus planner.PrometheusAccess
}

// Members is the gossip view of all nodes. Its methods must be safe for concurrent use.
type Members interface {
	// Members returns all nodes that gossip knows, including this one. Neither side may modify
	// the result.
	Members() []cluster.Member
	// Changed returns a channel that is closed when the result of Members changes.
	Changed() <-chan struct{}
	// Understands returns the newest command kind that the server announced support for, and its
	// version. Values from before this node started apply until gossip has newer ones. Both are
	// zero if unknown.
	Understands(server cluster.ID) (commands int, version string)
}

// Server is one server of the cluster. It is safe for concurrent use once Open has returned.
type Server struct {
	config Config
	logger *slog.Logger

	// Storage and replication.
	store    *state.Store
	raftNode *raftNode
	epochs   *epochStore
	commits  *committer
	reports  chan allocReport
	leading  atomic.Pointer[leaderTerm] // nil unless leaderLoop is running and has caught up with the log

	// Shared by the components below.
	state *stateClient
	nodes *nodeDirectory

	// Components. They start no goroutines that outlive a call: Run and leaderLoop run their loops.
	liveness  *livenessTracker
	autopilot *autopilot
	recovery  *recoveryManager
	backups   *backupManager
	ca        *caManager
	planner   *planner.Planner

	audit         acl.AuditLog  // audit log
	lockRenewals  vars.Renewals // renewals of variable locks
	dataKeys      vars.Keys
	problems      problemCache
	impacts       impactCache
	projectChecks projects.Checks
	backupTester  volumes.Tester
	clock         atomic.Pointer[clockReading]
	now           func() time.Time // the host's clock, for comparison with other servers
}

// Open reads the server's directory and joins or bootstraps its cluster. The caller must then call
// Run.
func Open(c Config) (*Server, error) {
	s := &Server{config: c, logger: c.Logger, store: state.New(), reports: make(chan allocReport), now: hostClock}
	s.dataKeys.Safe = s
	recovered, err := false, error(nil)
	if s.epochs, recovered, err = openEpochStore(&c); err != nil {
		return nil, err
	}
	if s.raftNode, err = openRaftNode(c, s.store, s.epochs, recovered); err != nil {
		return nil, err
	}
	s.commits = newCommitter(s.raftNode)
	s.initComponents()
	s.initPlanner()
	return s, nil
}

// initComponents creates the server's components and connects them. Raft must be open.
func (s *Server) initComponents() {
	c := s.config
	s.state = &stateClient{store: s.store, apply: s.Apply, applyAll: s.applyAll}
	s.nodes = &nodeDirectory{
		self: c.Identity.ID(), name: c.Name, advertise: c.Advertise,
		members: c.Members, dialer: c.Dialer, gossipAddress: c.Gossip,
	}
	s.liveness = &livenessTracker{
		logger: s.logger, state: s.state, nodes: s.nodes, raftNode: s.raftNode, epochs: s.epochs,
		isLeader:    func() bool { return s.leading.Load() != nil },
		barrier:     s.Barrier,
		leaderCache: newLeadershipCache(),
		relayQueue:  make(chan relayedHeartbeat),
	}
	s.recovery = &recoveryManager{
		logger: s.logger, state: s.state, nodes: s.nodes, raftNode: s.raftNode, epochs: s.epochs,
		remembered:     c.Remembered,
		announcedEpoch: c.NewestEpoch,
		progress:       s.Progress,
	}
	s.autopilot = &autopilot{
		logger: s.logger, state: s.state, nodes: s.nodes, raftNode: s.raftNode, epochs: s.epochs,
		leadership:   s.Leadership,
		otherServers: s.recovery.otherServers,
		hasCAKey:     func() bool { return s.ca.hasKey.Load() },
		rejoined:     make(chan struct{}, 1),
	}
	s.ca = &caManager{
		logger: s.logger, state: s.state, nodes: s.nodes, raftNode: s.raftNode, epochs: s.epochs,
		identity:            c.Identity,
		clock:               c.Clock,
		isClockConfirmed:    s.isClockConfirmed,
		leadership:          s.Leadership,
		handOverToKeyHolder: s.autopilot.handOverToKeyHolder,
		keys: caKeyStore{dir: c.Dir, identity: c.Identity, sealedInState: func() []byte {
			return s.store.Snapshot().Meta(metakey.CAKeyPrefix + c.Identity.ID().String())
		}},
	}
	s.backups = &backupManager{
		logger: s.logger, state: s.state, nodes: s.nodes, raftNode: s.raftNode, commits: s.commits,
		dir:            c.Dir,
		identity:       c.Identity,
		ca:             s.ca,
		leadership:     s.Leadership,
		checkSupported: s.autopilot.checkSupported,
		restart:        make(chan struct{}, 1),
	}
}

// initPlanner creates the planner, with defaults for the optional functions in the Config.
func (s *Server) initPlanner() {
	c := s.config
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
	s.planner = planner.New(planner.Config{
		Store:          s.store,
		Snapshot:       s.liveness.planningSnapshot,
		Apply:          s.Apply,
		Acknowledged:   s.liveness.leases.lastAcknowledged,
		Members:        s.nodes.membersByID,
		MembersChanged: s.nodes.membersChanged,
		Understood:     s.CheckSupported,
		Measure:        c.Measure,
		Count:          c.Count,
		Services:       c.Services,
		Prometheus:     c.Prometheus,
		Persevere:      s.runLeaderTask,
		Clock:          c.Clock,
		ClusterTime:    s.Time,
		Logger:         s.logger,
	})
}

// Run runs the server until ctx is done, then transfers leadership and closes the log. [ErrRestart] is
// not a failure but a request to call Open again. Connections to other servers should keep working
// until Run returns, so that they learn of the shutdown.
func (s *Server) Run(ctx context.Context) error {
	stopRequested := ctx.Done()
	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	group, ctx := errgroup.WithContext(runCtx)
	group.Go(func() error {
		select {
		case <-stopRequested:
			s.raftNode.logs.stopping.Store(true)
			s.autopilot.handOverLeadership()
			cancel()
		case <-ctx.Done():
			s.raftNode.logs.stopping.Store(true)
		}
		return nil
	})
	group.Go(func() error { return s.recovery.watchEpoch(ctx) })
	group.Go(func() error {
		select {
		case <-s.backups.restart:
			return ErrRestart
		case <-ctx.Done():
			return nil
		}
	})
	group.Go(func() error { s.rejoin(ctx); return nil })
	group.Go(func() error { return s.monitorLeadership(ctx) })
	group.Go(func() error { return s.commits.run(ctx) })
	group.Go(func() error { return s.commitReports(ctx) })
	group.Go(func() error { return s.liveness.runRelay(ctx) })
	group.Go(func() error { return s.raftNode.watch(ctx, s.logger) })
	group.Go(func() error { s.raftNode.compactBySize(ctx, s.logger); return nil })
	group.Go(func() error { return s.ca.runCertRenewal(ctx) })
	if s.config.Beats != nil {
		group.Go(func() error { return link.ServeHeartbeats(ctx, s.config.Beats, s.liveness.handleHeartbeat) })
	}
	group.Go(func() error { return s.ca.maintainCAKey(ctx) })
	group.Go(func() error { return s.syncClock(ctx) })
	err := group.Wait() // Raft is still running, so no goroutine blocks on it forever
	return errors.Join(err, s.raftNode.close())
}

// AutoscalerStatuses returns the autoscaler's latest result for each scaled group, if this server
// is the leader.
func (s *Server) AutoscalerStatuses() []cluster.AutoscalerStatus {
	return s.planner.AutoscalerStatuses()
}

// MayRaft reports whether the server with the given ID may open Raft connections to this one. Any
// member may. This server's Raft configuration can be outdated: a server that joined while this one
// was down may be the leader. Raft itself grants no vote to a server outside the configuration.
func (s *Server) MayRaft(id cluster.ID) bool { return !s.Removed(id) }

// Snapshot returns this server's newest state.
func (s *Server) Snapshot() *state.Snapshot { return s.store.Snapshot() }

// Store returns this server's state store, for blocking queries.
func (s *Server) Store() *state.Store { return s.store }

type committedKey struct{}

// WithCommitFlag returns a context and a flag that Apply and Report set when they commit a command
// under that context. Only the leader can commit. Under that context, Apply does not wait for a
// broken disk to recover.
func WithCommitFlag(ctx context.Context) (watched context.Context, committed *atomic.Bool) {
	committed = new(atomic.Bool)
	return context.WithValue(ctx, committedKey{}, committed), committed
}

// setCommitFlag sets the context's flag from [WithCommitFlag], if it has one.
func setCommitFlag(ctx context.Context) {
	if committed, ok := ctx.Value(committedKey{}).(*atomic.Bool); ok {
		committed.Store(true)
	}
}

// Apply commits a command and returns its result and index. It blocks until the command is applied
// to this server's state. It fails with CodeUnavailable if this server is not the leader or loses
// leadership meanwhile; the command may or may not have been committed then. Job changes are
// subject to the rules of their namespace, regardless of the caller.
func (s *Server) Apply(ctx context.Context, command state.Command) (state.Result, error) {
	return s.applyWithoutAdmission(ctx, s.store.Snapshot().WrapForAdmission(command))
}

// applyWithoutAdmission is Apply without the rules and quotas of namespaces.
func (s *Server) applyWithoutAdmission(ctx context.Context, command state.Command) (state.Result, error) {
	if err := s.autopilot.checkCommandSupported(command); err != nil {
		return state.Result{}, err
	}
	commands, err := s.audit.WithEntry(ctx, s.Snapshot(), command, time.Now().UnixNano())
	if err != nil {
		return state.Result{}, err
	}
	text, err := state.EncodeTyped(s.StoresTypedFields, commands...)
	if err != nil {
		return state.Result{}, err
	}
	reply, err := s.commits.apply(ctx, text)
	if err != nil {
		return state.Result{}, err
	}
	setCommitFlag(ctx)
	if reply.Err != nil {
		return state.Result{}, reply.Err
	}
	if len(reply.Results) != len(commands) {
		return state.Result{}, fmt.Errorf("commit command: %d results for one command", len(reply.Results))
	}
	return reply.Results[0], reply.Results[0].Err
}

// applyAll commits several commands as one entry, and returns the result of each. Unlike
// Apply, it is not for job changes or audited requests.
func (s *Server) applyAll(ctx context.Context, commands []state.Command) ([]state.Result, error) {
	for _, command := range commands {
		if err := s.autopilot.checkCommandSupported(command); err != nil {
			return nil, err
		}
	}
	text, err := state.EncodeTyped(s.StoresTypedFields, commands...)
	if err != nil {
		return nil, err
	}
	reply, err := s.commits.apply(ctx, text)
	return reply.Results, cmp.Or(err, reply.Err)
}

// Collect garbage-collects all terminal objects, regardless of their age.
func (s *Server) Collect(ctx context.Context) error { return s.planner.Collect(ctx) }

// Preview schedules an evaluation for a job that is not registered, as the leader would now. It
// changes nothing.
func (s *Server) Preview(snapshot *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation) scheduler.Preview {
	return s.planner.Preview(snapshot, job, eval)
}

// PreviewWithVolumes is like Preview, for a job that needs a node for new volumes. counts has the
// volumes of each node.
func (s *Server) PreviewWithVolumes(snapshot *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation, counts map[cluster.ID]int) scheduler.Preview {
	return s.planner.PreviewWithVolumes(snapshot, job, eval, counts)
}

// Moves returns the moves that would spread the jobs' allocations more evenly, and the groups that
// stay on their nodes.
func (s *Server) Moves(snapshot *state.Snapshot, jobs []*cluster.Job) ([]cluster.Move, []cluster.RebalanceSkip) {
	return s.planner.Moves(snapshot, jobs)
}

// Barrier returns when Snapshot includes everything that was committed before the call. It fails
// with CodeUnavailable if this server is not the leader.
func (s *Server) Barrier(ctx context.Context) error {
	term, err := s.commits.verify(ctx)
	if err != nil {
		return err
	}
	if leading := s.leading.Load(); leading == nil || leading.number != term { // leadership was lost and regained, so other leaders may have written meanwhile
		return errNoLeader
	}
	return nil
}

// leaderTerm is a period in which this server is the leader. Its context is canceled when the
// period ends.
type leaderTerm struct {
	context.Context
	number uint64 // Raft term
}

// Leadership returns this server's view of the leader.
func (s *Server) Leadership() Leadership {
	id := s.raftNode.leader()
	if refusal := s.recovery.supersededReason(); refusal != "" {
		return Leadership{Refusal: refusal}
	}
	l := Leadership{ID: id, Term: s.leaderContext(), Trouble: s.raftNode.logs.WriteError(), Epoch: s.Epoch() + lastRestoreIndex(s.Snapshot())}
	l.Self = l.Term != nil
	l.Address = s.nodes.addressOf(id)
	switch {
	case l.Self:
	case id == s.config.Identity.ID():
		l.ID, l.Address = cluster.ID{}, "" // elected, but not yet ready to lead
	default:
		l.LastContact = time.Since(s.raftNode.raft.LastContact())
	}
	if future := s.raftNode.raft.GetConfiguration(); future.Error() == nil {
		for _, member := range future.Configuration().Servers {
			if id, err := cluster.ParseID(string(member.ID)); err == nil && s.nodes.addressOf(id) != "" {
				l.Peers = append(l.Peers, s.nodes.addressOf(id))
			}
		}
	}
	return l
}

// leaderContext returns the context of this server's leadership, or nil if it is not the leader.
func (s *Server) leaderContext() context.Context {
	if leading := s.leading.Load(); leading != nil {
		return leading.Context
	}
	return nil
}

// Address returns the host:port at which other servers reach this one.
func (s *Server) Address() string { return s.config.Advertise }

// Stats returns Raft's statistics, for display.
func (s *Server) Stats() map[string]string { return s.raftNode.raft.Stats() }

// randomSeed returns random bytes from which to derive IDs.
func randomSeed() (seed [16]byte) {
	rand.Read(seed[:])
	return seed
}

// Leadership is one server's view of the cluster's leader.
type Leadership struct {
	ID      cluster.ID // zero if no leader is known
	Address string     // the leader's address on port 4647
	Self    bool       // this server is the leader and can serve consistent reads
	// Term is canceled when this server loses leadership. It is nil if the server is not the leader,
	// or if its term never ends.
	Term        context.Context
	LastContact time.Duration
	Epoch       uint64   // differs for each history of the state: it changes after a recovery and after a restore
	Peers       []string // addresses of all servers
	Refusal     string   // why this server rejects all requests, or ""
	Trouble     error    // why this server cannot write its log; nil if it can
}

var errNoLeader = cluster.Errorf(cluster.CodeUnavailable, "No cluster leader")

// Leaderless returns the error for a request that needs a leader while there is none. It includes
// the cause if that is this server's disk.
func (l Leadership) Leaderless() error {
	if l.Trouble != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "No cluster leader: this server cannot write its log: %w: %s", l.Trouble, raftstore.DiskAdvice(l.Trouble))
	}
	return errNoLeader
}

// leaderRequestTimeout limits a request from this server to the leader.
const leaderRequestTimeout = 5 * time.Second
