package state

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// dump renders all saved and derived data of a snapshot. Two states are equal if and only if their
// dumps are.
func dump(t interface {
	Helper()
	Fatal(...any)
}, sn *Snapshot) string {
	t.Helper()
	var b bytes.Buffer
	fmt.Fprintf(&b, "index %d\n", sn.index)
	saved := *sn
	saved.index = 0
	if err := saved.Persist(&b); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(&b, "\nallocations %d\n", sn.allocCount)
	for id, number := range sn.nodeNumbers.All() {
		n := sn.nodes.At(number)
		twice := slices.SortedFunc(slices.Values(n.sharedPorts), func(a, b heldPort) int { return cmp.Or(cmp.Compare(a.address, b.address), cmp.Compare(a.port, b.port)) })
		fmt.Fprintf(&b, "node %s slots %v used %v ports %v %v twice %v changed %d %d\n", id.Short(), n.slots, n.used, n.ports, n.addressPorts, twice, n.changed, n.allocsChanged)
	}
	for _, number := range sn.jobNumbers.All() {
		j := sn.jobs.At(number)
		fmt.Fprintf(&b, "job %v slots %v groups %v living %d evals %v open %d deployments %v changed %v dirty %v\n",
			j.key, j.slots, j.groups, j.liveAllocs, j.evals, j.openEvals, j.deployments, j.changed, j.dirty)
		for _, v := range j.versions {
			fmt.Fprintf(&b, "  version %d/%d allocations %d newest %v\n", v.spec.CreateIndex, v.spec.Version, v.allocs, v.job == j.job)
		}
	}
	for job, launches := range sn.PeriodicJobs() {
		fmt.Fprintf(&b, "by the clock %v %+v\n", job.Key(), *launches)
	}
	for key := range sn.pending.All() {
		fmt.Fprintf(&b, "pending %v\n", key)
	}
	for key := range sn.blocked.All() {
		fmt.Fprintf(&b, "blocked %v\n", key)
	}
	for key := range sn.active.All() {
		fmt.Fprintf(&b, "active %v\n", key)
	}
	for key, entry := range sn.services.All() {
		fmt.Fprintf(&b, "service %v %v %d\n", key, entry.endpoints.Items(), sn.service(key, entry).Index)
	}
	return b.String()
}

// place commits allocations of the job's first group on the nodes, and returns their IDs.
func (s *testStore) place(job string, nodes ...uint32) []cluster.ID {
	s.t.Helper()
	var places []cluster.Placement
	for i, n := range nodes {
		places = append(places, cluster.Placement{NodeID: id(n), TaskGroup: "web", Index: int32(i),
			Ports: []cluster.AllocatedPort{{Label: "http", Value: 20000 + int32(i)}}})
	}
	r := s.plan(job, cluster.Plan{Places: places})
	if !r.IsComplete() {
		s.t.Fatalf("plan: %+v, want it complete", r)
	}
	var ids []cluster.ID
	for a := range s.Snapshot().AllocsByJob("default", job) {
		if a.CreateIndex == s.index {
			ids = append(ids, a.ID)
		}
	}
	return ids
}

// plan commits a plan for the job's current version, with a new evaluation that it completes.
func (s *testStore) plan(job string, p cluster.Plan) PlanResult {
	s.t.Helper()
	sn := s.Snapshot()
	p.Namespace, p.JobID = "default", job
	stored := sn.Job("default", job)
	if stored == nil {
		stored = testJob(job)
	}
	p.CreateIndex, p.Version = stored.CreateIndex, stored.Version
	if p.SnapshotIndex == 0 {
		p.SnapshotIndex = sn.Index()
	}
	eval := testEval(uint32(1000+s.index), stored)
	s.mustApply(&UpsertEvals{At: s.now, Evals: []cluster.Evaluation{*eval}})
	eval.Status = cluster.EvalComplete
	p.Eval = *eval
	return s.mustApply(&CommitPlan{At: s.now, Seed: [16]byte{8: byte(s.index), 9: byte(s.index >> 8)}, Plan: p})[0].Plan
}
