package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// testerWorld is a leader whose volume "data" on node a has a backup of 100 bytes. No scheduler runs.
type testerWorld struct {
	*testCluster
	fakeArchives
	tester Tester
	stop   func() // ends the term

	applyMu sync.Mutex
	mu      sync.Mutex
	knobs   testerKnobs
	reads   int
	expired int      // how many backups retention has replaced with a newer one
	steps   []string // the requests to the copy's node
}

type testerKnobs struct {
	readErr, loadErr  error
	full, hangs, dump bool
	unreachable       bool // the copy's node refuses connections
	fillsDisk         bool // the node has no space once a dump is being loaded
	expiries          int  // how many reads fail because retention has deleted the backup
	future            bool // the backup is from a clock that was ahead
}

func newTesterWorld(t *testing.T, knobs testerKnobs) *testerWorld {
	w := &testerWorld{testCluster: newTestCluster(t), knobs: knobs}
	w.manager.core = w
	w.addBackupBlock(nodeA)
	w.addData()
	w.tester.Connect(w)
	w.lead()
	t.Cleanup(func() { w.stop() })
	return w
}

func (w *testerWorld) lead() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var term sync.WaitGroup
	term.Go(func() { checkError(w.t, w.tester.Run(ctx, w.manager), "") })
	w.stop = func() { cancel(); term.Wait() }
	synctest.Wait()
}

func (w *testerWorld) Apply(ctx context.Context, command state.Command) (state.Result, error) {
	w.applyMu.Lock()
	defer w.applyMu.Unlock()
	if ctx.Err() != nil {
		return state.Result{}, ctx.Err()
	}
	return w.testCluster.Apply(ctx, command)
}

func (w *testerWorld) List(context.Context, cluster.ID, api.ArchiveRequest) ([]api.StoredBackup, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	name := "nightly" + strings.Repeat("+", w.expired)
	at := time.Unix(int64(1+w.expired), 0)
	if w.knobs.future {
		at = at.AddDate(100, 0, 0)
	}
	return []api.StoredBackup{{Name: name, At: at, Dump: w.knobs.dump}}, nil
}

func (w *testerWorld) Open(_ context.Context, _ cluster.ID, _ api.Route, _ api.ArchiveRequest) (io.ReadCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reads++; w.expired < w.knobs.expiries {
		w.expired++
		return nil, errors.New("no such file")
	}
	response, sample := httptest.NewRecorder(), testrestore.Sample{Whole: true, ReadBytes: 100, Space: 100}
	if w.knobs.dump {
		sample.Space /= 2
	}
	backupstream.Send(response, func(to io.Writer, _ func(int64)) (string, error) {
		return "", cmp.Or(w.knobs.readErr, json.NewEncoder(to).Encode(sample))
	})
	return io.NopCloser(response.Body), nil
}

func (w *testerWorld) Call(_ context.Context, _ cluster.ID, method, target string, body []byte) (io.ReadCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.knobs.unreachable {
		return nil, fmt.Errorf("connection refused (%w)", link.ErrUnsent)
	}
	if method == api.NodeBackupChecks.Method {
		var checks struct{ HealthOnly bool }
		checkError(w.t, json.Unmarshal(body, &checks), "")
		w.steps = append(w.steps, map[bool]string{true: "health", false: "commands"}[checks.HealthOnly])
		response := httptest.NewRecorder()
		backupstream.Send(response, func(to io.Writer, _ func(int64)) (string, error) {
			return "", json.NewEncoder(to).Encode(testrestore.Report{Passed: []string{"ping"}})
		})
		return io.NopCloser(response.Body), nil
	}
	if target != api.NodeVolumeSpace.Path {
		return nil, errors.New("no logs")
	}
	if w.knobs.fillsDisk && slices.Contains(w.steps, "load") {
		return io.NopCloser(strings.NewReader(`{"Free": 100, "Total": 1000}`)), nil
	}
	return io.NopCloser(strings.NewReader(map[bool]string{false: `{"Free": 200, "Total": 1000}`, true: `{"Free": 199, "Total": 1000}`}[w.knobs.full])), nil
}

func (w *testerWorld) Fill(ctx context.Context, _ *cluster.Volume, from io.Reader, replace bool) (string, error) {
	w.mu.Lock()
	w.steps = append(w.steps, map[bool]string{true: "load", false: "restore"}[replace])
	w.mu.Unlock()
	_, err := io.Copy(io.Discard, from)
	if w.knobs.hangs {
		<-ctx.Done()
	}
	return "", cmp.Or(ctx.Err(), err, w.knobs.loadErr)
}

func (w *testerWorld) set(knobs testerKnobs) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.knobs = knobs
}

