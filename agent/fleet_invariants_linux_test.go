package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/gossip/gossiptest"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

var (
	fleetSeed  = flag.Uint64("fleet.seed", 0, "run the fleet simulations with this seed only")
	fleetHours = flag.Float64("fleet.hours", 0, "simulated hours per fleet")
	fleetLogs  = flag.String("fleet.logs", "", "directory for the logs of fleets that failed")
)

const fleetJobs = 6

// advance lets time pass and checks the invariants every second.
func (f *fleet) advance(d time.Duration) {
	for until := time.Now().Add(d); time.Now().Before(until); {
		<-time.After(min(time.Second, time.Until(until)))
		f.checkInvariants()
	}
}

// randomDuration returns a random duration below d.
func (f *fleet) randomDuration(d time.Duration) time.Duration {
	return time.Duration(f.rng.Int64N(int64(d)))
}

// checkInvariants checks what must hold at all times.
func (f *fleet) checkInvariants() {
	for _, n := range f.nodes {
		if n.agent != nil && n.agent.server != nil {
			f.checkState(n)
		}
		if n.agent != nil {
			f.checkDNS(n)
		}
	}
}

// checkState checks that servers have identical states at the same index, and that no undisturbed
// node is marked down.
func (f *fleet) checkState(n *fleetNode) {
	snapshot := n.agent.server.Snapshot()
	index := snapshot.Index()
	if n.checkedIndex != index {
		n.checkedIndex = index
		var text bytes.Buffer
		if err := snapshot.Persist(&text); err != nil {
			f.t.Fatal(err)
		}
		state := fleetState{n.name, sha256.Sum256(text.Bytes())}
		if other, known := f.states[index]; known && other.sum != state.sum {
			f.violation("state", "%s and %s have different states of index %d", n.name, other.server, index)
		}
		f.states[index] = state
	}
	if !n.isStable(fleetGrace) {
		return
	}
	for _, other := range f.nodes {
		known := snapshot.Node(other.id)
		if known == nil || known.Alive() || !other.isStable(fleetGrace) {
			continue
		}
		f.mu.Lock()
		marked := time.Unix(known.StatusUpdatedAt, 0).Sub(other.stableSince) > fleetGrace
		f.mu.Unlock()
		if marked || f.isStable() { // a node that was down recovers only when it reaches the leader
			f.violation("down "+other.name, "undisturbed node %s is %s on %s", other.name, known.Status, n.name)
		}
	}
}

// isStable reports whether all links and a quorum of servers have been up for fleetGrace.
func (f *fleet) isStable() bool {
	servers, quiet := 0, 0
	for _, n := range f.nodes {
		if n.role == pki.RoleServer {
			servers++
			if n.isStable(fleetGrace) {
				quiet++
			}
		}
	}
	return len(f.cut) == 0 && time.Since(f.healed) > fleetGrace && quiet > servers/2
}

// maxDeregistrationLead is how long a task may run after leaving DNS before it is signaled.
const maxDeregistrationLead = 2 * time.Second

// checkDNS checks that a service has endpoints on n while a reachable node has a stable task for
// it.
func (f *fleet) checkDNS(n *fleetNode) {
	for id := range f.jobs {
		endpoints, _ := n.agent.directory.Catalog().Service(cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: id})
		at := slices.IndexFunc(f.nodes, func(other *fleetNode) bool {
			return other.hasStableTask(id) && (other == n || other.isStable(fleetGrace) && n.isStable(fleetGrace))
		})
		if len(endpoints) > 0 || at < 0 {
			delete(n.missingSince, id)
			continue
		}
		if n.missingSince == nil {
			n.missingSince = map[string]time.Time{}
		}
		if since, known := n.missingSince[id]; !known {
			n.missingSince[id] = time.Now()
		} else if time.Since(since) > maxDeregistrationLead {
			f.violation("name "+id, "%s has no endpoints on %s, but %s runs it", id, n.name, f.nodes[at].name)
		}
	}
}

