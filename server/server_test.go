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
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// testServer is a server that runs on a directory, with a real log and a real socket.
type testServer struct {
	*Server
	t    testing.TB
	port *link.Mux
	log  *logBuffer
	stop func() error // stops the server and returns the result of Run
}

// logBuffer collects a server's log output.
type logBuffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// startServer opens a server on the directory, runs it and waits until it is the leader.
func startServer(t testing.TB, dir string) *testServer {
	t.Helper()
	l := openServer(t, dir)
	l.run()
	return l
}

// startOffline is like startServer without a socket, for tests that run in fake time.
func startOffline(t testing.TB, dir string) *testServer {
	t.Helper()
	l := openServerOn(t, dir, newIdleListener())
	l.run()
	return l
}

func openServer(t testing.TB, dir string) *testServer {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return openServerOn(t, dir, listener)
}

func openServerOn(t testing.TB, dir string, listener net.Listener) *testServer {
	t.Helper()
	l := &testServer{t: t, log: new(logBuffer)}
	logger := slog.New(slog.NewTextHandler(l.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	identity, err := ensureIdentity(dir, nodeID)
	if err == nil {
		l.port = link.NewMux(link.PortConfig{Listener: listener, Identity: identity, Logger: logger,
			MayRaft: func(id cluster.ID) bool { return l.Server.MayRaft(id) }})
		l.Server, err = Open(Config{Dir: dir, Identity: identity, Bootstrap: true, Raft: l.port.Raft(), Advertise: listener.Addr().String(),
			Dialer: link.NewDialer(link.DialerConfig{Identity: identity, Address: func(cluster.ID) (string, bool) { return "", false }}),
			Logger: logger})
	}
	if err != nil {
		listener.Close()
		t.Fatal(err)
	}
	return l
}

// ensureIdentity returns the identity in the directory, and bootstraps a cluster there if there is
// none.
func ensureIdentity(dir string, id cluster.ID) (*link.Identity, error) {
	subdir := filepath.Join(dir, "identity")
	if !link.HasIdentity(subdir) {
		if err := Bootstrap(dir, subdir, id, time.Now()); err != nil {
			return nil, err
		}
	}
	return link.OpenIdentity(subdir)
}

// run runs the server and waits until it is the leader.
func (s *testServer) run() {
	s.t.Helper()
	s.runInBackground()
	s.eventually("a leader", func(*state.Snapshot) bool { return s.Leadership().Self })
}

// runInBackground runs the server without waiting for leadership.
func (s *testServer) runInBackground() {
	s.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	portCtx, stopPort := context.WithCancel(context.Background())
	portDone := make(chan error, 1)
	go func() { portDone <- s.port.Run(portCtx) }()
	go func() {
		err := s.Run(ctx)
		stopPort()
		done <- errors.Join(err, <-portDone)
	}()
	s.stop = sync.OnceValue(func() error { cancel(); return <-done })
	s.t.Cleanup(func() {
		if err := s.stop(); err != nil {
			s.t.Errorf("run server: %v", err)
		}
		if s.t.Failed() {
			s.t.Logf("the server's log:\n%s", s.log)
		}
	})
}

// eventually waits until the state satisfies the condition.
func (s *testServer) eventually(what string, wanted func(*state.Snapshot) bool) *state.Snapshot {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		sn := s.Snapshot()
		if wanted(sn) {
			return sn
		}
		if ctx.Err() != nil {
			s.t.Fatalf("timed out waiting for %s at index %d", what, sn.Index())
		}
		pollCtx, cancelPoll := context.WithTimeout(ctx, 20*time.Millisecond) // poll, because leadership is not in the state
		s.Store().Wait(pollCtx, sn.Index(), allTableKeys...)
		cancelPoll()
	}
}

var allTableKeys = []state.Key{state.TableKey(state.Jobs), state.TableKey(state.Nodes), state.TableKey(state.Allocs),
	state.TableKey(state.Evals), state.TableKey(state.Deployments), state.TableKey(state.Meta)}

func (s *testServer) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

var (
	nodeID  = cluster.ID{0xaa, 1, 2, 3, 4, 5, 0x46, 7, 0x88}
	otherID = cluster.ID{0xbb, 1, 2, 3, 4, 5, 0x46, 7, 0x88}
)

// newNode returns a node that is eligible for allocations.
func newNode(id cluster.ID, name string) *cluster.Node {
	n := &cluster.Node{ID: id, Name: name, Datacenter: "dc1", NodePool: "default", HTTPAddr: "127.0.0.1:4646",
		Attributes: map[string]string{"os.name": "linux"}, SchedulingEligibility: cluster.NodeEligible,
		Drivers: map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 8000, 50000
	n.NodeResources.NodeNetworks = []cluster.NodeNetwork{{Mode: "host", Device: "lo",
		Addresses: []cluster.NodeAddress{{Family: "ipv4", Alias: "default", Address: "127.0.0.1"}}}}
	return n
}

// nodeWithCapacity returns a node with the given number of MHz and MB.
func nodeWithCapacity(id cluster.ID, share int) *cluster.Node {
	n := newNode(id, "n"+id.Short())
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB = share, share
	return n
}

// registerNode registers a node with the given capacity.
func (s *testServer) registerNode(id cluster.ID, share int) {
	s.t.Helper()
	s.must(s.Register(context.Background(), nodeWithCapacity(id, share)))
}

// newJob returns a job of count allocations, each with the given number of MHz and MB.
func newJob(id string, count, share int) *cluster.Job {
	job := cluster.DefaultJob(cluster.JobTypeService)
	job.ID, job.Name, job.Namespace, job.Datacenters = id, id, cluster.DefaultNamespace, []string{"*"}
	group := cluster.DefaultGroup(&job)
	group.Name, group.Count = "app", count
	task := cluster.DefaultTask(&group)
	task.Name, task.Driver, task.Config = "main", "raw_exec", map[string]any{"command": "/bin/true"}
	task.Resources.CPU, task.Resources.MemoryMB = share, share
	group.Tasks = []cluster.Task{task}
	job.TaskGroups = []cluster.TaskGroup{group}
	return &job
}

// register submits a job, as the API does.
func (s *testServer) register(job *cluster.Job) {
	s.t.Helper()
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, now)
	_, err := s.Apply(context.Background(), &state.RegisterJob{At: now.UnixNano(), Job: job, Eval: &eval})
	s.must(err)
}

// activeAllocs returns the job's non-terminal allocations.
func activeAllocs(sn *state.Snapshot, job string) (allocs []*cluster.Allocation) {
	for a := range sn.AllocsByJob(cluster.DefaultNamespace, job) {
		if !a.Terminal() {
			allocs = append(allocs, a)
		}
	}
	return allocs
}

// noPendingEvals reports whether all evaluations have been processed.
func noPendingEvals(sn *state.Snapshot) bool {
	for range sn.PendingEvals() {
		return false
	}
	return true
}

// simulateClient simulates a client that immediately reports new allocations as running and
// healthy, and stopped ones as complete.
func (s *testServer) simulateClient(ctx context.Context, id cluster.ID) {
	for ctx.Err() == nil {
		sn := s.Snapshot()
		var updates []cluster.AllocUpdate
		for a := range sn.AllocsByNode(id) {
			switch {
			case a.ClientStatus == cluster.ClientPending && !a.ServerTerminal():
				updates = append(updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientRunning,
					Health: cluster.HealthHealthy, HealthTime: time.Now().UnixNano()})
			case a.Occupies() && a.ServerTerminal():
				updates = append(updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientComplete})
			}
		}
		if len(updates) > 0 {
			if err := s.Report(ctx, id, updates); err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeUnavailable {
				s.t.Errorf("report: %v", err)
				return
			}
			continue
		}
		s.Store().Wait(ctx, sn.Index(), state.NodeAllocsKey(id))
	}
}