func (w *testerWorld) readCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reads
}

func (w *testerWorld) data() *cluster.Volume { return w.Snapshot().Volume(cluster.ID{1}) }

func (w *testerWorld) request(v *cluster.Volume, req api.BackupTestRequest) {
	w.t.Helper()
	checkError(w.t, w.tester.Request(TestRequest{req, v, testrestore.FindService(w.Snapshot().Jobs("default", ""), v.Name)}), "")
	synctest.Wait()
}

func (w *testerWorld) status(id cluster.ID) *api.BackupTest {
	return w.tester.Status(id, func(api.Capability, *cluster.Job) bool { return true })
}

func (w *testerWorld) addService(actions ...cluster.Action) {
	job, err := cluster.DecodeJob([]byte(`{"ID": "db", "TaskGroups": [{"Name": "db", "Volumes": {"v": {"Type": "host", "Source": "data"}},
		"Tasks": [{"Name": "db", "Driver": "docker", "Config": {"image": "db"}, "VolumeMounts": [{"Volume": "v", "Destination": "/v"}]}]}]}`))
	checkError(w.t, err, "")
	job.TaskGroups[0].Tasks[0].Actions = actions
	w.mustApply(&state.RegisterJob{Job: job})
}

func TestFailureNamesTheServiceOfAProject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{})
		w.addService()
		job := *w.Snapshot().Job("default", "db")
		job.Meta = map[string]string{cluster.MetaComposeProject: "shop"}
		w.mustApply(&state.RegisterJob{Job: &job})
		w.request(w.data(), api.BackupTestRequest{})
		pass(time.Hour)
		if r := w.status(w.data().ID).Result; !strings.Contains(r.Error, "the copy of shop/db failed") || r.Job != "db" {
			t.Errorf("got the error %q for the job %q, want shop/db in the error, and the job's ID", r.Error, r.Job)
		}
	})
}

// startCopy gives the test's job a healthy allocation.
func (w *testerWorld) startCopy() {
	for job := range w.Snapshot().Jobs("default", "") {
		if job.IsBackupTest() {
			eval := job.NewEval(newID(), cluster.TriggerJobRegister, time.Now())
			for stored := range w.Snapshot().EvalsByJob(job.Namespace, job.ID) {
				eval = *stored
			}
			w.mustApply(&state.CommitPlan{Seed: eval.ID, Plan: cluster.Plan{Namespace: job.Namespace, JobID: job.ID, CreateIndex: job.CreateIndex,
				SnapshotIndex: w.Snapshot().Index(), Eval: eval, Places: []cluster.Placement{{NodeID: nodeA, TaskGroup: "db"}}}})
			for a := range w.Snapshot().AllocsByJob(job.Namespace, job.ID) {
				w.mustApply(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy}}})
			}
		}
	}
	synctest.Wait()
}

func (w *testerWorld) hasTestJob() bool {
	return slices.ContainsFunc(slices.Collect(w.Snapshot().Jobs("default", "")), (*cluster.Job).IsBackupTest)
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestResultSaysWhatWasCheckedAndNothingIsLeft(t *testing.T) {
	for name, c := range map[string]struct {
		knobs            testerKnobs
		req              api.BackupTestRequest
		service, oldNode bool
		want             string
		unrecorded       bool
	}{
		"no service": {want: "restored 4 B in 10ms; no service was started"},
		"future":     {knobs: testerKnobs{future: true}, want: "restored 4 B"},
		"sample":     {req: api.BackupTestRequest{Sample: true}, service: true, want: "nothing was restored"},
		"no space":   {knobs: testerKnobs{full: true}, service: true, want: "nothing was restored; a restore needs 100 B"},
		"command skipped": {knobs: testerKnobs{full: true}, req: api.BackupTestRequest{Command: []string{"x"}}, service: true,
			want: "the command was not run", unrecorded: true},
		"dump":           {knobs: testerKnobs{dump: true}, service: true, want: "nothing was restored; no container of a service can load the dump"},
		"expired":        {knobs: testerKnobs{expiries: 1}, want: "no service was started; nightly was deleted during the test"},
		"always expired": {knobs: testerKnobs{expiries: 100}, want: "keep more backups", unrecorded: true},
		"named and expired": {knobs: testerKnobs{expiries: 1}, req: api.BackupTestRequest{Backup: "nightly"},
			want: "not found", unrecorded: true},
		"damaged":        {knobs: testerKnobs{readErr: errors.New("corrupt")}, want: "read nightly: corrupt"},
		"stalled":        {knobs: testerKnobs{hangs: true}, want: `timed out in the step "Restoring nightly"`},
		"not placed":     {service: true, want: "the copy of db failed: it was not placed"},
		"old node":       {oldNode: true, want: "its node a runs an older version"},
		"unknown backup": {req: api.BackupTestRequest{Backup: "typo"}, want: "not found", unrecorded: true},
		"wrong identity": {knobs: testerKnobs{readErr: cluster.ErrorIdentityRequired.Errorf(cluster.CodeInvalid, "encrypted")},
			want: "encrypted", unrecorded: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTesterWorld(t, c.knobs)
				if c.service {
					w.addService()
				}
				if c.oldNode {
					w.register(nodeA, "a")
				}
				w.request(w.data(), c.req)
				pass(time.Hour)
				r := w.status(w.data().ID).Result
				if got := cmp.Or(r.Error, testrestore.Describe(r)+"; "+strings.Join(r.Notes, "; ")); !strings.Contains(got, c.want) {
					t.Errorf("result = %q, want %q", got, c.want)
				}
				if tests := w.data().History().Tests; (tests.Passed != nil) != (r.Error == "") || (tests.Failed != nil) != (r.Error != "" && !c.unrecorded) {
					t.Errorf("stored %+v after the error %q", tests, r.Error)
				}
				if w.checkVolumes("ready on a"); w.hasTestJob() {
					t.Error("the test's job is left")
				}
			})
		})
	}
}

