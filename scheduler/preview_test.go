package scheduler

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"pgregory.net/rapid"
)

// describeDesired lists the non-zero counts.
func describeDesired(desired map[string]cluster.DesiredUpdates) string {
	var b strings.Builder
	for _, group := range slices.Sorted(maps.Keys(desired)) {
		var words []string
		u := reflect.ValueOf(desired[group])
		for i := range u.NumField() {
			if n := u.Field(i).Uint(); n > 0 {
				words = append(words, fmt.Sprintf("%d %s", n, u.Type().Field(i).Name))
			}
		}
		fmt.Fprintf(&b, "%s: %s\n", group, strings.Join(words, ", "))
	}
	if b.Len() == 0 {
		return "nothing\n"
	}
	return b.String()
}

// checkPreview checks that a dry run equals the plan, and counts every existing or new allocation
// once.
func checkPreview(t *rapid.T, in Input, plan *Plan) {
	look := DryRun(in)
	if !reflect.DeepEqual(look.Plan, *plan) || len(look.Scores) != len(plan.Places) {
		t.Fatalf("plan\n%+v\ndiffers from preview\n%+v", *plan, look)
	}
	have, counted, gone, disturbs := map[string]int{}, map[string]int{}, map[cluster.ID]bool{}, false
	for _, a := range in.Allocs {
		done := in.Job != nil && in.Job.IsBatch() && a.ClientStatus == cluster.ClientComplete &&
			a.Job.Version == in.Job.Version && a.Job.CreateIndex == in.Job.CreateIndex
		if !a.Terminal() || done {
			have[a.TaskGroup]++
		}
		gone[a.ID] = a.Terminal()
	}
	for group, u := range look.Desired {
		counted[group] = int(u.Ignore + u.Stop + u.InPlaceUpdate + u.Migrate + u.DestructiveUpdate + u.Disconnect)
		disturbs = disturbs || u.Disturbs()
		if counted[group] == 0 {
			delete(counted, group)
		}
	}
	if !maps.Equal(have, counted) {
		t.Fatalf("allocations = %v, but the preview counts %v:\n%s", have, counted, describeDesired(look.Desired))
	}
	stops := slices.ContainsFunc(plan.Stops, func(s Stop) bool { return !gone[s.ID] })
	if (stops || len(plan.Places) > 0) && !disturbs {
		t.Fatalf("the preview shows no disruption for\n%+v\n%s", *plan, describeDesired(look.Desired))
	}
}

// An update is destructive exactly if the job diff says so.
func TestDiffAgreesOnDestructiveUpdates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func() *cluster.Job {
			pick := func(name string, values ...string) string { return rapid.SampledFrom(values).Draw(t, name) }
			job, err := cluster.DecodeJob(fmt.Appendf(nil, `{"ID": "web", "Meta": {%s}, "Priority": %s, "TaskGroups": [{"Name": "app", "Count": %s, "Meta": {%s},
				"Networks": %s, "Services": %s, "EphemeralDisk": {"SizeMB": %s}, "Tasks": %s}]}`,
				pick("meta", ``, `"a": "1"`, `"a": "2"`), pick("priority", "50", "60"), pick("count", "1", "2"), pick("group meta", ``, `"a": "1"`, `"a": "2"`),
				pick("networks", `[]`, `[{"DynamicPorts": [{"Label": "x"}]}]`, `[{"DynamicPorts": [{"Label": "x", "To": 80}]}]`),
				pick("services", `[]`, `[{"Name": "s"}]`, `[{"Name": "s", "Tags": ["a"]}]`), pick("disk", "100", "200"),
				pick("tasks", `[{"Name": "x"}]`, `[{"Name": "x", "Config": {"a": 1}}]`, `[{"Name": "x", "KillTimeout": "9s"}]`, `[{"Name": "x", "LogConfig": {"MaxFiles": 3}}]`,
					`[{"Name": "x", "LogConfig": {"Disabled": true}}]`, `[{"Name": "x"}, {"Name": "y"}]`, `[{"Name": "y"}, {"Name": "x"}]`, `[{"Name": "x", "Meta": {"a": "1"}}]`,
					`[{"Name": "x", "RestartPolicy": {"RenderTemplates": true}}]`, `[{"Name": "x", "Resources": {"CPU": 200}}]`,
					`[{"Name": "x", "Resources": {"IOPS": 9}}]`, `[{"Name": "x", "Resources": {"NUMA": {}}}]`)))
			if err != nil {
				t.Fatal(err)
			}
			return job
		}
		was, is := draw(), draw()
		diff := cluster.Diff(was, is, false)
		diff.Annotate(nil)
		text, err := json.Marshal(diff.TaskGroups[0])
		if err != nil {
			t.Fatal(err)
		}
		if want := destructive(was, is, "app"); want != strings.Contains(string(text), cluster.ForcesDestructiveUpdate) {
			t.Fatalf("destructive = %v, but the diff is %s", want, text)
		}
	})
}

func TestDryRunOfOrderedGroupPlacesAllIndexes(t *testing.T) {
	c := newClusterSim()
	c.addNode([]string{"n1", cluster.AttributeJobFeatures + "=2"})
	c.setJob("service / db count=3 memory=1500 ordered=true")
	if plan := DryRun(c.input(c.newEval())).Plan; len(plan.Places) != 2 || len(plan.Eval.FailedTGAllocs) != 1 {
		t.Errorf("the dry run has %d placements and the failures %v; want 2, and one that does not fit", len(plan.Places), plan.Eval.FailedTGAllocs)
	}
	if plan := c.schedule(); len(plan.Places) != 1 || len(plan.Eval.FailedTGAllocs) != 0 || plan.Eval.QueuedAllocations["db"] != 0 {
		t.Errorf("the plan has %d placements and the evaluation %+v; want 1, and nothing queued", len(plan.Places), plan.Eval)
	}
}