// startClients runs simulated clients until the returned function is called.
func (s *testServer) startClients(ids ...cluster.ID) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var nodes sync.WaitGroup
	for _, id := range ids {
		nodes.Go(func() { s.simulateClient(ctx, id) })
	}
	stop = sync.OnceFunc(func() { cancel(); nodes.Wait() })
	s.t.Cleanup(stop)
	return stop
}

// persistedState returns the encoded state. Equal states have equal encodings.
func persistedState(t testing.TB, sn *state.Snapshot) string {
	t.Helper()
	var b strings.Builder
	if err := sn.Persist(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestStateSurvivesRestart(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                    string
		before, snapshot, after bool
	}{
		{"log alone", true, false, false},
		{"snapshot alone", true, true, false},
		{"snapshot and log", true, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			l := startServer(t, dir)
			l.registerNode(nodeID, 1000)
			l.register(newJob("web", 2, 100))
			l.eventually("two allocations", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 2 && noPendingEvals(sn) })
			l.eventually("the leader's initial writes", func(sn *state.Snapshot) bool { return sn.Meta(metakey.SigningKeys) != nil }) // otherwise the next leader writes it
			if c.snapshot {
				l.must(l.raftNode.raft.Snapshot().Error())
			}
			if c.after {
				l.register(newJob("api", 1, 100))
				l.eventually("another", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "api")) == 1 && noPendingEvals(sn) })
			}
			l.must(l.stop())
			want, index := persistedState(t, l.Snapshot()), l.Snapshot().Index()
			again := openServer(t, dir)
			before := again.Snapshot().Index()
			if c.snapshot != (before > 0) {
				t.Errorf("after opening the state has index %d, want above 0 only with a snapshot", before)
			}
			// The first index after the old entries is the new leader's own entry, which holds no
			// command.
			again.run()
			again.eventually("the old index", func(sn *state.Snapshot) bool { return sn.Index() >= index })
			if got := persistedState(t, again.Snapshot()); got != want {
				t.Errorf("the state has changed: index %d, before %d", again.Snapshot().Index(), index)
			}
			again.register(newJob("more", 1, 100))
			again.eventually("scheduling to resume", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "more")) == 1 })
		})
	}
}