func TestNextLeaderRemovesAnInterruptedTest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{})
		w.addService()
		w.request(w.data(), api.BackupTestRequest{})
		w.stop()
		if w.checkVolumes("ready on a, ready on a"); !w.hasTestJob() {
			t.Fatal("the test has not started its job")
		}
		w.markDown(nodeA)
		w.lead()
		pass(time.Hour)
		w.checkVolumes("ready on a, ready on a") // only its node can delete the data
		w.mustApply(&state.NodeStatus{ID: nodeA, Status: cluster.NodeStatusReady})
		pass(2 * testRetryInterval)
		if w.checkVolumes("ready on a"); w.hasTestJob() || w.data().History().Tests.Failed != nil {
			t.Errorf("the job is left, or the interruption counts as a failure: %+v", w.data().History().Tests)
		}
	})
}

func TestNodeRunsOneTestAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{hangs: true})
		other := &cluster.Volume{ID: cluster.ID{2}, Namespace: "default", Name: "other", NodeID: nodeA, State: cluster.VolumeReady}
		w.mustApply(&state.UpsertVolume{Volume: other})
		w.request(w.data(), api.BackupTestRequest{})
		w.request(other, api.BackupTestRequest{Sample: true})
		checkError(t, w.tester.Request(TestRequest{Volume: other}), "in progress")
		if s := w.status(other.ID); s.Result != nil || w.readCount() != 1 {
			t.Errorf("the second test has started: %+v", s)
		}
		if pass(time.Hour); w.status(other.ID).Result == nil {
			t.Error("the second test has not run after the first")
		}
	})
}

func TestFailingScheduledTestBacksOffAcrossLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{readErr: errors.New("corrupt")})
		v := *w.data()
		v.BackupPolicy = &cluster.BackupPolicy{TestEvery: 24 * time.Hour}
		v.BackupHistory = &cluster.BackupHistory{Newest: &cluster.VolumeBackup{At: 1}}
		w.mustApply(&state.UpsertVolume{Volume: &v, Seen: v.ModifyIndex})
		after := func(d time.Duration, want int) {
			t.Helper()
			if pass(d); w.readCount() != want {
				t.Fatalf("%d tests have run, want %d: %+v", w.readCount(), want, w.data().History().Tests.Failed)
			}
		}
		after(time.Minute, 1)
		w.stop()
		w.lead()
		after(6*time.Hour, 3) // after 1 and 3 hours
		w.set(testerKnobs{})
		after(24*time.Hour, 4) // after 7 hours
		after(time.Hour, 5)
	})
}

func TestOutputNeedsTheCapabilityOfItsSource(t *testing.T) {
	for needs, command := range map[api.Capability][]string{api.ReadLogs: nil, api.AllocExec: {"env"}} {
		run := &testRun{status: api.BackupTest{Output: "secret"}}
		run.Command, run.Service = command, &testrestore.Service{}
		tester := Tester{tests: map[cluster.ID]*testRun{{1}: run}}
		for _, has := range []api.Capability{api.ReadLogs, api.AllocExec, api.WriteVolume} {
			got := tester.Status(cluster.ID{1}, func(c api.Capability, _ *cluster.Job) bool { return c == has })
			if (got.Output != "") != (has == needs) {
				t.Errorf("with %s, the output after the command %q is %q", has, command, got.Output)
			}
		}
	}
}

