package nomadapi

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// batchJob returns a batch job whose task exits at once.
func batchJob(id string) *api.Job {
	job := api.NewBatchJob(id, id, "global", 50)
	job.AddDatacenter("*")
	task := api.NewTask("main", "raw_exec").SetConfig("command", "/bin/true")
	return job.AddTaskGroup(api.NewTaskGroup("app", 1).AddTask(task))
}

// waitDead waits until the job is dead, and returns it.
func waitDead(t *testing.T, client *api.Client, id string) *api.Job {
	t.Helper()
	query := &api.QueryOptions{WaitTime: 10 * time.Second}
	for begin := time.Now(); time.Since(begin) < waitTimeout; {
		job, meta, err := client.Jobs().Info(id, query)
		if err != nil {
			t.Fatalf("read job: %v", err)
		}
		if *job.Status == "dead" {
			return job
		}
		query.WaitIndex = meta.LastIndex
	}
	t.Fatalf("job %s did not finish", id)
	return nil
}

func TestDispatchParameterizedJob(t *testing.T) {
	client := connect(t)
	jobs, id := client.Jobs(), fmt.Sprintf("nomadapi/dispatch-%d", os.Getpid())
	job := batchJob(id)
	job.ParameterizedJob = &api.ParameterizedJobConfig{Payload: "optional", MetaRequired: []string{"input"}, MetaOptional: []string{"size"}}
	registered, _, err := jobs.Register(job, nil)
	if err != nil || registered.EvalID != "" || registered.JobModifyIndex == 0 {
		t.Fatalf("register: %+v, %v; want an index and no evaluation", registered, err)
	}
	t.Cleanup(func() { jobs.Deregister(id, true, nil) })
	dispatched, _, err := jobs.Dispatch(id, map[string]string{"input": "x"}, []byte("hello\x00"), "night", nil)
	if err != nil || dispatched.EvalID == "" || dispatched.JobCreateIndex == 0 || !strings.HasPrefix(dispatched.DispatchedJobID, id+"/dispatch-night-") {
		t.Fatalf("dispatch: %+v, %v; want an evaluation and the ID prefix", dispatched, err)
	}
	launch := waitDead(t, client, dispatched.DispatchedJobID)
	if !launch.Dispatched || *launch.ParentID != id || string(launch.Payload) != "hello\x00" || launch.Meta["input"] != "x" {
		t.Errorf("launch: %+v, want its parent, payload and metadata", launch)
	}
	token := &api.WriteOptions{IdempotencyToken: "once"}
	first, _, err := jobs.Dispatch(id, map[string]string{"input": "x"}, nil, "", token)
	if err != nil {
		t.Fatalf("dispatch with a token: %v", err)
	}
	if again, _, err := jobs.Dispatch(id, map[string]string{"input": "x"}, nil, "", token); err != nil || again.DispatchedJobID != first.DispatchedJobID {
		t.Errorf("dispatch with the same token: %+v, %v; want the same job", again, err)
	}
	if _, _, err := jobs.Dispatch(id, map[string]string{"input": "x", "other": "y"}, nil, "", nil); err == nil || !strings.Contains(err.Error(), `"other"`) {
		t.Errorf("dispatch with unknown meta: %v, want an error that names the key", err)
	}
	waitDead(t, client, first.DispatchedJobID)
	summary, _, err := jobs.Summary(id, nil)
	if err != nil || summary.Children == nil || summary.Children.Dead != 2 {
		t.Errorf("summary: %+v, %v; want 2 dead children", summary, err)
	}
	list, _, err := jobs.PrefixList(id)
	if err != nil || len(list) != 3 || !list[0].ParameterizedJob || list[1].ParentID != id {
		t.Errorf("list: %+v, %v; want the parent and 2 children", list, err)
	}
	if eval, _, err := jobs.Deregister(id, false, nil); err != nil || eval != "" {
		t.Errorf("stop: %q, %v; want no evaluation", eval, err)
	}
}

func TestPeriodicJobForcedAndScheduled(t *testing.T) {
	client := connect(t)
	jobs, id := client.Jobs(), fmt.Sprintf("nomadapi/periodic-%d", os.Getpid())
	job := batchJob(id)
	job.AddPeriodicConfig(&api.PeriodicConfig{Enabled: new(true), Specs: []string{"*/2 * * * * * *"}, SpecType: new("cron"), TimeZone: new("Europe/Berlin")})
	registered, _, err := jobs.Register(job, nil)
	if err != nil || registered.EvalID != "" {
		t.Fatalf("register: %+v, %v; want no evaluation", registered, err)
	}
	t.Cleanup(func() { jobs.Deregister(id, true, nil) })
	eval, _, err := jobs.PeriodicForce(id, nil)
	if err != nil || eval == "" {
		t.Fatalf("force: %q, %v; want an evaluation", eval, err)
	}
	forced, _, err := client.Evaluations().Info(eval, nil)
	if err != nil || forced.TriggeredBy != "periodic-job" || !strings.HasPrefix(forced.JobID, id+"/periodic-") {
		t.Fatalf("evaluation: %+v, %v; want one for a periodic launch", forced, err)
	}
	waitDead(t, client, forced.JobID)
	query := &api.QueryOptions{WaitTime: 10 * time.Second}
	for begin := time.Now(); ; {
		summary, meta, err := jobs.Summary(id, query)
		if err != nil || summary.Children == nil || time.Since(begin) > waitTimeout {
			t.Fatalf("summary: %+v, %v; want children before the timeout", summary, err)
		}
		if summary.Children.Dead >= 3 {
			break
		}
		query.WaitIndex = meta.LastIndex
	}
	if read, _, err := jobs.Info(id, nil); err != nil || *read.Status != "running" || !read.IsPeriodic() {
		t.Errorf("read: %+v, %v; want a running periodic job", read, err)
	}
}