func TestOnlyANewClusterGetsTheSpreadAlgorithm(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startServer(t, dir)
	sn := s.Snapshot()
	if !sn.SpreadsVolumes("") || sn.SchedulerConfigIndex() != sn.MetaIndex(metakey.Cluster) {
		t.Errorf("configuration = %+v, want spread from the entry that bootstraps the cluster", sn.SchedulerConfigOf(""))
	}
	_, err := s.Apply(t.Context(), &state.SetMeta{Key: metakey.Scheduler}) // as in a cluster of an older release
	s.must(err)
	s.must(s.stop())
	if config := startServer(t, dir).Snapshot().SchedulerConfigOf(""); config != (cluster.SchedulerConfig{}) {
		t.Errorf("configuration after a restart = %+v, want none", config)
	}
}

func TestDeploymentContinuesAfterRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := startServer(t, dir)
	l.registerNode(nodeID, 4000)
	stop := l.startClients(nodeID)
	job := newJob("web", 4, 100)
	l.register(job)
	deployed := func(version uint64) func(*state.Snapshot) bool {
		return func(sn *state.Snapshot) bool {
			d := sn.LatestDeployment("default", "web")
			return d != nil && d.JobVersion == version && d.Status == cluster.DeploymentSuccessful
		}
	}
	l.eventually("the first deployment", deployed(0))
	stop()
	next := *job
	next.TaskGroups = slices.Clone(job.TaskGroups)
	next.TaskGroups[0].Tasks = slices.Clone(job.TaskGroups[0].Tasks)
	next.TaskGroups[0].Tasks[0].Config = map[string]any{"command": "/bin/false"}
	l.register(&next)
	l.eventually("the first step", func(sn *state.Snapshot) bool {
		d := sn.LatestDeployment("default", "web")
		return d != nil && d.JobVersion == 1 && d.TaskGroups["app"].PlacedAllocs == 1 && noPendingEvals(sn)
	})
	l.must(l.stop())
	again := startServer(t, dir)
	again.startClients(nodeID)
	sn := again.eventually("the second deployment", deployed(1))
	for _, a := range activeAllocs(sn, "web") {
		if a.Job.Version != 1 {
			t.Errorf("%s still runs version %d, want 1", a.Name(), a.Job.Version)
		}
	}
	if n := len(activeAllocs(sn, "web")); n != 4 {
		t.Errorf("%d allocations, want 4", n)
	}
	if !sn.Job("default", "web").Stable {
		t.Error("the new version is not marked stable")
	}
}

