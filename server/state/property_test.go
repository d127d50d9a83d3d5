package state

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
)

// commandGenerator draws random commands. Most are valid, because they are based on the current
// state.
type commandGenerator struct {
	t      *rapid.T
	sn     *Snapshot
	now    int64
	nextID uint32 // counter for new IDs
}

func (g *commandGenerator) pick(label string, n int) int {
	return rapid.IntRange(0, n-1).Draw(g.t, label)
}

func (g *commandGenerator) flip(label string) bool { return rapid.Bool().Draw(g.t, label) }

func (g *commandGenerator) newID() cluster.ID {
	g.nextID++
	return id(10_000 + g.nextID)
}

func (g *commandGenerator) nodeID() cluster.ID { return id(uint32(1 + g.pick("node", 4))) }

func (g *commandGenerator) jobID() string { return []string{"a", "b", "c"}[g.pick("job", 3)] }

func (g *commandGenerator) job() *cluster.Job {
	job := testJob(g.jobID())
	job.Namespace = []string{"default", "default", "other"}[g.pick("namespace", 3)]
	job.Priority = 50 + g.pick("priority", 3)
	job.Type = []string{cluster.JobTypeService, cluster.JobTypeSystem}[g.pick("type", 8)/7]
	second := job.TaskGroups[0]
	second.Name = "second"
	job.TaskGroups = append(job.TaskGroups, second)
	return job
}

func (g *commandGenerator) eval(job *cluster.Job) *cluster.Evaluation {
	eval := *testEval(0, job)
	eval.ID = g.newID()
	return &eval
}

func sample[T any](w *commandGenerator, label string, all []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(T) bool { return rapid.IntRange(0, 3).Draw(w.t, label) == 0 })
}

func (g *commandGenerator) allocs() []*cluster.Allocation {
	return sample(g, "alloc", slices.Collect(g.sn.Allocs()))
}

// command returns a command that a leader might propose. Job changes are subject to namespace
// rules, unless the leader has not seen the rules yet.
func (g *commandGenerator) command() Command {
	c := g.proposal()
	if g.pick("heard", 8) == 0 {
		return c
	}
	return g.sn.WrapForAdmission(c)
}

func (g *commandGenerator) proposal() Command {
	switch g.pick("command", 25) {
	case 0, 1:
		job := g.job()
		return &RegisterJob{At: g.now, RequestID: []string{"", "r1", "r2"}[g.pick("request", 3)], Job: job, Eval: g.eval(job),
			EnforceIndex: g.pick("enforce", 5) == 0, Source: &Submission{Source: "text"}}
	case 2:
		job := g.job()
		if g.pick("template", 3) == 0 {
			job = templateJob("p")
		}
		return &DeregisterJob{At: g.now, Namespace: job.Namespace, ID: job.ID, Purge: g.flip("purge"), Eval: g.eval(job)}
	case 3, 4, 5, 6:
		return g.plan()
	case 7, 8:
		return g.report()
	case 9:
		c := &StopAllocs{At: g.now}
		for _, a := range g.allocs() {
			if g.flip("stop") {
				c.Stops = append(c.Stops, cluster.Stop{ID: a.ID, Description: "asked", Lost: g.flip("lost")})
			}
		}
		return c
	case 10, 11:
		return g.node()
	case 12:
		return g.deployments()
	case 13:
		if g.flip("delete") {
			return &DeleteNamespace{At: g.now, Name: "other"}
		}
		return &UpsertNamespace{At: g.now, Namespace: &cluster.Namespace{Name: "other", Quota: []string{"", "small"}[g.pick("quota", 2)]}}
	case 14:
		if g.flip("quota") {
			return &SetMeta{At: g.now, Key: "quota/small", Value: []byte(`{"Limits": [{"RegionLimit": {"Instances": 3}}]}`)}
		}
		if g.flip("swap") {
			return &SwapMeta{At: g.now, Swaps: []MetaSwap{{Key: g.jobID(), Old: []byte(g.jobID()), New: []byte(g.jobID())}, {Key: "new", New: []byte{1}}}}
		}
		return &SetMeta{At: g.now, Key: g.jobID(), Value: []byte(g.jobID()), Create: g.flip("create")}
	case 15, 16, 17:
		return g.launch()
	case 18:
		return g.scale()
	case 19:
		return g.mark()
	case 20:
		return &NumberAllocs{At: g.now, Key: [16]byte{1 + byte(g.pick("key", 3))}, Epoch: uint64(g.pick("epoch", 2))}
	case 21:
		return g.restore()
	case 22, 23:
		return g.volume()
	}
	return g.reap()
}

