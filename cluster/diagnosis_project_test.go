package cluster

import (
	"slices"
	"strings"
	"testing"
)

func TestRemediesNameComposeKeys(t *testing.T) {
	for _, c := range []struct {
		code      CauseCode
		hardLimit any
		want      string
	}{
		{CauseOutOfMemory, nil, "mem_limit (or deploy.resources.limits.memory) in the Compose file: 128m instead of 64m"},
		{CauseOutOfMemory, 500.0, "1000m instead of 500m"},
		{CauseOutOfMemory, -1, "mem_reservation"},
		{CauseImageMissing, nil, "image or build in the Compose file"},
		{CauseStartFailed, nil, "`cluster compose up`"},
		{CausePortTaken, nil, "ports in the Compose file"},
	} {
		task := Task{Name: "db", Config: map[string]any{"memory_hard_limit": c.hardLimit}, Resources: Resources{MemoryMB: 64}}
		job := &Job{Meta: map[string]string{MetaComposeProject: "shop"}, TaskGroups: []TaskGroup{{Name: "db", Tasks: []Task{task}}}}
		cause := Cause{Code: c.code, Task: "db"}
		(&DiagnosisInput{Job: job}).addRemedies(&Allocation{Job: job, TaskGroup: "db"}, &cause)
		if got := cause.Remedies[0].Text; !strings.Contains(got, c.want) {
			t.Errorf("%s: remedy = %q, want %q in it", c.code, got, c.want)
		}
	}
}

func TestRemediesNameManifestFields(t *testing.T) {
	for code, want := range map[CauseCode]string{
		CauseOutOfMemory:  "resources.limits.memory in the manifest: 128Mi instead of 64Mi",
		CauseImageMissing: "imagePullSecrets",
		CauseStartFailed:  "`cluster kube apply`",
		CausePortTaken:    "hostPort",
	} {
		job := &Job{Meta: map[string]string{MetaComposeProject: "kube.shop", MetaKubeObject: "deployment/db"},
			TaskGroups: []TaskGroup{{Name: "db", Tasks: []Task{{Name: "db", Resources: Resources{MemoryMB: 64}}}}}}
		cause := Cause{Code: code, Task: "db"}
		(&DiagnosisInput{Job: job}).addRemedies(&Allocation{Job: job, TaskGroup: "db"}, &cause)
		if got := cause.Remedies[0].Text; !strings.Contains(got, want) {
			t.Errorf("%s: remedy = %q, want %q in it", code, got, want)
		}
	}
}

func TestDriverFailure(t *testing.T) {
	node := func(state DriverState) *Node {
		return &Node{Name: "a", Status: NodeStatusReady, SchedulingEligibility: NodeEligible, Drivers: map[string]DriverState{"docker": state}}
	}
	nodes := []*Node{{}, node(DriverState{HealthDescription: "stopped"}), node(DriverState{Healthy: true})}
	for i, want := range []string{"", `driver "docker" is unavailable on node a: stopped`, ""} {
		if got := DriverFailure(slices.Values(nodes[:i+1]), "docker"); got != want {
			t.Errorf("failure with %d nodes = %q, want %q", i+1, got, want)
		}
	}
}