func TestConcurrentJobsNeverOvercommit(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	nodes := []cluster.ID{nodeID, otherID, {0xcc, 8: 1}}
	for _, id := range nodes {
		l.registerNode(id, 1000)
	}
	const jobs, share = 40, 100 // 120 allocations are requested, and 30 fit
	var all sync.WaitGroup
	for i := range jobs {
		all.Go(func() { l.register(newJob(fmt.Sprintf("job-%d", i), 3, share)) })
	}
	all.Wait()
	sn := l.eventually("all planned", noPendingEvals)
	placed := 0
	for node, used := range sn.Usages() {
		if used.Capacity.CPU > 1000 || used.Capacity.MemoryMB > 1000 {
			t.Errorf("node %s has %+v placed on it, want at most 1000 MHz and 1000 MB", node.Name, used.Capacity)
		}
		placed += used.Capacity.CPU / share
	}
	if placed != 30 {
		t.Errorf("%d allocations were placed, want 30", placed)
	}
	// Freed capacity is used, and the evaluations that still do not fit stay blocked under the same
	// ID.
	blocked := map[cluster.ID]bool{}
	for eval := range sn.BlockedEvals() {
		blocked[eval.ID] = true
	}
	l.startClients(nodes...)
	for a := range sn.Allocs() {
		l.must(l.deregister(a.JobID()))
		break
	}
	sn = l.eventually("full again", func(sn *state.Snapshot) bool {
		placed := 0
		for _, used := range sn.Usages() {
			placed += used.Capacity.CPU / share
		}
		return placed == 30 && noPendingEvals(sn)
	})
	for eval := range sn.BlockedEvals() {
		if !blocked[eval.ID] {
			t.Errorf("blocked evaluation %s of %s is new", eval.ID, eval.JobID)
		}
	}
}

func (s *testServer) deregister(job string) error {
	eval := s.Snapshot().Job("default", job).NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobDeregister, time.Now())
	_, err := s.Apply(context.Background(), &state.DeregisterJob{At: time.Now().UnixNano(), Namespace: "default", ID: job, Eval: &eval})
	return err
}

func TestSilentNodeIsRescheduledAndRecovers(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.register(newJob("web", 2, 100))
	l.eventually("two allocations", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 2 && noPendingEvals(sn) })
	l.registerNode(otherID, 1000)
	l.startClients(otherID)
	// Only the other node sends heartbeats, and the first has been silent for long enough.
	l.liveness.leases.renew(otherID, time.Now().Add(time.Hour))
	l.liveness.leases.renew(nodeID, time.Now().Add(-restartGrace))
	sn := l.eventually("the allocations to be rescheduled", func(sn *state.Snapshot) bool {
		allocs := activeAllocs(sn, "web")
		return sn.Node(nodeID).Status == cluster.NodeStatusDown && len(allocs) == 2 && allocs[0].NodeID == otherID && allocs[1].NodeID == otherID &&
			allocs[0].ClientStatus == cluster.ClientRunning
	})
	for a := range sn.AllocsByNode(nodeID) {
		if a.ClientStatus != cluster.ClientLost || a.DesiredStatus != cluster.DesiredStop {
			t.Errorf("%s on the lost node is %v, desired %v; want lost, stop", a.Name(), a.ClientStatus, a.DesiredStatus)
		}
	}
	_, err := l.Heartbeat(context.Background(), nodeID)
	l.must(err)
	l.eventually("the node to be ready", func(sn *state.Snapshot) bool { return sn.Node(nodeID).Ready() && noPendingEvals(sn) })
	if n := len(activeAllocs(l.Snapshot(), "web")); n != 2 {
		t.Errorf("%d allocations after the node came back, want 2", n)
	}
	if reply, err := l.Heartbeat(context.Background(), cluster.ID{1}); err != nil || !reply.Unknown {
		t.Errorf("an unknown node's heartbeat: %+v, %v; want Unknown", reply, err)
	}
}

