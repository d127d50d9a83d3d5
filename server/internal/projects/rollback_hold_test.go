package projects

import (
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

// rollBack deploys the commit c2, which has those inputs, and rolls it back.
func (w *world) rollBack(inputs string) {
	w.addShop()
	w.push("c2")
	w.submit(shop, "web", "web:2")
	w.reportInputs(inputs, succeeded)
	w.revertWeb()
}

func (w *world) revertWeb() {
	w.submit(shop, "web", "web:earlier")
	w.edit(shop, func(e *Edit) error { e.RecordDeployment("Ada", api.ProjectRevisionRequest{RollbackTo: 1}); return nil })
	w.pass(time.Second)
}

// expectHeldPlan checks that the running run only plans the commit.
func (w *world) expectHeldPlan(commit string) {
	w.t.Helper()
	in, err := w.project().Input(w.store.Snapshot(), xorSealer{}, w.running())
	if err != nil || in.Spec.Kind != api.RunDiff || in.Git.Ref != commit {
		w.t.Fatalf("got a %s of %q (%v), want a diff of %s; runs: %s", in.Spec.Kind, in.Git.Ref, err, commit, w.runs())
	}
}

func TestRollbackHoldsWhenItsInputsAreUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		inputs string
		change func(*world)
	}{
		"version 0.4.0 has deployed it": {"", func(*world) {}},
		"a value has changed": {"old files", func(w *world) {
			w.putVariable("projects/shop", map[string]string{"PASSWORD": "rotated"})
			w.pass(time.Second)
			w.expectSync(api.SyncOutOfSync, "the change of its variable is not deployed")
		}},
		"a setting has changed": {"old files", func(w *world) {
			settings := *w.project().Settings
			settings.Prune = true
			w.configure(shop, settings)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.rollBack(c.inputs)
				c.change(w)
				w.push("readme")
				w.expectHeldPlan("c2")
				w.reportInputs("files", succeeded)
				w.reportInputs("files", succeeded)
				w.expectSync(api.SyncOutOfSync, "rolled back to revision 1")
				w.push("license") // it needs no further plan
				w.reportInputs("files", succeeded)
				w.expectSync(api.SyncOutOfSync, "rolled back to revision 1")
				w.push("fix")
				w.reportInputs("other files", succeeded)
				w.expectSync(api.SyncInSync, "")
			})
		})
	}
}

func TestRollbackHoldsAfterARejectedCommitIsReverted(t *testing.T) {
	inWorld(t, func(w *world) {
		w.rollBack("files")
		w.push("typo")
		w.reportInputs("invalid files", api.ProjectRunResult{State: api.RunRejected, Message: "invalid YAML"})
		w.push("readme")
		w.reportInputs("invalid files", succeeded)
		w.expectSync(api.SyncFailed, "invalid YAML")
		w.push("revert")
		w.reportInputs("files", succeeded)
		w.expectSync(api.SyncOutOfSync, "rolled back to revision 1")
		if p := w.project(); p.HeldCommit != "revert" {
			t.Errorf("the held commit is %q", p.HeldCommit)
		}
	})
}

func TestLostCommitMakesTheSyncWaitForAUser(t *testing.T) {
	inWorld(t, func(w *world) {
		w.rollBack("")
		w.push("rewritten")
		for attempt := 0; ; attempt++ {
			w.expectHeldPlan("c2")
			w.report(api.ProjectRunResult{State: api.RunInterrupted, Message: "no such commit"})
			if attempt == maxHeldPlans {
				break
			}
			w.expectSync(api.SyncFailed, "which was rolled back: no such commit")
			w.pass(retryBackoff.Delay(w.project().Interruptions))
		}
		w.pass(time.Hour)
		w.expectSync(api.SyncWaiting, "cluster project sync")
		w.request(api.ProjectRunRequest{Kind: api.RunSync})
		w.reportInputs("other files", succeeded)
		w.expectSync(api.SyncInSync, "")
	})
}

func TestRollbackHoldsTheDeployedCommitAndNotARejectedOne(t *testing.T) {
	rejectThenRollBack := func(w *world, cause api.RejectionCause) {
		w.addShop()
		w.push("c2")
		w.submit(shop, "web", "web:2")
		w.reportInputs("files", succeeded)
		w.push("c3")
		w.reportInputs("other files", api.ProjectRunResult{State: api.RunRejected, Awaits: cause})
		w.revertWeb()
	}
	t.Run("a typo is reverted", func(t *testing.T) {
		inWorld(t, func(w *world) {
			rejectThenRollBack(w, "")
			w.push("revert")
			w.reportInputs("files", succeeded)
			w.expectSync(api.SyncOutOfSync, "rolled back to revision 1")
		})
	})
	t.Run("the image of a fix arrives", func(t *testing.T) {
		inWorld(t, func(w *world) {
			rejectThenRollBack(w, api.CauseImage)
			w.pass(minRejectionDelay)
			w.submit(shop, "web", "web:3")
			w.reportInputs("other files", succeeded)
			w.expectSync(api.SyncInSync, "")
		})
	})
}