// volume returns a command that changes a volume, or deletes it or a claim.
func (g *commandGenerator) volume() Command {
	for claim := range g.sn.VolumeClaims() {
		if g.pick("free", 4) == 0 {
			return &DeleteVolumeClaim{At: g.now, ID: claim.ID}
		}
	}
	v := &cluster.Volume{ID: id(uint32(500 + g.pick("volume", 3))), Namespace: []string{"default", "other"}[g.pick("namespace", 2)], Name: "data", NodeID: g.nodeID()}
	old := g.sn.Volume(v.ID)
	if old == nil {
		return &UpsertVolume{At: g.now, Volume: v}
	}
	if g.flip("delete") {
		return &DeleteVolume{At: g.now, ID: v.ID}
	}
	return &UpsertVolume{At: g.now, Volume: v, Seen: old.ModifyIndex - uint64(g.pick("stale", 5)/4)}
}

// restore returns a command that uploads the current state, or restores an uploaded one.
func (g *commandGenerator) restore() Command {
	if len(g.sn.Parts()) > 0 {
		return &ReplaceState{At: g.now, Name: "kept", Parts: 1, Keep: []string{g.jobID()}}
	}
	var saved bytes.Buffer
	if err := g.sn.Persist(&saved); err != nil {
		panic(err)
	}
	return PutPart(g.now, "kept", 0, saved.Bytes())
}

// launch returns a command that registers a periodic job, or launches it on schedule or manually.
func (g *commandGenerator) launch() Command {
	parent := g.sn.Job("default", "p")
	if parent == nil || g.pick("register", 4) == 0 {
		job := templateJob("p")
		job.Priority = 50 + g.pick("priority", 2)
		job.Periodic.Specs = []string{"@daily", "@hourly"}[:1+g.pick("crons", 2)]
		job.Periodic.Enabled = g.pick("rests", 4) > 0
		return &RegisterJob{At: g.now, Job: job}
	}
	slot := int64(g.pick("slot", 4))
	c := &LaunchJob{At: g.now, RequestID: []string{"", "l1"}[g.pick("request", 2)], Namespace: "default", ParentID: "p", CreateIndex: parent.CreateIndex}
	if g.flip("by the clock") {
		launches := *g.sn.Launches("default", "p")
		launches.Ran, launches.Last = []cluster.SlotRange{{From: slot, To: slot}}, slot
		launches.Index -= uint64(g.pick("stale", 5) / 4)
		c.Launches = &launches
	}
	if g.pick("skip", 4) > 0 {
		c.Job = parent.PeriodicLaunch(slot)
		c.Job.DispatchIdempotencyToken = []string{"", "once"}[g.pick("token", 2)]
		c.Eval = g.eval(c.Job)
	}
	return c
}

func (g *commandGenerator) scale() Command {
	job := g.job()
	c := &ScaleJob{At: g.now, RequestID: []string{"", "s1"}[g.pick("request", 2)], Namespace: job.Namespace, ID: job.ID,
		Group: []string{"web", "second", "none"}[g.pick("group", 3)], Event: cluster.ScalingEvent{Message: "why"}}
	if stored := g.sn.Job(job.Namespace, job.ID); stored != nil {
		c.JobModifyIndex = stored.JobModifyIndex
	}
	if g.flip("change") {
		c.Event.Count, c.Eval = new(int64(g.pick("count", 3))), g.eval(job)
	}
	return c
}