// The heartbeats of a node that was down arrive by several routes at once, as after a partition.
func TestReturningNodeIsEvaluatedOnce(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.register(newJob("web", 1, 100))
	l.eventually("an allocation", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 && noPendingEvals(sn) })
	planned := func() (n int) {
		for e := range l.Snapshot().EvalsByJob("default", "web") {
			if e.TriggeredBy == cluster.TriggerNodeUpdate {
				n++
			}
		}
		return n
	}
	for round := range 3 {
		l.must(l.liveness.setNodeStatus(t.Context(), l.Snapshot().Node(nodeID), cluster.NodeStatusDown, "test"))
		before, events := planned(), len(l.Snapshot().Node(nodeID).Events)
		var ways sync.WaitGroup
		for i := range 10 {
			ways.Go(func() {
				reply, err := l.Heartbeat(t.Context(), nodeID)
				if i%2 == 0 {
					reply, err = l.liveness.handleRelayedHeartbeat(t.Context(), nodeID)
				}
				if err != nil || reply.Status != cluster.NodeStatusReady {
					t.Errorf("round %d: %+v, %v; want ready", round, reply, err)
				}
			})
		}
		ways.Wait()
		if more, lines := planned()-before, len(l.Snapshot().Node(nodeID).Events)-events; more > 1 || lines != 1 || !l.Snapshot().Node(nodeID).Ready() {
			t.Errorf("round %d: planned %d times, %d node events; want at most 1 plan, 1 event and a ready node", round, more, lines)
		}
	}
}

// A change by the node or an operator between the decision to mark a node down and its commit is
// not overridden. A heartbeat in that window gets its response after the commit.
func TestMarkDownDoesNotOverrideConcurrentChange(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	before := l.Snapshot().Node(nodeID)
	_, err := l.Apply(t.Context(), &state.NodeEligibility{At: 1, ID: nodeID, Eligibility: cluster.NodeIneligible})
	l.must(err)
	l.must(l.liveness.markDown(t.Context(), before, "test"))
	if now := l.Snapshot().Node(nodeID); now.Status != cluster.NodeStatusReady {
		t.Errorf("a node that changed meanwhile is %s, want ready", now.Status)
	}

	decided, silent := l.liveness.leases.beginMarkDown(nodeID, time.Now())
	if !silent {
		t.Fatal("the node has a newer heartbeat")
	}
	answered := make(chan link.HeartbeatReply, 1)
	go func() {
		reply, err := l.Heartbeat(t.Context(), nodeID)
		if err != nil {
			t.Error(err)
		}
		answered <- reply
	}()
	limited, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if reply, err := l.liveness.handleRelayedHeartbeat(limited, nodeID); err == nil {
		t.Errorf("a relayed heartbeat returned %+v before the mark-down finished", reply)
	}
	l.must(l.liveness.markDown(t.Context(), l.Snapshot().Node(nodeID), "test"))
	if status := l.Snapshot().Node(nodeID).Status; status != cluster.NodeStatusDown {
		t.Errorf("a node that was marked down is %s, want down", status)
	}
	select {
	case reply := <-answered:
		t.Errorf("a heartbeat returned %+v before the mark-down finished", reply)
	default:
	}
	decided()
	if reply := <-answered; reply.Status != cluster.NodeStatusReady || l.Snapshot().Node(nodeID).Status != cluster.NodeStatusReady {
		t.Errorf("after a heartbeat: node %s, reply %+v; want both ready", l.Snapshot().Node(nodeID).Status, reply)
	}
}