// hasStableTask reports whether the node has a task of the job that has run for a while and was not
// signaled.
func (n *fleetNode) hasStableTask(job string) bool {
	if n.agent == nil || n.agent.client == nil {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, task := range n.tasks {
		if task.job == job && task.isRunning() && time.Since(task.startedAt) > 15*time.Second && task.signaledAt.IsZero() {
			return true
		}
	}
	return false
}

// register submits a random version of a job through a random node.
func (f *fleet) register(id string) {
	job := (&simNode{rng: f.rng}).randomJob(id)
	group := &job.TaskGroups[0]
	service := cluster.DefaultService()
	service.Name = id
	group.Services = []cluster.Service{service}
	was := f.jobs[id]
	if was == nil {
		was = &fleetJob{candidates: []*cluster.Job{nil}}
	}
	limit := group.Count
	for _, before := range was.candidates {
		if before != nil {
			limit = max(limit, before.TaskGroups[0].Count)
		}
	}
	f.mu.Lock()
	running := 0
	for _, n := range f.nodes {
		running += n.runningTasks(id)
	}
	f.limit[id] = max(limit, running) + job.Update.MaxParallel
	f.mu.Unlock()
	f.write("register "+id, id, job, func(ctx context.Context, client *api.Client) error {
		_, err := client.RegisterJob(ctx, job, api.RegisterOptions{})
		return err
	})
}

// stop stops a job through a random node.
func (f *fleet) stop(id string) {
	purge := f.rng.IntN(2) == 0
	f.write(fmt.Sprintf("stop %s, purge %t", id, purge), id, nil, func(ctx context.Context, client *api.Client) error {
		_, err := client.DeregisterJob(ctx, id, purge, api.Query{})
		return err
	})
}

// write makes a change and records which versions of the job are possible afterwards.
func (f *fleet) write(what, id string, next *cluster.Job, change func(context.Context, *api.Client) error) {
	var via []*fleetNode
	for _, n := range f.nodes {
		if n.client != nil && (f.entryNode == nil || n == f.entryNode) {
			via = append(via, n)
		}
	}
	n := via[f.rng.IntN(len(via))]
	ctx, cancel := context.WithTimeout(f.t.Context(), 20*time.Second)
	defer cancel()
	start := time.Now()
	err := change(ctx, n.client)
	f.logEvent("%s through %s in %s: %v", what, n.name, time.Since(start), err)
	job := f.jobs[id]
	if job == nil {
		job = &fleetJob{candidates: []*cluster.Job{nil}}
		f.jobs[id] = job
	}
	if err == nil {
		job.candidates = nil
	} else if n.isStable(fleetGrace) && f.isStable() {
		f.violation("write "+n.name, "%s through undisturbed node %s: %v", what, n.name, err)
	}
	job.candidates = append(job.candidates, next)
}

// checkConverged describes a difference from the desired state, or returns "" if there is none.
func (f *fleet) checkConverged() string {
	var index uint64
	for _, n := range f.nodes {
		if n.agent.server == nil {
			continue
		}
		now := n.agent.server.Snapshot().Index()
		if index != 0 && now != index {
			return fmt.Sprintf("%s is at index %d, another at %d", n.name, now, index)
		}
		index = now
	}
	snapshot := f.nodes[0].agent.server.Snapshot()
	for _, n := range f.nodes {
		if node := snapshot.Node(n.id); n.isClient && (node == nil || node.Status != cluster.NodeStatusReady) {
			return fmt.Sprintf("%s is not ready", n.name)
		}
	}
	for eval := range snapshot.Evals() {
		if !eval.Done() {
			return fmt.Sprintf("evaluation %s of %s is %s", eval.ID, eval.JobID, eval.Status)
		}
	}
	for id, job := range f.jobs {
		now := snapshot.Job(cluster.DefaultNamespace, id)
		if !slices.ContainsFunc(job.candidates, func(may *cluster.Job) bool { return sameJob(may, now) }) {
			return id + " matches none of its possible versions"
		}
		if problem := f.checkJob(id, now); problem != "" {
			return problem
		}
	}
	return ""
}

// sameJob reports whether the stored job matches the wanted one.
func sameJob(want, now *cluster.Job) bool {
	if want == nil || now == nil || now.Stop {
		return want == nil && (now == nil || now.Stop)
	}
	a, b := want.TaskGroups[0], now.TaskGroups[0]
	return a.Count == b.Count && a.Tasks[0].Config["command"] == b.Tasks[0].Config["command"]
}

// checkJob describes how the job's tasks, allocations or endpoints differ from its count.
func (f *fleet) checkJob(id string, job *cluster.Job) string {
	want, tasks := 0, 0
	if job != nil && !job.Stop {
		want = job.TaskGroups[0].Count
	}
	for _, n := range f.nodes {
		tasks += n.runningTasks(id)
	}
	if tasks != want {
		return fmt.Sprintf("%d tasks of %s run, want %d", tasks, id, want)
	}
	running := 0
	for alloc := range f.nodes[0].agent.server.Snapshot().AllocsByJob(cluster.DefaultNamespace, id) {
		if alloc.ClientStatus == cluster.ClientRunning {
			running++
		}
	}
	if running != want {
		return fmt.Sprintf("%d allocations of %s are reported running, want %d", running, id, want)
	}
	for _, n := range f.nodes {
		endpoints, _ := n.agent.directory.Catalog().Service(cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: id})
		if len(endpoints) != want {
			return fmt.Sprintf("%s has %d endpoints of %s, want %d", n.name, len(endpoints), id, want)
		}
	}
	return ""
}

