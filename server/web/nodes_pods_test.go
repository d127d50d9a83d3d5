package web

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestOldPodGetsCurrentTrafficOnItsOwnPorts(t *testing.T) {
	p := newKubeProject(t)
	release := func(n int, port string) *cluster.Job {
		manifests := shopRelease(n)
		manifests[2] = strings.Replace(manifests[2], "port: 80", "port: 80, targetPort: "+port, 1)
		p.deploy(manifests...)
		return p.Snapshot().Job("default", "web")
	}
	first, second := release(1, "8081"), release(2, "8082")
	before, _ := json.Marshal([]*cluster.Job{first, second})
	old := &cluster.Allocation{Job: first, TaskGroup: "web", ClientStatus: cluster.ClientRunning}
	got, _ := json.Marshal(withCurrentTraffic(old, second).Job)
	for _, pattern := range []string{"release-1", "=10.2.0.0/16", `"10.2.0.0/16"`, "!10.1.0.0/16", `"PortLabel":"8081"`, `"To":8081`, "!8082"} {
		if wanted, negated := strings.CutPrefix(pattern, "!"); strings.Contains(string(got), wanted) == negated {
			t.Errorf("want %s in\n%s", pattern, got)
		}
	}
	if after, _ := json.Marshal([]*cluster.Job{first, second}); string(after) != string(before) {
		t.Error("a stored job was modified")
	}
	recreated := *second
	recreated.CreateIndex++
	for name, job := range map[string]*cluster.Job{"purged": nil, "the same version": first, "recreated": &recreated} {
		if withCurrentTraffic(old, job) != old {
			t.Errorf("%s: the allocation has changed", name)
		}
	}
}
