package web

import (
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestActingAsAnotherUserNeedsMoreThanExec(t *testing.T) {
	const write = `namespace "default" { policy = "write" }`
	w := newTestAPI(t)
	ordinary := w.populate("web")[0]
	job := *ordinary.Job.Spec()
	job.ID, job.HostAccess = "disk", cluster.HostAccessApproved
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, w.Time())
	w.apply(&state.RegisterJob{At: 1, Job: &job, Eval: &eval})
	approved := w.placeAlloc("disk", eval.ID)
	w.node = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	w.requireAuth(map[string]string{
		"exec": `namespace "default" { capabilities = ["alloc-exec"] }`, "deployer": `namespace "default" { capabilities = ["submit-job"] }`,
		"writer": write, "operator": write + "\n" + `operator { policy = "write" }`,
	})
	for token, want := range map[string][2]int{
		"unknown": {403, 403}, "exec": {403, 403}, "deployer": {403, 403}, "writer": {200, 403}, "operator": {200, 200},
	} {
		for _, route := range []api.Route{api.AllocCommandAs, api.AllocCopyFrom, api.AllocCopyTo, api.AllocContainerPath} {
			for i, alloc := range []*cluster.Allocation{ordinary, approved} {
				if got := w.doAs(HostIdentity{Standing: Remote}, token, "GET", route.URL(alloc.ID.String()), ""); got.Code != want[i] {
					t.Errorf("token %s, job %s, %s: got %d %s, want %d", token, alloc.Job.ID, route.Path, got.Code, got.Body, want[i])
				}
			}
		}
	}
}
