package syncjob

import "testing"

func TestJobIsValidAndRunsOnce(t *testing.T) {
	job, err := Spec{Project: "shop", RunID: "0a1b2c3d", Namespace: "default", NodePool: "default", NeedsGit: true}.Job()
	if err != nil {
		t.Fatal(err)
	}
	if problems := job.Validate(); len(problems) > 0 {
		t.Fatal(problems)
	}
	g := job.TaskGroups[0]
	if !UsesDriver(job) || g.RestartPolicy.Attempts != 0 || g.ReschedulePolicy.Attempts != 0 || g.ReschedulePolicy.Unlimited {
		t.Errorf("job %s would be retried: %+v, %+v", job.ID, g.RestartPolicy, g.ReschedulePolicy)
	}
	if !g.Tasks[0].Identity.Env {
		t.Error("the task gets no token")
	}
}
