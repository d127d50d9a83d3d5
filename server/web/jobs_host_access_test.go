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