// idleListener is a listener that never accepts a connection.
type idleListener struct{ closed chan struct{} }

func newIdleListener() idleListener { return idleListener{make(chan struct{})} }

func (l idleListener) Accept() (net.Conn, error) { <-l.closed; return nil, net.ErrClosed }
func (l idleListener) Close() error              { close(l.closed); return nil }
func (l idleListener) Addr() net.Addr            { return &net.TCPAddr{} }

// startHeartbeats renews a node's lease twice a second until the returned function is called.
func (s *testServer) startHeartbeats(id cluster.ID) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			s.Heartbeat(ctx, id)
			timeutil.Sleep(ctx, 500*time.Millisecond)
		}
	}()
	return func() { cancel(); <-done }
}

func TestLeaseCountsFromLastHeartbeatOrElection(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := openServerOn(t, dir, newIdleListener())
		l.run()
		l.registerNode(nodeID, 1000)
		l.registerNode(otherID, 1000)
		stop, stopOther := l.startHeartbeats(nodeID), l.startHeartbeats(otherID)
		l.register(newJob("web", 2, 100))
		l.register(newJob("old", 2, 100))
		l.eventually("all planned", func(sn *state.Snapshot) bool {
			return len(activeAllocs(sn, "web")) == 2 && len(activeAllocs(sn, "old")) == 2 && noPendingEvals(sn)
		})
		_, err := l.Apply(t.Context(), &state.DeregisterJob{At: 1, Namespace: "default", ID: "old", Purge: true})
		l.must(err)
		status := func() string { return l.Snapshot().Node(nodeID).Status }
		stop()
		<-time.After(restartGrace - time.Second)
		if status() != cluster.NodeStatusReady {
			t.Errorf("the node was marked down too early")
		}
		<-time.After(2*livenessInterval + time.Second)
		if status() != cluster.NodeStatusDown {
			t.Errorf("got %s after %v of silence, want down", status(), restartGrace+2*livenessInterval)
		}
		sn := l.eventually("all planned", noPendingEvals)
		for a := range sn.AllocsByNode(nodeID) {
			if a.ClientStatus != cluster.ClientLost {
				t.Errorf("%s on the lost node is %v, want lost", a.Name(), a.ClientStatus)
			}
		}
		if len(activeAllocs(sn, "web")) != 2 || len(activeAllocs(sn, "old")) != 0 {
			t.Errorf("%d active allocations of web and %d of the purged job, want 2 and 0", len(activeAllocs(sn, "web")), len(activeAllocs(sn, "old")))
		}
		stopOther()
		l.must(l.stop())

		// The next leader cannot know how long the other node has been silent, and grants it a full
		// lease.
		<-time.After(time.Hour)
		l = openServerOn(t, dir, newIdleListener())
		l.run()
		<-time.After(restartGrace - time.Second)
		if got := l.Snapshot().Node(otherID).Status; got != cluster.NodeStatusReady {
			t.Errorf("status before the new leader's grace period ends = %s, want ready", got)
		}
		<-time.After(2*livenessInterval + time.Second)
		if got := l.Snapshot().Node(otherID).Status; got != cluster.NodeStatusDown {
			t.Errorf("a node without a heartbeat to the new leader is %s, want down", got)
		}
		l.must(l.stop())
	})
}

func TestRegistrationIsOneEntry(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	before := l.eventually("the new cluster's initial writes", func(sn *state.Snapshot) bool { return sn.Meta(metakey.SigningKeys) != nil }).Index()
	l.registerNode(nodeID, 1000)
	if sn := l.Snapshot(); sn.Index() != before+1 || !sn.Node(nodeID).Ready() {
		t.Errorf("registration took entries %d to %d, the node is %s; want 1 entry and ready", before+1, sn.Index(), sn.Node(nodeID).Status)
	}
	index := l.Snapshot().TableIndex(state.Nodes)
	l.registerNode(nodeID, 1000)
	if got := l.Snapshot().TableIndex(state.Nodes); got != index {
		t.Error("the same registration changed the node")
	}
}

