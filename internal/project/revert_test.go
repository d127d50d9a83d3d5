package project

import (
	"maps"
	"slices"
	"strconv"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// jobReading returns a job whose environment has the items of its variable.
func jobReading(keys ...string) *cluster.Job {
	task := cluster.Task{Env: map[string]string{}, Secrets: []cluster.Secret{{Name: "own", Path: VariablePath("web")}}}
	for _, key := range keys {
		task.Env[key] = "${secret.own." + key + "}"
	}
	return &cluster.Job{ID: "web", TaskGroups: []cluster.TaskGroup{{Tasks: []cluster.Task{task}}}}
}

func workloadReading(keys ...string) *cluster.Job {
	job := jobReading(keys...)
	job.Meta = map[string]string{cluster.MetaKubeObject: "Deployment/web"}
	return job
}

func TestRevertedValuesAreThoseThatDiffer(t *testing.T) {
	stored := MergeOwnItems(map[string]string{"external": "x"},
		map[string]string{"TZ": "Berlin", "SAME": "1", "OLD": "1", "TZ.v1": "Paris", "SAME.v1": "1", "NEW.v1": "1"}, false)
	before, after := []string{"TZ", "SAME", "OLD", "external"}, []string{"TZ.v1", "SAME.v1", "NEW.v1", "external"}
	if got, want := RevertedValues(jobReading(before...), jobReading(after...), stored), []string{"NEW", "OLD", "TZ"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := RevertedValues(workloadReading(before...), workloadReading(after...), stored); got != nil {
		t.Errorf("a workload reverts %q, want no Secret", got)
	}
	earlier, current := workloadReading(before...), workloadReading(after...)
	maps.Copy(earlier.TaskGroups[0].Tasks[0].Env, map[string]string{"MODE": "one", "PORT": "80", "EMPTY": ""})
	maps.Copy(current.TaskGroups[0].Tasks[0].Env, map[string]string{"MODE": "two", "PORT": "80"})
	if got, want := RevertedValues(earlier, current, stored), []string{"EMPTY", "MODE"}; !slices.Equal(got, want) {
		t.Errorf("a workload reverts %q, want %q", got, want)
	}
}

func TestEarlierWorkloadGetsCurrentSecrets(t *testing.T) {
	stored := MergeOwnItems(nil, map[string]string{"db.password.v1": "old", "db.password.v2": "new", "db.user.v1": "ada", "text_1.v1": "a", "text_1.v2": "b"}, false)
	current := workloadReading("db.password.v2", "text_1.v2")
	for name, c := range map[string]struct {
		target        *cluster.Job
		secrets, want map[string]string
		stale         bool
	}{
		"from the current version": {workloadReading("db.password.v1", "text_1.v1"), nil, map[string]string{"db.password.v1": "new"}, true},
		"no longer used":           {workloadReading("db.user.v1"), map[string]string{"db.user": "bob"}, map[string]string{"db.user.v1": "bob"}, true},
		"Secret is gone":           {workloadReading("db.user.v1"), nil, nil, true},
		"no longer stored":         {workloadReading("db.host.v1"), map[string]string{"db.host": "h"}, map[string]string{"db.host.v1": "h"}, true},
		"unchanged":                {workloadReading("db.password.v2"), map[string]string{"db.password": "new"}, nil, false},
		"Compose":                  {jobReading("db.password.v1"), map[string]string{"db.password": "new"}, nil, false},
	} {
		if got := CurrentSecrets(c.target, current, stored, c.secrets); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
		if got := HasStaleSecrets(c.target, current, stored); got != c.stale {
			t.Errorf("%s: stale = %t", name, got)
		}
	}
}

func TestFailedAttemptsDoNotDisplaceProvenValues(t *testing.T) {
	var versions []*cluster.Job
	stored := map[string]string{}
	for i := range KeptRevisions + 5 {
		key := "A.v" + strconv.Itoa(i+1)
		job := jobReading(key)
		job.Version, job.Stable, stored[key] = uint64(i), i == 1 || i == 2, "value"
		if i == 0 {
			job.VersionTag = &cluster.JobVersionTag{Name: "golden"}
		}
		versions = slices.Insert(versions, 0, job)
	}
	kept := NewJobHistory(versions, func(version uint64) bool { return version == 3 }).KeepItems(stored, nil)
	if kept["A.v1"] == "" || kept["A.v2"] == "" || kept["A.v4"] == "" || kept["A.v5"] != "" {
		t.Errorf("kept %v, want the tagged, stable and running versions before the oldest failed one", kept)
	}
}

func TestEarlierPinStaysOnlyIfItsHostIsNeeded(t *testing.T) {
	current := jobReading()
	for _, c := range []struct {
		target, volume string
		kept           bool
	}{{"${node.unique.name}", "", false}, {"${node.unique.name}", "/srv/data:/data", true}, {"${node.unique.id}", "", true}} {
		earlier := jobReading()
		g := &earlier.TaskGroups[0]
		if g.Constraints = []cluster.Constraint{{LTarget: c.target, Operand: "=", RTarget: "a"}}; c.volume != "" {
			g.Tasks[0].Config = map[string]any{"volumes": []any{c.volume}}
		}
		if got := KeepingNode(earlier, current).TaskGroups[0].Constraints; (len(got) == 1) != c.kept {
			t.Errorf("%+v: constraints = %v", c, got)
		}
	}
}

func TestRollbackDoesNotMixPinsOfTwoNodes(t *testing.T) {
	name := func(node string) cluster.Constraint {
		return cluster.Constraint{LTarget: "${node.unique.name}", Operand: "=", RTarget: node}
	}
	id := func(node string) cluster.Constraint {
		return cluster.Constraint{LTarget: "${node.unique.id}", Operand: "=", RTarget: node}
	}
	for _, c := range []struct{ current, want []cluster.Constraint }{
		{[]cluster.Constraint{id("b")}, []cluster.Constraint{id("b")}},
		{[]cluster.Constraint{name("b")}, []cluster.Constraint{name("a"), id("a")}},
		{[]cluster.Constraint{name("b"), id("b")}, []cluster.Constraint{name("b"), id("b")}},
	} {
		earlier, current := jobReading(), jobReading()
		earlier.TaskGroups[0].Constraints, current.TaskGroups[0].Constraints = []cluster.Constraint{name("a"), id("a")}, c.current
		earlier.TaskGroups[0].Tasks[0].Config = map[string]any{"volumes": []any{"/srv/data:/data"}}
		if got := KeepingNode(earlier, current).TaskGroups[0].Constraints; !slices.Equal(got, c.want) {
			t.Errorf("current pins %v: constraints = %v, want %v", c.current, got, c.want)
		}
	}
}

func TestRestartReasonNamesSecretsWithoutTheirVersions(t *testing.T) {
	got := JobFacts{ChangedSecrets: []string{"env.PASSWORD.v12", "env.TOKEN", "file.app.v2.conf"}}.restart()
	if want := []string{"env.PASSWORD", "env.TOKEN", "file.app.v2.conf"}; !slices.Equal(got.Names, want) {
		t.Errorf("names = %q, want %q", got.Names, want)
	}
}
