package api

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// packedExample has three new allocations of two jobs.
func packedExample(t testing.TB) SelfAllocsResponse {
	var jobs []*cluster.Job
	for _, id := range []string{"a", "b"} {
		job, err := cluster.DecodeJob([]byte(`{"ID":"` + id + `","TaskGroups":[{"Name":"g","Tasks":[{"Name":"t","Driver":"docker"}]}]}`))
		if err != nil {
			t.Fatal(err)
		}
		jobs = append(jobs, job)
	}
	r := SelfAllocsResponse{Epoch: 2, Index: 9, IDs: []cluster.ID{{9}}, Standby: []cluster.ID{{1}}, Ineligible: true}
	for i := range 3 {
		a := &cluster.Allocation{ID: cluster.ID{byte(i + 1)}, EvalID: cluster.ID{5}, NodeID: cluster.ID{6}, DeploymentID: cluster.ID{7}, Job: jobs[i%2],
			NodeName: "n", TaskGroup: "g", CreateIndex: 3, ModifyIndex: 4, AllocModifyIndex: 4, CreateTime: 10, ModifyTime: 11, Index: int32(i)}
		r.IDs, r.Changed = append(r.IDs, a.ID), append(r.Changed, a)
	}
	a := r.Changed[1]
	a.Role, a.DesiredStatus, a.Ports = cluster.RoleCanary, cluster.DesiredStop, []cluster.AllocatedPort{{Label: "http", HostIP: "192.0.2.1", Value: 20000, To: 80}}
	a.Rare = &cluster.AllocationExtra{DesiredDescription: "stop", PreviousAllocation: cluster.ID{8},
		Reschedules: []cluster.RescheduleEvent{{RescheduleTime: 1}}, Grants: []cluster.Grant{{Task: "t", MemoryMaxMB: 500}}}
	return r
}

func pack(t testing.TB, r SelfAllocsResponse) []byte {
	pieces, err := r.Pack(func(job *cluster.Job) ([]byte, error) { return json.Marshal(job) })
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Join(pieces, nil)
}

func TestPackedAllocationsDecodeLikeTheirJSON(t *testing.T) {
	started := packedExample(t)
	started.Changed[0].TaskStates = []cluster.TaskState{{Name: "t", State: cluster.TaskRunning, StartedAt: 12}}
	for name, r := range map[string]SelfAllocsResponse{"new": packedExample(t), "started": started, "empty": {Index: 1, IDs: []cluster.ID{}}} {
		var got [2]*SelfAllocsResponse
		for i, packed := range []bool{false, true} { // servers up to 0.2.0 send JSON
			client := newTestClient(t, Config{}, func(w http.ResponseWriter, _ *http.Request) {
				if !packed {
					json.NewEncoder(w).Encode(r)
					return
				}
				w.Header().Set("Content-Type", PackedAllocsType)
				w.Write(pack(t, r))
			})
			var err error
			if got[i], err = client.OwnAllocations(t.Context(), cluster.ID{6}, Query{}); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if !reflect.DeepEqual(got[0], got[1]) {
			t.Errorf("%s: JSON gives %+v, the packed form %+v", name, got[0], got[1])
		}
	}
}

// Nodes and servers of different versions exchange this form, and a renamed field would be dropped
// silently. A new field may be added to the file.
func TestPackedFormIsStable(t *testing.T) {
	r := packedExample(t)
	r.Changed = r.Changed[1:2]
	a := r.Changed[0]
	a.Rare.Preemption, a.NetworkStatus = &cluster.Preemption{Victims: []cluster.ID{{3}}, Awaited: []cluster.ID{{4}}}, &cluster.AllocNetwork{Address: "192.0.2.2"}
	pieces, err := r.Pack(func(*cluster.Job) ([]byte, error) { return nil, nil })
	if err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if err := json.Indent(&got, append(pieces[1], '\n'), "", "  "); err != nil {
		t.Fatal(err)
	}
	if want, err := os.ReadFile("testdata/packed_allocs.json"); err != nil || got.String() != string(want) {
		t.Errorf("the form differs from testdata/packed_allocs.json (%v):\n%s", err, &got)
	}
}

func TestTruncatedPackedAllocationsAreRejected(t *testing.T) {
	body := pack(t, packedExample(t))
	for size := range len(body) {
		if _, err := unpackAllocs(body[:size], func([]byte) (*cluster.Job, error) { return nil, nil }); err == nil {
			t.Fatalf("%d of %d bytes were accepted", size, len(body))
		}
	}
}
