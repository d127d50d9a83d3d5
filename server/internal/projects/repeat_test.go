package projects

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

// reportInputs ends the running sync as its task would after reading those inputs.
func (w *world) reportInputs(inputs string, result api.ProjectRunResult) {
	w.t.Helper()
	run := w.running()
	in, err := w.project().Input(w.store.Snapshot(), xorSealer{}, run)
	if err != nil {
		w.t.Fatal(err)
	}
	if slices.Contains(in.Spec.HeldInputs, inputs) {
		result = api.ProjectRunResult{State: api.RunCanceled, Unchanged: true}
	}
	result.Commit = &api.GitCommit{Hash: run.Target.Commit}
	w.edit(shop, func(e *Edit) error {
		return e.Report(xorSealer{}, e.Run(run.ID), api.ProjectRunReportRequest{ProjectRunResult: result, Inputs: inputs})
	})
	w.pass(time.Second)
}

func TestUnrelatedCommitRepeatsNoFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("bad")
		w.reportInputs("bad files", rolledBack)
		for _, commit := range []string{"readme", "license"} {
			w.push(commit)
			w.reportInputs("bad files", succeeded)
			w.pass(time.Hour)
			w.expectSync(api.SyncFailed, "web is unhealthy")
		}
		w.expectRuns("c1 succeeded, bad rolled-back, license canceled")
		if strings.Contains(string(w.store.Snapshot().Meta(recordKey(shop))), "bad files") {
			t.Error("the digest is stored unencrypted")
		}
		w.putVariable("projects/shop", map[string]string{"PASSWORD": "what it lacked"})
		w.pass(time.Second)
		w.reportInputs("bad files", succeeded)
		w.expectSync(api.SyncInSync, "")
	})
}

func TestUnrelatedCommitKeepsRollbackAndEdits(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   api.ProjectSyncState
	}{
		"nothing": {func(*world) {}, api.SyncInSync},
		"an edit": {func(w *world) { w.submit(shop, "web", "web:edited") }, api.SyncOutOfSync},
		"a rollback": {func(w *world) {
			w.submit(shop, "web", "web:earlier")
			w.edit(shop, func(e *Edit) error { e.RecordDeployment("Ada", api.ProjectRevisionRequest{RollbackTo: 1}); return nil })
		}, api.SyncOutOfSync},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.addShop()
				w.push("c2")
				w.submit(shop, "web", "web:2")
				w.reportInputs("files", succeeded)
				c.change(w)
				w.push("readme")
				for range maxRuns { // the node cannot fetch the commit
					w.report(api.ProjectRunResult{State: api.RunInterrupted})
					w.pass(retryBackoff.Delay(w.project().Interruptions))
				}
				w.reportInputs("files", succeeded)
				w.expectSync(c.want, "")
				if p := w.project(); p.Runs[0].Unchanged != (c.want == api.SyncOutOfSync) || name == "a rollback" && p.HeldCommit != "readme" {
					t.Errorf("runs = %s, and the held commit is %q", w.runs(), p.HeldCommit)
				}
				w.push("fix")
				w.reportInputs("other files", succeeded)
				w.expectSync(api.SyncInSync, "")
			})
		})
	}
}

func TestRejectionWithOutsideCauseIsRetried(t *testing.T) {
	inWorld(t, func(w *world) {
		missing := api.ProjectRunResult{State: api.RunRejected, Message: "no such image", Awaits: api.CauseImage}
		w.addShop()
		w.push("c2")
		w.report(missing)
		w.expectSync(api.SyncFailed, "no such image (it is retried")
		retries := 0
		for start := time.Now(); time.Since(start) < 24*time.Hour; w.pass(5 * time.Second) {
			if w.project().ActiveDeployment() != nil {
				retries++
				w.report(missing)
			}
		}
		if retries < 24 || retries > 50 {
			t.Errorf("%d retries in a day, want 24 to 50", retries)
		}
		w.expectRuns("c1 succeeded, c2 rejected, c2 rejected, c2 rejected")
		for w.project().ActiveDeployment() == nil {
			w.pass(time.Minute)
		}
		w.report(api.ProjectRunResult{State: api.RunRejected, Message: "invalid"})
		if w.pass(24 * time.Hour); w.project().ActiveDeployment() != nil || w.project().Runs[0].Message != "invalid" {
			t.Errorf("an invalid source is retried: %s", w.runs())
		}
	})
}