func (g *commandGenerator) mark() Command {
	if g.pick("what", 4) == 0 {
		return &SetMeta{At: g.now, Key: MetaTrackedVersions, Value: []byte{'1' + byte(g.pick("tracked", 3))}}
	}
	job := g.job()
	c := &MarkVersion{At: g.now, Version: JobVersion{Namespace: job.Namespace, ID: job.ID}}
	if versions := g.sn.JobVersions(job.Namespace, job.ID); len(versions) > 0 {
		v := versions[g.pick("version", len(versions))]
		c.Version.CreateIndex, c.Version.Version = v.CreateIndex, v.Version
	}
	switch g.pick("mark", 3) {
	case 0:
		c.Stable = new(g.flip("stable"))
	case 1:
		c.Tag = &cluster.JobVersionTag{Name: g.jobID(), Description: "why"}
	case 2:
		c.Untag = true
	}
	return c
}

func (g *commandGenerator) plan() Command {
	pending := slices.Collect(g.sn.PendingEvals())
	if len(pending) == 0 {
		job := g.job()
		return &UpsertEvals{At: g.now, Evals: []cluster.Evaluation{*g.eval(job)}}
	}
	eval := *pending[g.pick("eval", len(pending))]
	eval.Status = []string{cluster.EvalComplete, cluster.EvalBlocked, cluster.EvalFailed}[g.pick("status", 3)]
	eval.QueuedAllocations = map[string]int{"web": g.pick("queued", 3)}
	p := cluster.Plan{Namespace: eval.Namespace, JobID: eval.JobID, SnapshotIndex: g.sn.Index(), Eval: eval}
	var deployment cluster.ID
	if job := g.sn.Job(eval.Namespace, eval.JobID); job != nil {
		p.CreateIndex, p.Version = job.CreateIndex, job.Version
		if g.flip("deploy") {
			deployment = g.newID()
			p.Deployments = []cluster.Deployment{{ID: deployment, Namespace: job.Namespace, JobID: job.ID, JobCreateIndex: job.CreateIndex,
				Status: cluster.DeploymentRunning, TaskGroups: map[string]cluster.DeploymentGroup{"web": {DesiredTotal: 3}, "second": {}}}}
		}
	}
	for _, a := range sample(g, "alloc", slices.Collect(g.sn.AllocsByJob(eval.Namespace, eval.JobID))) {
		switch g.pick("fate", 6) {
		case 0:
			p.Stops = append(p.Stops, cluster.Stop{ID: a.ID, Description: "plan", Lost: g.flip("lost")})
		case 1:
			p.Updates = append(p.Updates, cluster.Update{ID: a.ID, DeploymentID: deployment})
		case 2:
			p.Waits = append(p.Waits, cluster.Wait{ID: a.ID, FollowupEvalID: g.newID()})
		case 4:
			p.Unknown = append(p.Unknown, a.ID)
		case 3:
			p.Stops = append(p.Stops, cluster.Stop{ID: a.ID})
			p.Places = append(p.Places, g.placement(a.ID, deployment))
		}
	}
	for range g.pick("places", 5) {
		p.Places = append(p.Places, g.placement(cluster.ID{}, deployment))
	}
	if p.CreateIndex == 0 {
		p.Places, p.Updates = nil, nil
	}
	seed := [16]byte{}
	copy(seed[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(g.t, "seed"))
	return &CommitPlan{At: g.now, Seed: seed, Plan: p}
}

func (g *commandGenerator) placement(previous, deployment cluster.ID) cluster.Placement {
	var claims map[string]cluster.ID
	if g.pick("claims", 4) == 0 {
		claims = map[string]cluster.ID{"data": {}, "logs": id(500)}
	}
	return cluster.Placement{Claims: claims, NodeID: g.nodeID(), TaskGroup: []string{"web", "second"}[g.pick("group", 2)], Index: int32(g.pick("index", 3)),
		KeepVersion: g.flip("keep"), Previous: previous, DeploymentID: deployment,
		Ports: []cluster.AllocatedPort{{Label: "http", Value: int32(20000 + g.pick("port", 3))}}}
}

func (g *commandGenerator) report() Command {
	c := &ReportAllocs{At: g.now}
	for _, a := range g.allocs() {
		u := cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientStatus(g.pick("status", 4)), Passing: uint64(g.pick("passing", 2)),
			Health: cluster.HealthStatus(g.pick("health", 3)), HealthTime: g.now}
		if g.flip("tasks") {
			u.TaskStates = deadTaskStates(g.pick("code", 2))
		}
		c.Updates = append(c.Updates, u)
	}
	c.Updates = append(c.Updates, cluster.AllocUpdate{ID: id(77)})
	return c
}

