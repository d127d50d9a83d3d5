package web

import (
	"context"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestNodePortBelongsToOneAlias(t *testing.T) {
	w := newTestAPI(t)
	node := newNode(otherID, "two")
	node.Attributes = map[string]string{cluster.AttributeNetworks: "1", cluster.AttributeIngressPorts: "443/tcp"}
	if err := w.Register(context.Background(), node); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		job, alias, port string
		refused          bool
		want             string
	}{
		{"web", "web", "30080", false, ""},
		{"web", "renamed", "30080", false, ""},
		{"canary", "renamed", "30080", false, ""},
		{"blog", "blog", "30080", true, `node port 30080/tcp of alias \"blog\" already belongs to alias \"renamed\" of job \"canary\"`},
		{"blog", "blog", "443", false, `will not work on node two, where it is taken by its ingress`},
	} {
		body := nodePortJob(c.job, c.alias, c.port)
		for _, path := range []string{"/v1/job/" + c.job + "/plan", "/v1/job/" + c.job} {
			if got := w.do("PUT", path, body); (got.status != 200) != c.refused || !strings.Contains(strings.ReplaceAll(got.body, `\"`, `"`), strings.ReplaceAll(c.want, `\"`, `"`)) {
				t.Errorf("%s with alias %s: %d %s, want %q", path, c.alias, got.status, got.body, c.want)
			}
		}
	}
}

func nodePortJob(id, alias, port string) string {
	return `{"Job": {"ID": "` + id + `", "TaskGroups": [{"Name": "g", "Networks": [{"Mode": "bridge", "Attachments": [{"Name": "shop"}]}],
		"Aliases": [{"Name": "` + alias + `", "Ports": [{"Port": 80, "NodePorts": [` + port + `]}]}],
		"Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "true"}}]}]}}`
}

func TestOverlappingRegistrationsCannotBothGetNodePort(t *testing.T) {
	w := newTestAPI(t)
	w.handler.(*apiHandler).CheckTasks = func(job *cluster.Job) TaskProblems { // runs between the first check and the commit
		if job.ID == "slow" {
			if got := w.serve("PUT", "/v1/jobs", nodePortJob("fast", "fast", "30080")); got.Code != 200 {
				t.Errorf("first registration: %d %s", got.Code, got.Body)
			}
		}
		return TaskProblems{}
	}
	if got := w.serve("PUT", "/v1/jobs", nodePortJob("slow", "slow", "30080")); !strings.Contains(got.Body.String(), "already belongs to") {
		t.Errorf("second registration: %d %s, want a refusal", got.Code, got.Body)
	}
}