// awaitConvergence ends all faults and waits for the desired state.
func (f *fleet) awaitConvergence() {
	f.network.setLoss(0)
	f.network.setDelay(0)
	f.heal()
	var back []*fleetNode
	for _, n := range f.nodes {
		if n.agent == nil {
			n.recoverNode()
		}
		if !n.isStable(0) {
			back = append(back, n)
		}
	}
	f.disturb(false, back...)
	f.logEvent("all faults ended")
	start, last := time.Now(), ""
	for time.Since(start) < 15*time.Minute {
		f.advance(time.Second)
		if last = f.checkConverged(); last == "" {
			f.maxConvergence = max(f.maxConvergence, time.Since(start))
			f.logEvent("converged after %s", time.Since(start))
			return
		}
	}
	f.violation("settle", "a quarter of an hour after the last fault %s", last)
}

// close stops all agents and tasks, and fails if an agent logged an error.
func (f *fleet) close() {
	for _, n := range f.nodes {
		if n.stop != nil {
			n.stop()
		}
		for _, task := range n.tasks {
			n.exitTask(task, driver.Exit{})
		}
		if errors := strings.Count(n.log.String(), "level=ERROR"); errors > 0 {
			f.violation("log "+n.name, "%s logged %d errors", n.name, errors)
		}
	}
	<-time.After(20 * time.Second) // let memberlist's probes finish
}

// runFleet starts a fleet, runs the scenario, and checks that the fleet converges.
func runFleet(t *testing.T, seed uint64, servers, clients int, scenario func(f *fleet)) {
	path := tmpfsDir(t)
	var f *fleet
	defer func() {
		if f == nil {
			return
		}
		if t.Failed() {
			t.Logf("reproduce with -fleet.seed=%d", seed)
		}
		if *fleetLogs != "" {
			for _, n := range f.nodes {
				if err := os.WriteFile(filepath.Join(*fleetLogs, fmt.Sprintf("%d-%s.log", seed, n.name)), []byte(n.log.String()), 0o600); err != nil {
					t.Error(err)
				}
			}
		}
	}()
	gossiptest.Bubble(t, func(t *testing.T) {
		f = newFleet(t, seed, path, servers, clients)
		scenario(f)
		f.awaitConvergence()
		f.close()
	})
}

// Each of three servers is cut off for a minute, in turn.
func TestFleetSurvivesPartitionOfEachServer(t *testing.T) {
	testhost.Slow(t)
	runFleet(t, 1, 3, 0, func(f *fleet) {
		f.advance(30 * time.Second)
		for n := range fleetJobs {
			f.register(fmt.Sprintf("job-%d", n))
		}
		for _, n := range f.nodes {
			f.advance(time.Minute)
			f.logEvent("cut %s off", n.name)
			f.disturb(true, n)
			for _, other := range f.nodes {
				if other != n {
					f.cutLinks(fleetLink{n.host, other.host}, fleetLink{other.host, n.host})
				}
			}
			f.advance(time.Minute)
			f.heal()
			f.logEvent("healed")
			f.disturb(false, n)
		}
	})
}
