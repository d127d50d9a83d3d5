package projects

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

var (
	succeeded  = api.ProjectRunResult{State: api.RunSucceeded}
	rolledBack = api.ProjectRunResult{State: api.RunRolledBack, Message: "web is unhealthy"}
)

func TestIdlePollsWriteNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		index, polls := w.store.Snapshot().Index(), len(w.polled())
		w.pass(3 * time.Hour)
		if got := w.store.Snapshot().Index(); got != index || len(w.polled())-polls != 180 {
			t.Errorf("%d polls made %d writes, want 180 and none", len(w.polled())-polls, got-index)
		}
		for job := range w.store.Snapshot().Jobs("default", "") {
			if syncjob.UsesDriver(job) {
				t.Errorf("job %s is left", job.ID)
			}
		}
		w.expectSync(api.SyncInSync, "")
		w.setHead(api.GitHead{Commit: "c2"})
		w.pass(time.Minute)
		w.expectRuns("c1 succeeded, c2 running")
	})
}

func TestBadCommitIsTriedOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("bad")
		w.report(rolledBack)
		w.elect()
		w.pass(time.Hour)
		w.expectRuns("c1 succeeded, bad rolled-back")
		w.expectSync(api.SyncFailed, "web is unhealthy")

		w.push("c1") // a force push
		w.report(succeeded)
		w.push("bad")
		w.expectRuns("c1 succeeded, bad rolled-back, c1 succeeded")
		w.expectSync(api.SyncFailed, "has failed before")

		w.putVariable("projects/shop", map[string]string{"PASSWORD": "what it lacked"})
		w.pass(time.Second)
		if run := w.running(); run.Target.Commit != "bad" {
			t.Errorf("new values started %s", w.runs())
		}
	})
}

func TestNewestCommitSupersedesARunThatOnlyWaits(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("bad")
		baseline, alloc := w.running().Baseline, w.place()
		w.submit(shop, "web", "web:bad")
		w.report(api.ProjectRunResult{State: api.RunRunning})
		w.push("skipped")
		w.push("fix")
		w.pass(10 * time.Minute)
		if w.store.Snapshot().Job("default", w.running().JobID).Stop {
			t.Fatal("a run was stopped that may be waiting for a migration")
		}

		w.report(api.ProjectRunResult{State: api.RunRunning, Interruptible: true})
		w.pass(supersedeAfter)
		if !w.store.Snapshot().Job("default", w.running().JobID).Stop {
			t.Fatal("the run's job was not stopped")
		}
		w.setStatus(alloc, cluster.ClientComplete)
		w.expectRuns("c1 succeeded, bad canceled, fix running")
		if got := w.running().Baseline; !maps.Equal(got, baseline) {
			t.Errorf("the fix would be rolled back to %v, want %v from before the bad commit", got, baseline)
		}
	})
}

func TestNewLeaderNeitherRepeatsNorLosesARun(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		id := w.running().ID
		w.place()
		w.elect()
		w.pass(time.Minute)
		if w.running().ID != id {
			t.Fatalf("runs = %s", w.runs())
		}
		w.stop()
		w.report(succeeded)
		w.setHead(api.GitHead{Commit: "c3"}) // its webhook has reached no leader
		w.elect()
		w.expectRuns("c1 succeeded, c2 succeeded, c3 running")

		w.stop() // between marking the run and registering its job
		w.commit(StopCommand(w.store.Snapshot().Job("default", w.running().JobID), true, time.Now()))
		w.elect()
		w.running()
	})
}

func TestInterruptedRunIsRetriedWithBackoff(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		for _, delay := range []time.Duration{retryBackoff.Min, 2 * retryBackoff.Min} {
			w.setStatus(w.place(), cluster.ClientFailed, cluster.TaskEvent{Type: cluster.EventDriverFailure,
				Details: &cluster.EventDetails{Message: "cannot fetch: see `cluster project status NAME`"}})
			w.pass(delay - time.Second)
			w.expectSync(api.SyncFailed, "cannot fetch: see `cluster project status shop`")
			w.pass(time.Second)
		}
		w.expectRuns("c1 succeeded, c2 interrupted, c2 interrupted, c2 running")
		w.pass(placementTimeout)
		w.expectSync(api.SyncFailed, "no node has taken its job")
		w.push("c3") // a new commit does not wait
		w.report(succeeded)
		if p := w.project(); p.Interruptions != 0 || p.Settled.Commit != "c3" {
			t.Errorf("got %d interruptions after %s", p.Interruptions, w.runs())
		}
	})
}

func TestInterruptedManualSyncIsRetried(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		w.report(rolledBack)
		w.request(api.ProjectRunRequest{Kind: api.RunSync})
		w.report(api.ProjectRunResult{State: api.RunInterrupted})
		w.pass(retryBackoff.Min)
		w.expectRuns("c1 succeeded, c2 rolled-back, c2 interrupted, c2 running")
	})
}

