package web

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestHostAccessNeedsOperatorOrNodeSetting(t *testing.T) {
	const deploy = `namespace "default" { policy = "write" }`
	w := newACLTestAPI(t, map[string]string{"deployer": deploy, "operator": deploy + "\n" + `operator { policy = "write" }`})
	job := func(image, device string) string { // the claimed approval must be ignored
		return fmt.Sprintf(`{"Job": {"ID": "disk", "HostAccess": "approved", "TaskGroups": [{"Name": "g", "Tasks": [
			{"Name": "t", "Driver": "docker", "Config": {"image": %q, "devices": [{"host_path": %q}]}}]}]}}`, image, device)
	}
	const denied = "denied"
	expect := func(token, path, body string, want cluster.HostAccess) {
		t.Helper()
		response := w.doAs(HostIdentity{Standing: Remote}, token, "PUT", "/v1/job/disk"+path, body)
		got := cluster.HostAccess(response.Body.String())
		if response.Code == http.StatusOK {
			got = w.Snapshot().Job("default", "disk").HostAccess
		} else if response.Code == http.StatusForbidden && strings.Contains(string(got), "gives control of the host") {
			got = denied
		}
		if got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	expect("deployer", "", job("a", "/dev/sda"), denied)
	expect("deployer", "/plan", job("a", "/dev/sda"), denied)
	expect("operator", "", job("a", "/dev/sda"), cluster.HostAccessApproved) // version 0
	expect("deployer", "", job("a", "/dev/sda"), cluster.HostAccessApproved) // unchanged
	expect("deployer", "", job("b", "/dev/sda"), denied)
	expect("deployer", "", job("b", "${DEVICE}"), cluster.HostAccessRestricted) // version 1
	expect("deployer", "", job("b", "/dev/ttyUSB0"), "")
	expect("deployer", "/revert", `{"JobID": "disk", "JobVersion": 0}`, denied)
	expect("operator", "/revert", `{"JobID": "disk", "JobVersion": 1}`, cluster.HostAccessRestricted)

	const exec = `{"Job": {"ID": "disk", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "exec", "Config": {"command": "su"}}]}]}}`
	expect("deployer", "", exec, cluster.HostAccessRestricted)
	expect("operator", "", exec, "")

	stored := *w.Snapshot().JobVersion("default", "disk", 0)
	stored.HostAccess = "" // as release 0.3.0 stores it
	w.apply(&state.RegisterJob{At: 1, Job: &stored})
	expect("deployer", "", job("a", "/dev/sda"), "")

	node := &cluster.Node{ID: nodeID, Name: "n", Attributes: map[string]string{"driver.docker.privileged.enabled": "true"}}
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	expect("deployer", "", job("b", "/dev/sda"), cluster.HostAccessRestricted)
}

func TestAttachToApprovedJobNeedsMoreThanDeploy(t *testing.T) {
	const deploy = `namespace "default" { capabilities = ["submit-job"] }`
	w := newTestAPI(t)
	ordinary := w.populate("web")[0]
	job := *ordinary.Job.Spec()
	job.ID, job.HostAccess = "disk", cluster.HostAccessApproved
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, w.Time())
	w.apply(&state.RegisterJob{At: 1, Job: &job, Eval: &eval})
	approved := w.placeAlloc("disk", eval.ID)
	w.node = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	w.requireAuth(map[string]string{
		"reader": `namespace "default" { policy = "read" }`, "deployer": deploy,
		"exec": `namespace "default" { policy = "write" }`, "operator": deploy + "\n" + `operator { policy = "write" }`,
	})
	for token, want := range map[string][2]int{
		"unknown": {403, 403}, "reader": {403, 403}, "deployer": {200, 403}, "exec": {200, 200}, "operator": {200, 200},
	} {
		for i, alloc := range []*cluster.Allocation{ordinary, approved} {
			got := w.doAs(HostIdentity{Standing: Remote}, token, "GET", "/v1/client/allocation/"+alloc.ID.String()+"/attach", "")
			if got.Code != want[i] {
				t.Errorf("token %s, job %s: got %d %s, want %d", token, alloc.Job.ID, got.Code, got.Body, want[i])
			}
		}
	}
}