func TestAllocReportsAreBatched(t *testing.T) {
	t.Parallel()
	sn := state.New().Snapshot()
	foreign := cluster.IDFrom([16]byte{1}, 1)
	command := mergeReports(sn, []allocReport{{node: nodeID, updates: []cluster.AllocUpdate{{ID: foreign}}}}, [16]byte{}, time.Unix(1, 0))
	if len(command.Updates) != 0 {
		t.Error("updates of unknown allocations were forwarded")
	}
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.registerNode(otherID, 1000)
	l.register(newJob("web", 6, 200))
	sn = l.eventually("six allocations", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 6 && noPendingEvals(sn) })
	var batch []allocReport
	for _, id := range []cluster.ID{nodeID, otherID} {
		for a := range sn.Allocs() { // each node reports all allocations, but only its own are accepted
			batch = append(batch, allocReport{node: id, updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientFailed}}})
		}
	}
	command = mergeReports(sn, batch, [16]byte{1}, time.Unix(1, 0))
	if len(command.Updates) != 6 || len(command.Evals) != 1 {
		t.Errorf("%d updates and %d evaluations, want 6 and 1", len(command.Updates), len(command.Evals))
	}
}

func TestReportSetsTheCommitFlagOnlyIfItCommits(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.register(newJob("web", 1, 200))
	sn := l.eventually("an allocation", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 })
	for id, want := range map[cluster.ID]bool{activeAllocs(sn, "web")[0].ID: true, {1}: false} {
		ctx, committed := WithCommitFlag(t.Context())
		l.must(l.Report(ctx, nodeID, []cluster.AllocUpdate{{ID: id, ClientStatus: cluster.ClientRunning}}))
		if committed.Load() != want {
			t.Errorf("a report of allocation %s: the flag is %v, want %v", id, committed.Load(), want)
		}
	}
}

func TestApplyHandlesCanceledAndLateCallers(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	gone, cancel := context.WithCancelCause(context.Background())
	why := errors.New("the caller has gone home")
	cancel(why)
	for range 100 {
		if _, err := l.Apply(gone, &state.SetMeta{At: 1, Key: "k"}); err != nil && !errors.Is(err, why) {
			t.Fatal(err)
		}
		if err := l.Barrier(gone); err != nil && !errors.Is(err, why) {
			t.Fatal(err)
		}
	}
	l.must(l.Barrier(context.Background()))
	l.must(l.stop())
	if _, err := l.Apply(context.Background(), &state.SetMeta{At: 1, Key: "k"}); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("write after shutdown: %v, want CodeUnavailable", err)
	}
	if err := l.Barrier(context.Background()); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("read after shutdown: %v, want CodeUnavailable", err)
	}
	if err := l.Report(context.Background(), nodeID, nil); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("report after shutdown: %v, want CodeUnavailable", err)
	}
}

func TestEntryFromNewerVersionStopsServer(t *testing.T) {
	t.Parallel()
	l := openServer(t, t.TempDir())
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	portCtx, stopPort := context.WithCancel(context.Background())
	portDone := make(chan error, 1)
	go func() { portDone <- l.port.Run(portCtx) }()
	go func() {
		err := l.Run(ctx)
		stopPort()
		done <- errors.Join(err, <-portDone)
	}()
	l.eventually("a leader", func(*state.Snapshot) bool { return l.Leadership().Self })
	_, err := l.commits.apply(ctx, []byte{250, 1, 0})
	if err != nil {
		t.Fatal(err)
	}
	err = <-done
	if !errors.Is(err, state.ErrNewer) || !strings.Contains(err.Error(), "upgrade this server") {
		t.Errorf("Run returned %v, want ErrNewer with an upgrade hint", err)
	}
}