func (g *commandGenerator) node() Command {
	switch g.pick("node command", 8) {
	case 0:
		return &NodeStatus{At: g.now, ID: g.nodeID(), Status: []string{cluster.NodeStatusReady, cluster.NodeStatusDown, cluster.NodeStatusDisconnected}[g.pick("up", 3)],
			Event: &cluster.NodeEvent{Message: "status"}}
	case 1:
		return &NodeEligibility{At: g.now, ID: g.nodeID(), Eligibility: []string{cluster.NodeEligible, cluster.NodeIneligible}[g.pick("open", 2)]}
	case 2:
		return &DeleteNode{At: g.now, ID: g.nodeID()}
	case 3:
		return g.drain()
	case 4:
		c := &EndDrain{At: g.now, ID: g.nodeID(), Event: &cluster.NodeEvent{Message: "done"}}
		if n := g.sn.Node(c.ID); n != nil && g.flip("as it was") {
			c.ModifyIndex = n.ModifyIndex
		}
		return c
	}
	n := testNode(uint32(1 + g.pick("node", 4)))
	n.Name = fmt.Sprint("node", g.pick("name", 2))
	return &RegisterNode{At: g.now, Node: n}
}

func (g *commandGenerator) drain() Command {
	c := &DrainNode{At: g.now, ID: g.nodeID(), MarkEligible: g.flip("open"), Event: &cluster.NodeEvent{Message: "drain"}}
	if g.flip("on") {
		c.Spec = &cluster.DrainSpec{Deadline: time.Duration(g.pick("deadline", 3)-1) * time.Hour, IgnoreSystemJobs: g.flip("system")}
		c.Meta = map[string]string{g.jobID(): "why"}
	}
	return c
}

func (g *commandGenerator) deployments() Command {
	c := &UpsertDeployments{At: g.now}
	for d := range g.sn.ActiveDeployments() {
		next := *d
		next.Status = []string{cluster.DeploymentRunning, cluster.DeploymentSuccessful, cluster.DeploymentFailed}[g.pick("status", 3)]
		c.Deployments = append(c.Deployments, next)
		c.StableJob = &JobVersion{d.Namespace, d.JobID, d.JobCreateIndex, d.JobVersion}
	}
	return c
}

func (g *commandGenerator) reap() Command {
	c := &GC{At: g.now}
	for _, a := range g.allocs() {
		c.Allocs = append(c.Allocs, a.ID)
	}
	for eval := range g.sn.Evals() {
		c.Evals = append(c.Evals, eval.ID)
	}
	for d := range g.sn.Deployments() {
		c.Deployments = append(c.Deployments, d.ID)
	}
	for n := range g.sn.Nodes() {
		c.Nodes = append(c.Nodes, n.ID)
	}
	c.Jobs = []cluster.JobKey{{Namespace: "default", ID: g.jobID()}, {Namespace: "other", ID: g.jobID()}, {Namespace: "default", ID: "p/periodic-1"}}
	return c
}

