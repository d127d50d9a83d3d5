package web

import (
	"strings"
	"testing"
)

func TestMemoryQuotaRefusesUnlimitedTasks(t *testing.T) {
	const job = `{"Job": {"ID": "web", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "docker", "Config": {"image": "web", "memory_hard_limit": -1}}]}]}}`
	w := newTestAPI(t)
	w.mustDo("PUT", "/v1/quota/q", `{"Limits": [{"RegionLimit": {"Instances": 5}}]}`)
	w.mustDo("PUT", "/v1/namespace/shop", `{"Quota": "q"}`)
	w.mustDo("PUT", "/v1/jobs?namespace=shop", job)
	w.mustDo("PUT", "/v1/jobs?namespace=shop", strings.Replace(job, "-1", "512", 1))
	w.mustDo("PUT", "/v1/quota/q", `{"Limits": [{"RegionLimit": {"MemoryMB": 4096}}]}`)
	for path, body := range map[string]string{"/v1/jobs": job, "/v1/job/web/plan": job, "/v1/validate/job": job, "/v1/job/web/revert": `{"JobID": "web", "JobVersion": 0}`} {
		if got := w.do("PUT", path+"?namespace=shop", body); !strings.Contains(got.body, "give the task a memory limit") {
			t.Errorf("%s: %d %s, want \"give the task a memory limit\"", path, got.status, got.body)
		}
	}
}
