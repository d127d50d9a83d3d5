package state

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// dataJob returns a job that uses the volume "data".
func dataJob(name string) *cluster.Job {
	job := testJob(name)
	job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"d": {Name: "d", Type: "host", Source: "data", AccessMode: "single-node-writer"}}
	return job
}

// placeWithClaim places a job's first allocation with a claim on the volume.
func (s *testStore) placeWithClaim(job string, node uint32, volume cluster.ID) cluster.ID {
	s.t.Helper()
	s.plan(job, cluster.Plan{Places: []cluster.Placement{{NodeID: id(node), TaskGroup: "web", Claims: map[string]cluster.ID{"data": volume}}}})
	for a := range s.Snapshot().AllocsByJob("default", job) {
		if a.CreateIndex == s.index {
			return a.ID
		}
	}
	s.t.Fatal("nothing was placed")
	return cluster.ID{}
}

func (s *testStore) wantErrorContaining(c Command, code cluster.Code, want string) {
	s.t.Helper()
	if err := s.tryApply(c)[0].Err; cluster.CodeOf(err) != code || !strings.Contains(err.Error(), want) {
		s.t.Errorf("%s: %v, want %q", c.kind(), err, want)
	}
}

func TestVolumeInUseCannotBeDeleted(t *testing.T) {
	s := newTestStore(t)
	s.mustApply(&RegisterNode{At: s.now, Node: testNode(1)}, &UpsertNamespace{At: s.now, Namespace: &cluster.Namespace{Name: "shop"}})
	data := cluster.Volume{ID: id(300), Namespace: "default", Name: "data", NodeID: id(1), State: cluster.VolumeReady}
	s.mustApply(&UpsertVolume{At: s.now, Volume: &data})
	twin, far := data, data
	twin.ID, far.ID, far.Namespace = id(301), id(302), "shop"
	s.wantErrorContaining(&UpsertVolume{At: s.now, Volume: &data}, cluster.CodeConflict, "it was modified concurrently")
	s.wantErrorContaining(&UpsertVolume{At: s.now, Volume: &twin}, cluster.CodeRejected, "its node already has a volume with that name")
	s.mustApply(&UpsertVolume{At: s.now, Volume: &far})
	s.wantErrorContaining(&DeleteNamespace{At: s.now, Name: "shop"}, cluster.CodeRejected, `it has volumes, such as "data"`)
	s.mustApply(&DeleteVolume{At: s.now, ID: far.ID}, &DeleteNamespace{At: s.now, Name: "shop"})

	s.mustApply(&RegisterJob{At: s.now, Job: dataJob("db")})
	alloc := s.placeWithClaim("db", 1, data.ID)
	s.wantErrorContaining(&DeleteVolume{At: s.now, ID: data.ID}, cluster.CodeRejected, `of job "db" uses it: stop the job first`)
	s.mustApply(&ReportAllocs{At: s.now, Updates: []cluster.AllocUpdate{{ID: alloc, ClientStatus: cluster.ClientComplete}}})
	s.mustApply(&DeleteVolume{At: s.now, ID: data.ID})
	if claims := slices.Collect(s.Snapshot().VolumeClaims()); len(claims) > 0 {
		t.Errorf("remaining claims = %+v, want none", claims)
	}
	s.wantErrorContaining(&DeleteVolume{At: s.now, ID: data.ID}, cluster.CodeNotFound, "volume not found")
}

// A claim is removed only by a purge or by its own deletion.
func TestClaimsStayUntilJobIsPurged(t *testing.T) {
	s := newTestStore(t)
	s.mustApply(&RegisterNode{At: s.now, Node: testNode(1)}, &RegisterNode{At: s.now, Node: testNode(2)}, &RegisterJob{At: s.now, Job: dataJob("db")})
	claim := func() *cluster.VolumeClaim {
		for c := range s.Snapshot().ClaimsOfJob(testJob("db")) {
			return c
		}
		return nil
	}
	alloc := s.placeWithClaim("db", 1, cluster.ID{})
	first := claim()
	if first == nil || first.NodeID != id(1) || !first.VolumeID.IsZero() || first.VolumeName != "data" {
		t.Fatalf("got %+v, want a claim of data on node 1", first)
	}
	s.mustApply(&ReportAllocs{At: s.now, Updates: []cluster.AllocUpdate{{ID: alloc, ClientStatus: cluster.ClientComplete}}})
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "db"})
	s.mustApply(&GC{At: s.now, Allocs: []cluster.ID{alloc}, Evals: evalsOf(s), Jobs: []cluster.JobKey{{Namespace: "default", ID: "db"}}})
	if s.Snapshot().Job("default", "db") != nil || claim() != first {
		t.Fatalf("claim after the job was collected = %+v, want it kept", claim())
	}
	s.mustApply(&DeleteVolumeClaim{At: s.now, ID: first.ID})
	s.wantErrorContaining(&DeleteVolumeClaim{At: s.now, ID: first.ID}, cluster.CodeNotFound, "claim not found")
	s.mustApply(&RegisterJob{At: s.now, Job: dataJob("db")})
	alloc = s.placeWithClaim("db", 2, cluster.ID{})
	if c := claim(); c.NodeID != id(2) {
		t.Fatalf("got %+v, want a claim on node 2", c)
	}
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "db", Purge: true})
	if claim() == nil {
		t.Error("the claim of a purged job was released while its allocation runs")
	}
	s.mustApply(&ReportAllocs{At: s.now, Updates: []cluster.AllocUpdate{{ID: alloc, ClientStatus: cluster.ClientComplete}}})
	if claim() != nil {
		t.Error("the claim outlived the purged job and its allocations")
	}
}

func evalsOf(s *testStore) (ids []cluster.ID) {
	for eval := range s.Snapshot().Evals() {
		ids = append(ids, eval.ID)
	}
	return ids
}

// A restore does not roll back the nodes' disks.
func TestReplaceStateKeepsCurrentVolumes(t *testing.T) {
	s := newTestStore(t)
	v := func(n uint32, name, namespace string) *cluster.Volume {
		return &cluster.Volume{ID: id(n), Namespace: namespace, Name: name, NodeID: id(1)}
	}
	s.mustApply(&UpsertVolume{At: s.now, Volume: v(300, "data", "default")}, &UpsertVolume{At: s.now, Volume: v(301, "old", "default")})
	saved := save(t, s.Store).Bytes()
	s.mustApply(&DeleteVolume{At: s.now, ID: id(300)}, &UpsertVolume{At: s.now, Volume: v(302, "data", "default")})
	s.mustApply(&UpsertNamespace{At: s.now, Namespace: &cluster.Namespace{Name: "shop"}}, &UpsertVolume{At: s.now, Volume: v(303, "new", "shop")})
	s.mustApply(&ReplaceState{At: s.now, Name: "one", Parts: s.putParts("one", saved, 1<<20)})
	var got []string
	for v := range s.Snapshot().Volumes(cluster.AllNamespaces) {
		got = append(got, v.Name+" "+v.ID.String()[:8])
	}
	slices.Sort(got)
	if want := []string{"data " + id(302).Short(), "new " + id(303).Short(), "old " + id(301).Short()}; !slices.Equal(got, want) || s.Snapshot().Namespace("shop") == nil {
		t.Errorf("%q, want %q", got, want)
	}
}