func TestFailedPollChangesNothingAndIsStoredOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.pass(time.Hour)
		lastPoll := w.checks.LastSuccess(shop, CheckRepository)
		w.setHead(api.GitHead{Error: "refused from port 1"})
		w.pass(time.Minute)
		index := w.store.Snapshot().Index()
		w.setHead(api.GitHead{Error: "refused from port 2"})
		w.pass(5 * time.Minute)
		w.expectRuns("c1 succeeded")
		w.expectSync(api.SyncFailed, "refused")
		if f := w.project().Fetch; w.store.Snapshot().Index() != index || !f.LastSuccess.Equal(lastPoll) {
			t.Errorf("%d more writes; last success %s, want none and %s", w.store.Snapshot().Index()-index, f.LastSuccess, lastPoll)
		}

		w.setHead(api.GitHead{Error: "too many requests", RetryAfter: time.Hour})
		w.pass(time.Minute)
		polls := len(w.polled())
		w.push("c2")
		if w.pass(58 * time.Minute); len(w.polled()) != polls {
			t.Errorf("%d polls ignored Retry-After", len(w.polled())-polls)
		}
		w.pass(2 * time.Minute)
		w.expectRuns("c1 succeeded, c2 running")
	})
}

func TestWaitingAndPausedProjectsNeedAPerson(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		w.report(api.ProjectRunResult{State: api.RunWaiting, Message: "it moves data"})
		w.pass(time.Hour)
		w.expectSync(api.SyncWaiting, "it moves data")

		w.edit(shop, func(e *Edit) error { e.Paused = true; return nil })
		w.push("c3")
		w.expectRuns("c1 succeeded, c2 waiting")
		w.request(api.ProjectRunRequest{Kind: api.RunSync})
		w.request(api.ProjectRunRequest{Kind: api.RunSync})
		w.request(api.ProjectRunRequest{Kind: api.RunDiff})
		w.expectRuns("c1 succeeded, c2 waiting, c3 running, c3 pending, c3 running")
	})
}

func TestStartingAStoppedJobDeploysTheCommitsThatItHasMissed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.commit(StopCommand(w.store.Snapshot().Job("default", "shop-web"), false, time.Now()))
		w.push("c2")
		w.report(api.ProjectRunResult{State: api.RunSucceeded, OutOfSync: []string{"web is stopped"}})
		w.pass(time.Hour)
		w.expectRuns("c1 succeeded, c2 succeeded")
		if got := w.view().Commit.Hash; got != "c1" {
			t.Errorf("the deployed commit is %s, want c1 while the job is stopped", got)
		}
		w.submit(shop, "web", "web:1")
		w.pass(time.Second)
		w.report(succeeded)
		w.pass(time.Hour)
		w.expectRuns("c1 succeeded, c2 succeeded, c2 succeeded")
	})
}

func TestDeletedValuesAreNotDeployedUnattended(t *testing.T) {
	inWorld(t, func(w *world) {
		w.putVariable("projects/shop", map[string]string{"PASSWORD": "hunter2"})
		w.addShop()
		w.commit(&state.SwapMeta{Swaps: []state.MetaSwap{vars.Drop(w.store.Snapshot(), "default", "projects/shop")}})
		w.push("c2")
		w.expectSync(api.SyncFailed, "variable projects/shop was deleted")
		w.request(api.ProjectRunRequest{Kind: api.RunSync})
		w.report(succeeded)
		w.push("c3")
		w.running()
	})
}

func TestRollbackHoldsUntilTheNextCommit(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		w.submit(shop, "web", "web:2")
		w.report(succeeded)
		w.submit(shop, "web", "web:1")
		w.edit(shop, func(e *Edit) error {
			e.RecordDeployment("ada", api.ProjectRevisionRequest{RollbackTo: 1})
			return nil
		})
		w.putVariable("projects/shop", map[string]string{"A": "1"})
		w.configure(shop, gitSettings("https://git.example.org/shop.git"))
		w.pass(time.Hour)
		w.expectRuns("c1 succeeded, c2 succeeded")
		w.expectSync(api.SyncOutOfSync, "rolled back to revision 1")
		if commit := w.view().Commit; commit.Hash != "c1" {
			t.Errorf("deployed commit = %s, want c1", commit.Hash)
		}
		w.push("c3")
		w.running()
	})
}

func TestRunStopsWhenItsOwnerIsGoneAndResumesWithAnother(t *testing.T) {
	inWorld(t, func(w *world) {
		swaps, err := acl.PutToken(w.store.Snapshot(), acl.TokenRecord{ACLToken: cluster.ACLToken{AccessorID: "ada", Type: cluster.ACLTokenManagement}}, "secret")
		w.must(err)
		w.commit(&state.SwapMeta{Swaps: swaps})
		w.addShop()
		w.edit(shop, func(e *Edit) error { e.Owner = api.ProjectOwner{Name: "Ada", Token: "ada"}; return nil })
		w.commit(&state.SwapMeta{Swaps: acl.DropToken(w.store.Snapshot(), "ada")})
		w.push("c2")
		w.expectSync(api.SyncFailed, "its owner, Ada, has expired or was deleted: become the owner with `cluster project update shop`")
		w.configure(shop, gitSettings("https://git.example.org/shop.git"))
		if run := w.running(); run.Owner != root {
			t.Errorf("the run has the owner %v", run.Owner)
		}
	})
}

func TestMissingGitIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.registerNode(func(n *cluster.Node) { clear(n.Attributes) })
		w.configure(shop, gitSettings("https://git.example.org/shop.git"))
		w.expectSync(api.SyncFailed, "install git on a node, such as a")
	})
}

func TestRunNeedsRoomInAQuotaButNoAllowedDriver(t *testing.T) {
	inWorld(t, func(w *world) {
		w.commit(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "default",
			Capabilities: &cluster.NamespaceCapabilities{EnabledTaskDrivers: []string{"docker"}, DisabledNetworkModes: []string{"host"}}}})
		w.addShop()

		swap, err := w.store.Snapshot().PutQuota(&cluster.QuotaSpec{Name: "small",
			Limits: []cluster.QuotaLimit{{Region: cluster.GlobalRegion, RegionLimit: &cluster.QuotaResources{MemoryMB: new(310)}}}})
		w.must(err)
		w.commit(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
		w.commit(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "default", Quota: "small"}})
		w.push("c2")
		w.expectSync(api.SyncFailed, "quota")
	})
}

func TestFirstConnectionPinsTheHostKey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setHead(api.GitHead{HostKey: "ssh-ed25519 first", Error: "the deploy key was rejected"})
		w.configure(shop, gitSettings("git@git.example.org:shop.git"))
		w.setHead(api.GitHead{HostKey: "ssh-ed25519 second", Commit: "c1"})
		w.configure(shop, gitSettings("git@git.example.org:other.git"))
		if last := w.polled()[len(w.polled())-1]; last.HostKey != "ssh-ed25519 first" || !strings.Contains(last.SSHKey, "PRIVATE KEY") {
			t.Errorf("the poll has the host key %q and the key %.40q", last.HostKey, last.SSHKey)
		}
		w.configure(shop, gitSettings("git@elsewhere.example.org:shop.git"))
		if got := w.project().Settings.Git.HostKey; got != "ssh-ed25519 second" {
			t.Errorf("another server has the pinned key %q", got)
		}
	})
}

func TestRunDoesNotGetTheRepositoryOfLaterSettings(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		alloc := w.place()
		_, run := RunOf(w.store.Snapshot(), w.store.Snapshot().Alloc(alloc))
		if run == nil {
			t.Fatal("the allocation has no run")
		}
		scaled := *w.store.Snapshot().Alloc(alloc)
		scaled.Index = 1
		if _, second := RunOf(w.store.Snapshot(), &scaled); second != nil {
			t.Error("a second allocation of the job is also the run")
		}
		w.configure(shop, gitSettings("https://git.example.org/other.git"))
		if in, err := w.project().Input(w.store.Snapshot(), xorSealer{}, run); err == nil {
			t.Errorf("the run got %+v", in.Git)
		}
	})
}

func TestUploadsAreEncryptedAndExpire(t *testing.T) {
	inWorld(t, func(w *world) {
		upload := &api.ProjectUpload{Files: map[string]string{"compose.yaml": "services: {}"}, Env: map[string]string{"PASSWORD": "hunter2"}}
		w.request(api.ProjectRunRequest{Kind: api.RunDiff, Upload: upload})
		in, err := w.project().Input(w.store.Snapshot(), xorSealer{}, w.running())
		if err != nil || !maps.Equal(in.Files, upload.Files) || in.Spec.Env["PASSWORD"] != "hunter2" || strings.Contains(w.stateText(), "hunter2") {
			t.Fatalf("input = %+v, %v; state = %q", in, err, w.stateText())
		}
		w.report(succeeded)
		if w.pass(planRetention); w.stateText() != "" {
			t.Errorf("a project that was only planned has left %q", w.stateText())
		}

		for range 3 * maxRuns {
			w.request(api.ProjectRunRequest{Kind: api.RunSync, Upload: upload})
			w.submit(shop, "web", "web:"+w.running().ID)
			w.report(succeeded)
		}
		kept := 0
		for range w.store.Snapshot().Metas(uploadKey(shop, "")) {
			kept++
		}
		if kept != maxRevisions || len(w.project().Runs) != maxRuns {
			t.Errorf("%d uploads and %d runs are kept", kept, len(w.project().Runs))
		}
		w.commit(StopCommand(w.store.Snapshot().Job("default", "shop-web"), true, time.Now()))
		w.edit(shop, func(e *Edit) error { e.Delete(); return nil })
		if w.pass(historyGCInterval); w.stateText() != "" {
			t.Errorf("a removed project has left %q", w.stateText())
		}
	})
}

func TestReportsAreOneLineOfText(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		w.report(api.ProjectRunResult{State: api.RunRejected, Message: strings.Repeat("é", 1000),
			Commit: &api.GitCommit{Hash: "c2", Subject: "fix\r\nBcc: eve\x1b[2J\u202e!"}})
		if run := w.project().Runs[0]; run.Commit.Subject != "fix Bcc: eve [2J !" || len(run.Message) > maxMessageBytes+len("…") {
			t.Errorf("stored %q and a message of %d bytes", run.Commit.Subject, len(run.Message))
		}
	})
}