// The state halts before an entry that it cannot read. Raft continues, and must not get a snapshot.
func TestNoSnapshotAfterUnreadableEntry(t *testing.T) {
	m := &raftFSM{store: state.New(), fatal: make(chan error, 1)}
	text, err := state.Encode(&state.SetMeta{At: 1, Key: "k"})
	if err != nil {
		t.Fatal(err)
	}
	m.Apply(&raft.Log{Index: 1, Data: text})
	if _, err := m.Snapshot(); err != nil {
		t.Error(err)
	}
	m.ApplyBatch([]*raft.Log{{Index: 2, Data: text}, {Index: 3, Data: []byte{250, 1, 0}}, {Index: 4, Data: text}})
	if _, err := m.Snapshot(); !errors.Is(err, state.ErrNewer) {
		t.Errorf("Snapshot at index %d = %v, want ErrNewer", m.store.Snapshot().Index(), err)
	}
}

func TestSnapshotFromNewerVersionIsRejected(t *testing.T) {
	m := &raftFSM{store: state.New(), fatal: make(chan error, 1)}
	var b strings.Builder
	if err := state.New().Snapshot().Persist(&b); err != nil {
		t.Fatal(err)
	}
	text := []byte(b.String())
	at := slices.IndexFunc(text, func(c byte) bool { return c < ' ' }) // the version follows the magic string
	text[at] = 200
	if err := m.Restore(io.NopCloser(strings.NewReader(string(text)))); !errors.Is(err, state.ErrNewer) {
		t.Fatalf("Restore = %v, want ErrNewer", err)
	}
	if err := (&raftNode{fsm: m, logs: &handoverLog{LogStore: new(raftstore.LogStore)}}).watch(context.Background(), slog.New(slog.DiscardHandler)); !errors.Is(err, state.ErrNewer) {
		t.Errorf("watch = %v, want ErrNewer", err)
	}
}

func TestSecondAgentOnSameDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	startServer(t, dir)
	if _, err := raftstore.OpenLog(filepath.Join(dir, "raft.db"), time.Millisecond); err == nil || !strings.Contains(err.Error(), "another agent") {
		t.Errorf("second OpenLog = %v, want \"another agent\"", err)
	}
}

func TestSchedulingContinuesAfterFailedLeadershipTransfer(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	future := l.raftNode.raft.LeadershipTransfer() // there is no server to take over
	if err := future.Error(); err == nil || errors.Is(err, raft.ErrRaftShutdown) {
		t.Fatalf("leadership transfer = %v, want it to fail without a shutdown", err)
	}
	l.register(newJob("web", 1, 100))
	l.eventually("scheduling to resume", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 })
}

// The node is purged while an evaluation is blocked. That evaluation is retried whenever a node is
// added or removed.
func TestPurgedLiveNodeKeepsAllocs(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.register(newJob("web", 3, 400))
	before := activeAllocs(l.eventually("two running allocations and one queued", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 2 && noPendingEvals(sn) }), "web")
	for range 20 {
		_, err := l.Renew(t.Context(), &state.DeleteNode{At: time.Now().UnixNano(), ID: nodeID}, nodeWithCapacity(nodeID, 1000))
		l.must(err)
		after := activeAllocs(l.eventually("all to be planned", noPendingEvals), "web")
		if len(after) != 2 || after[0].ID != before[0].ID || after[1].ID != before[1].ID {
			t.Fatalf("allocations changed from %v to %v, want the same 2", before, after)
		}
	}
}

func TestEmptyGCWritesNothing(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.register(newJob("web", 1, 100))
	l.eventually("all planned", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 && noPendingEvals(sn) })
	l.signingKeys(1)
	before := l.Snapshot().Index()
	l.must(l.Collect(context.Background()))
	if after := l.Snapshot().Index(); after != before {
		t.Errorf("collecting nothing wrote entries %d to %d", before+1, after)
	}
	if got := len(activeAllocs(l.Snapshot(), "web")); got != 1 {
		t.Errorf("%d allocations after collecting, want 1", got)
	}
}