func TestDumpIsLoadedBetweenTheHealthChecksAndTheCommands(t *testing.T) {
	for name, c := range map[string]struct {
		knobs               testerKnobs
		steps, want, output string
	}{
		"loads":      {steps: "health load commands", want: "a copy of db started and passed: action backup-load of task db, ping"},
		"fails":      {knobs: testerKnobs{loadErr: errors.New("bad row: secret")}, steps: "health load", want: "nightly did not load", output: "secret"},
		"hangs":      {knobs: testerKnobs{hangs: true}, steps: "health load", want: `timed out in the step "Loading nightly"`},
		"fills disk": {knobs: testerKnobs{hangs: true, fillsDisk: true}, steps: "health load", want: "node a is running out of disk space"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.knobs.dump = true
				w := newTesterWorld(t, c.knobs)
				w.addService(cluster.Action{Name: "backup-load", Command: "load"})
				v := *w.data()
				v.Parameters = map[string]string{"uid": "70", "other": "x"}
				w.mustApply(&state.UpsertVolume{Volume: &v, Seen: v.ModifyIndex})
				w.request(w.data(), api.BackupTestRequest{Command: []string{"query"}})
				for v := range w.Snapshot().Volumes("default") {
					if v.IsBackupTest() && (v.Parameters["uid"] != "70" || len(v.Parameters) != 1) {
						t.Errorf("the scratch volume has the parameters %v, want only the original's owner", v.Parameters)
					}
				}
				w.startCopy()
				pass(time.Hour)
				status := w.status(v.ID)
				r := status.Result
				if got := cmp.Or(r.Error, testrestore.Describe(r)); !strings.Contains(got, c.want) || strings.Contains(got, "secret") {
					t.Errorf("result = %q, want %q", got, c.want)
				}
				if steps := strings.Join(w.steps, " "); steps != c.steps || !strings.Contains(status.Output, c.output) {
					t.Errorf("ran %q with the output %q, want %q and %q", steps, status.Output, c.steps, c.output)
				}
				if failed := w.data().History().Tests.Failed; (failed != nil) != (r.Error != "") {
					t.Errorf("stored the failure %+v after the error %q", failed, r.Error)
				}
			})
		})
	}
}

func TestFallbackToASampleClearsOnlyAFailureToRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{})
		w.addService() // its copy is never placed
		unreadable, noSpace := testerKnobs{readErr: errors.New("corrupt")}, testerKnobs{full: true}
		for i, step := range []struct {
			knobs           testerKnobs
			sample, problem bool
		}{
			{knobs: unreadable, problem: true}, {knobs: noSpace},
			{problem: true}, {knobs: noSpace, problem: true},
			{knobs: unreadable, problem: true}, {knobs: noSpace, problem: true},
			{sample: true},
		} {
			w.set(step.knobs)
			w.request(w.data(), api.BackupTestRequest{Sample: step.sample})
			if pass(time.Hour); (w.data().History().Tests.Failed != nil) != step.problem {
				t.Errorf("after step %d, %+v, the failure is %+v", i, step, w.data().History().Tests.Failed)
			}
		}
	})
}

func TestJobIsRemovedAlsoWithoutItsScratchVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{})
		w.addService()
		w.request(w.data(), api.BackupTestRequest{})
		for v := range w.Snapshot().Volumes("default") {
			if v.IsBackupTest() {
				w.mustApply(&state.DeleteVolume{ID: v.ID})
			}
		}
		if pass(time.Hour); w.hasTestJob() {
			t.Error("the test's job is left")
		}
	})
}

func TestNodeFailureIsNotAFailureOfTheBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{})
		w.addService()
		w.request(w.data(), api.BackupTestRequest{})
		w.markDown(nodeA)
		pass(10 * time.Second)
		if r, failed := w.status(w.data().ID).Result, w.data().History().Tests.Failed; r == nil || r.Error == "" || failed != nil {
			t.Errorf("the result is %+v, and the stored failure %+v", r, failed)
		}
		w.mustApply(&state.NodeStatus{ID: nodeA, Status: cluster.NodeStatusReady})
		synctest.Wait()
		w.checkVolumes("ready on a")
	})
}

func TestNodeThatIsStillBootingIsNotAFailureOfTheBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTesterWorld(t, testerKnobs{unreachable: true})
		w.request(w.data(), api.BackupTestRequest{})
		if r, failed := w.status(w.data().ID).Result, w.data().History().Tests.Failed; r == nil || r.Error == "" || failed != nil {
			t.Errorf("the result is %+v, and the stored failure %+v", r, failed)
		}
	})
}
