package nomadapi

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// quietJob returns a job whose task prints one line and then waits. Its ID is unique to the test.
func quietJob(t *testing.T, jobType string) *api.Job {
	id := fmt.Sprintf("%s-%d", strings.ToLower(strings.ReplaceAll(t.Name(), "/", "-")), os.Getpid())
	task := api.NewTask("main", "raw_exec").SetConfig("command", "/bin/sh").SetConfig("args", []string{"-c", "echo started; exec sleep 900"})
	task.Require(&api.Resources{CPU: new(10), MemoryMB: new(16)})
	job := &api.Job{ID: &id, Type: &jobType}
	return job.AddTaskGroup(api.NewTaskGroup("app", 1).AddTask(task))
}

// submitJob registers a job, and purges it when the test ends.
func submitJob(t *testing.T, client *api.Client, job *api.Job) *api.JobRegisterResponse {
	t.Helper()
	response, _, err := client.Jobs().Register(job, nil)
	if err != nil {
		t.Fatalf("register: %v", err)
	}
	t.Cleanup(func() {
		client.Jobs().DeregisterOpts(*job.ID, &api.DeregisterOptions{Purge: true, NoShutdownDelay: true}, nil)
	})
	return response
}

// runSlowToStop starts a job whose shutdown delay outlasts every wait of the test.
func runSlowToStop(t *testing.T, client *api.Client, jobType string) *api.Allocation {
	t.Helper()
	job := quietJob(t, jobType)
	job.TaskGroups[0].ShutdownDelay = new(time.Hour)
	job.TaskGroups[0].Tasks[0].ShutdownDelay = time.Hour
	if jobType == "service" { // `nomad job restart` refuses a job with a running deployment
		job.TaskGroups[0].Update = &api.UpdateStrategy{MaxParallel: new(0)}
	}
	submitJob(t, client, job)
	return waitRunning(t, client, *job.ID)
}

// waitReplaced waits until the allocation has stopped and another one runs.
func waitReplaced(t *testing.T, client *api.Client, old *api.Allocation) *api.Allocation {
	t.Helper()
	waitStopped(t, client, old.ID)
	next := waitRunning(t, client, old.JobID)
	if next.PreviousAllocation != old.ID {
		t.Errorf("allocation %s replaces %q, want %s", next.ID, next.PreviousAllocation, old.ID)
	}
	return next
}

func TestStopWithoutShutdownDelay(t *testing.T) {
	client := connect(t)
	alloc := runSlowToStop(t, client, "batch")
	if _, err := client.Allocations().Stop(alloc, &api.QueryOptions{Params: map[string]string{"reschedule": "true", "no_shutdown_delay": "true"}}); err != nil {
		t.Fatal(err)
	}
	next := waitReplaced(t, client, alloc)
	if old, _, err := client.Allocations().Info(alloc.ID, nil); err != nil || !old.DesiredTransition.ShouldReschedule() || !old.DesiredTransition.ShouldIgnoreShutdownDelay() {
		t.Errorf("the stopped allocation: %+v, %v; want both transition flags", old, err)
	}
	for _, skip := range []bool{false, true} { // the second request ends the delay that the first began
		if _, _, err := client.Jobs().DeregisterOpts(alloc.JobID, &api.DeregisterOptions{NoShutdownDelay: skip}, nil); err != nil {
			t.Fatal(err)
		}
	}
	waitStopped(t, client, next.ID)
}

func TestCLIStopsBatchAllocation(t *testing.T) {
	client := connect(t)
	job := quietJob(t, "batch")
	submitJob(t, client, job)
	alloc := waitRunning(t, client, *job.ID)
	nomad(t, "alloc", "stop", "-detach", alloc.ID)
	waitReplaced(t, client, alloc)
}

func TestCLIStopsWithoutShutdownDelay(t *testing.T) {
	client := connect(t)
	alloc := runSlowToStop(t, client, "service")
	nomad(t, "alloc", "stop", "-detach", "-no-shutdown-delay", alloc.ID)
	alloc = waitReplaced(t, client, alloc)
	nomad(t, "job", "restart", "-yes", "-on-error=fail", "-reschedule", "-no-shutdown-delay", alloc.JobID)
	alloc = waitReplaced(t, client, alloc)
	nomad(t, "job", "stop", "-detach", "-no-shutdown-delay", alloc.JobID)
	waitStopped(t, client, alloc.ID)
}

// runUntilLogged starts a job and waits until its line is in the log.
func runUntilLogged(t *testing.T, client *api.Client) *api.Allocation {
	t.Helper()
	job := quietJob(t, "service")
	submitJob(t, client, job)
	alloc := waitRunning(t, client, *job.ID)
	wantFirstFrame(t, client, alloc, "start")
	return alloc
}

func wantFirstFrame(t *testing.T, client *api.Client, alloc *api.Allocation, origin string) {
	t.Helper()
	frames, errs := client.AllocFS().Logs(alloc, true, "main", "stdout", origin, 0, t.Context().Done(), nil)
	select {
	case frame := <-frames:
		if frame == nil || string(frame.Data) != "started\n" {
			t.Fatalf("logs from the %s: %+v, want \"started\"", origin, frame)
		}
	case err := <-errs:
		t.Fatalf("logs from the %s: %v", origin, err)
	case <-time.After(waitTimeout):
		t.Fatalf("logs from the %s: timed out", origin)
	}
}

func TestFollowingLogsFromTheEndShowsEarlierOutput(t *testing.T) {
	client := connect(t)
	wantFirstFrame(t, client, runUntilLogged(t, client), "end")
}

func TestCLIFollowsLogsWithEarlierOutput(t *testing.T) {
	alloc := runUntilLogged(t, connect(t))
	waitForLine(t, "started", func() {}, "alloc", "logs", "-f", alloc.ID)
}

// waitForLine runs a command that streams until it prints a line with the text. It calls provoke
// repeatedly meanwhile.
func waitForLine(t *testing.T, text string, provoke func(), args ...string) {
	t.Helper()
	command := nomadCommand(t, args...)
	out, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer command.Wait()
	defer command.Process.Kill()
	found := make(chan bool, 1)
	go func() {
		lines := bufio.NewScanner(out)
		for lines.Scan() && !strings.Contains(lines.Text(), text) {
		}
		found <- strings.Contains(lines.Text(), text)
	}()
	for tick := time.Tick(50 * time.Millisecond); ; {
		select {
		case ok := <-found:
			if !ok {
				t.Errorf("nomad %s never printed %q", strings.Join(args, " "), text)
			}
			return
		case <-tick:
			provoke()
		}
	}
}
