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
		{CauseStartFailed, nil, "Compose file or on the node, then run `cluster up`"},
		{CausePortTaken, nil, "ports in the Compose file"},
	} {
		task := Task{Name: "db", Config: map[string]any{"memory_hard_limit": c.hardLimit}, Resources: Resources{MemoryMB: 64}}
		job := &Job{ID: "shop-db", Meta: map[string]string{MetaComposeProject: "shop"}, TaskGroups: []TaskGroup{{Name: "db", Tasks: []Task{task}}}}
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
		CauseStartFailed:  "manifest or on the node, then run `cluster up`",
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

func TestDiagnosisUsesTheTermsOfItsProject(t *testing.T) {
	for _, c := range []struct {
		id, task   string
		meta       map[string]string
		text, step string
	}{
		{"shop-web", "web", map[string]string{MetaComposeProject: "shop"}, "shop/web is down: its replica is not running; it fails to start", "Compose file"},
		{"web", "app", map[string]string{MetaComposeProject: "kube.shop", MetaKubeObject: "deployment/web"}, "shop/web is down: its pod is not running; it fails to start", "manifest"},
		{"web", "app", map[string]string{MetaComposeProject: "shop"}, "shop/web is down: its allocation is not running; it fails to start", "job file"},
	} {
		job := &Job{ID: c.id, Namespace: "team", Type: JobTypeService, Meta: c.meta, TaskGroups: []TaskGroup{{Name: "web", Count: 1, Tasks: []Task{{Name: c.task}}}}}
		node := &Node{ID: ID{1}, Name: "a", Status: NodeStatusReady}
		alloc := &Allocation{ID: ID{2}, Job: job, TaskGroup: "web", NodeID: node.ID, ClientStatus: ClientFailed, DesiredStatus: DesiredRun, TaskStates: []TaskState{
			{Name: c.task, State: TaskDead, Failed: true, Events: []TaskEvent{{Type: EventDriverFailure, Time: 1, Details: &EventDetails{Message: "memory allocation failed"}}}}}}
		d := (&DiagnosisInput{Job: job, Allocs: []*Allocation{alloc}, Nodes: []*Node{node}}).Diagnose()
		cause := d.Causes[0]
		if d.Text != c.text || d.Name != "shop/web" || cause.ContainerName != "shop/web-1" {
			t.Errorf("got %q for %q and %q, want %q", d.Text, d.Name, cause.ContainerName, c.text)
		}
		if !strings.HasPrefix(cause.Text, "shop/web-1 failed to start") || !strings.HasSuffix(cause.Text, "memory allocation failed") {
			t.Errorf("cause = %q, want the container's name and the unchanged error", cause.Text)
		}
		if first, last := cause.Remedies[0], cause.Remedies[len(cause.Remedies)-1]; !strings.Contains(first.Text, c.step) || last.Command != "cluster start -namespace=team shop/web" {
			t.Errorf("remedies = %+v, want a change to the %s, and `cluster start`", cause.Remedies, c.step)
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

func TestRemedyForComposeServiceWithoutRestartPolicy(t *testing.T) {
	for _, c := range []struct {
		jobType string
		restart RestartPolicy
		want    bool
	}{
		{JobTypeService, RestartPolicy{}, true},
		{JobTypeService, RestartPolicy{Attempts: 3}, false},
		{JobTypeBatch, RestartPolicy{}, false},
	} {
		job := &Job{ID: "shop-db", Type: c.jobType, Meta: map[string]string{MetaComposeProject: "shop"},
			TaskGroups: []TaskGroup{{Name: "db", Tasks: []Task{{Name: "db", RestartPolicy: c.restart}}}}}
		cause := Cause{Code: CauseTaskFailed, Task: "db"}
		(&DiagnosisInput{Job: job}).addRemedies(&Allocation{Job: job, TaskGroup: "db"}, &cause)
		if got := slices.ContainsFunc(cause.Remedies, func(r Remedy) bool { return strings.Contains(r.Text, "restart: unless-stopped") }); got != c.want {
			t.Errorf("%s job with %d attempts: remedies = %+v, want a restart policy among them: %t", c.jobType, c.restart.Attempts, cause.Remedies, c.want)
		}
	}
}

func TestDiagnosisOfComposeServiceOnNodeInMaintenance(t *testing.T) {
	job := &Job{ID: "shop-db", Type: JobTypeService, Meta: map[string]string{MetaComposeProject: "shop"},
		TaskGroups: []TaskGroup{{Name: "db", Count: 1, Tasks: []Task{{Name: "db"}}}}}
	node := &Node{ID: ID{1}, Name: "a", Status: NodeStatusReady, DrainStrategy: &DrainStrategy{}}
	alloc := &Allocation{ID: ID{2}, Job: job, TaskGroup: "db", NodeID: node.ID, ClientStatus: ClientRunning, DesiredStatus: DesiredRun}
	d := (&DiagnosisInput{Job: job, Allocs: []*Allocation{alloc}, Nodes: []*Node{node}, InMaintenance: func(ID) bool { return true }}).Diagnose()
	if want := "node a is in maintenance: replicas that cannot move keep running until its host shuts down"; !slices.Contains(d.Notes, want) {
		t.Errorf("notes = %q, want %q", d.Notes, want)
	}
}

// A diagnosis quotes the errors and output of tasks, so the rewording gets arbitrary text.
func FuzzReplaceAllocationNoun(f *testing.F) {
	for _, seed := range []string{"an allocation", "error: allocation failed", "2 allocations: allocations", "memory allocation failed"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got := replaceAllocationNoun(text, "pod")
		if added, removed := strings.Count(got, " pod")-strings.Count(text, " pod"), strings.Count(text, " allocation")-strings.Count(got, " allocation"); added != removed {
			t.Errorf("%q became %q, want one noun in place of each other", text, got)
		}
	})
}