// The same log yields the same state however it is applied: entry by entry, in batches, twice, or
// with a save and restore in the middle, which rebuilds all derived data.
func TestSameLogYieldsSameState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &commandGenerator{t: t, now: 1_700_000_000e9}
		plain, twice, moved, batched := New(), New(), New(), New()
		length := rapid.IntRange(1, 40).Draw(t, "length")
		half := rapid.IntRange(0, length).Draw(t, "half")
		var log []Entry
		for i := range length {
			w.sn, w.now = plain.Snapshot(), w.now+int64(rapid.IntRange(0, 400).Draw(t, "pause"))*1e9
			var commands []Command
			for range 1 + w.pick("commands", 2) {
				commands = append(commands, w.command())
			}
			entry, err := Encode(commands...)
			if err != nil {
				t.Fatal(err)
			}
			log = append(log, Entry{uint64(10 + i*3), entry})
			results, err := plain.Apply(log[i].Index, entry)
			if err != nil || len(results) != len(commands) {
				t.Fatal(err, results)
			}
			for range 2 {
				twice.Apply(log[i].Index, entry)
			}
			if i == half {
				moved = saveAndRestore(t, moved)
			}
			moved.Apply(log[i].Index, entry)
		}
		batched.ApplyBatch(log[:half])
		batched.ApplyBatch(log[half:])
		want := plainDump(t, plain)
		for name, other := range map[string]*Store{"twice": twice, "moved": moved, "batched": batched, "restored": saveAndRestore(t, plain)} {
			if got := plainDump(t, other); got != want {
				t.Fatalf("%s:\n%s\nwant\n%s", name, got, want)
			}
		}
		checkInvariants(t, plain.Snapshot())
	})
}

// checkInvariants checks the invariants of the state.
func checkInvariants(t *rapid.T, sn *Snapshot) {
	short := map[string]bool{}
	for a := range sn.Allocs() {
		if short[a.ID.Short()] {
			t.Fatalf("two allocations have the short ID %s", a.ID.Short())
		}
		short[a.ID.Short()] = true
		if sn.Alloc(a.ID) != a || a.Group() == nil || sn.JobVersion(a.Namespace(), a.JobID(), a.Job.Version) == nil && sn.Job(a.Namespace(), a.JobID()) != nil &&
			sn.Job(a.Namespace(), a.JobID()).CreateIndex == a.Job.CreateIndex {
			t.Fatalf("allocation %s has lost its job", a.ID)
		}
		if a.ClientStatus.Terminal() && a.Passing != 0 {
			t.Fatalf("terminal allocation %s has passing services", a.ID)
		}
	}
	for n := range sn.Nodes() {
		if last := n.LastDrain; n.DrainStrategy != nil && (n.Ready() || last == nil || last.Status != cluster.DrainStatusDraining) {
			t.Fatalf("node %s is being drained, but it is %s, its last drain %+v", n.Name, n.SchedulingEligibility, last)
		}
	}
	for job, launches := range sn.PeriodicJobs() {
		if launches == nil || !job.IsPeriodicActive() || sn.Job(job.Namespace, job.ID) != job {
			t.Fatalf("%s is scheduled with history %+v, want a current, active periodic job with a history", job.ID, launches)
		}
	}
	for key := range sn.services.All() {
		if service := sn.Service(key.namespace, key.name); service.endpoints.Len() == 0 {
			t.Fatalf("service %v has no endpoint", key)
		}
	}
	for t, index := range sn.tables {
		if index.changed > sn.index || index.removed > index.changed {
			panic(fmt.Sprintf("table %d has indexes %v", t, index))
		}
	}
}

func saveAndRestore(t *rapid.T, s *Store) *Store {
	var saved bytes.Buffer
	if err := s.Snapshot().Persist(&saved); err != nil {
		t.Fatal(err)
	}
	next := New()
	if err := next.Restore(&saved); err != nil {
		t.Fatal(err)
	}
	return next
}

func plainDump(t *rapid.T, s *Store) string { return dump(t, s.Snapshot()) }
