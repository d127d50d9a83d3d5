package projects

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (w *world) record(r api.ProjectRevisionRequest) {
	w.must(w.try(shop, func(e *Edit) error {
		e.RecordDeployment("ada", r)
		return nil
	}))
}

func TestCommitThatChangesNoJobAddsNoRevision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("other-directory")
		w.report(succeeded)
		if h := ReadHistory(w.store.Snapshot(), shop); len(h.Revisions) != 1 || h.Revisions[0].Commit.Hash != "c1" || w.view().Commit.Hash != "other-directory" {
			t.Errorf("history = %+v", h)
		}
		w.expectSync(api.SyncInSync, "")
	})
}

func TestRepeatedRollbacksGoFurtherBack(t *testing.T) {
	w := newWorld(t)
	for i := 1; i <= 3; i++ {
		w.submit(shop, "web", fmt.Sprint("web:", i))
		w.record(api.ProjectRevisionRequest{})
	}
	for _, want := range []int{2, 1} {
		target, err := RollbackTarget(w.store.Snapshot(), shop, 0)
		if err != nil || target.Number != want {
			t.Fatalf("target = %d, %v; want %d", target.Number, err, want)
		}
		w.submit(shop, "web", fmt.Sprint("web:", want))
		w.record(api.ProjectRevisionRequest{RollbackTo: want})
	}
	if target, err := RollbackTarget(w.store.Snapshot(), shop, 0); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("target = %d, %v; want none", target.Number, err)
	}
	if _, err := RollbackTarget(w.store.Snapshot(), shop, 9); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("revision 9: %v", err)
	}
}

// Each bad commit adds two job versions, which soon replace the one that the revision names.
func TestRevisionOutlastsItsJobVersion(t *testing.T) {
	w := newWorld(t)
	w.submit(shop, "web", "web:good")
	w.record(api.ProjectRevisionRequest{})
	for range state.DefaultTrackedVersions {
		w.submit(shop, "web", "web:bad")
		w.submit(shop, "web", "web:good")
	}
	w.submit(shop, "web", "web:bad")
	target, err := RollbackTarget(w.store.Snapshot(), shop, 0)
	w.must(err)
	if job := w.store.Snapshot().JobVersion("default", "shop-web", target.Jobs["shop-web"].Version); job == nil || imagesOf(job)[0] != "web:good" {
		t.Errorf("the target has version %d", target.Jobs["shop-web"].Version)
	}
}

func TestDriftIsReportedButAutoscalingIsNot(t *testing.T) {
	inWorld(t, func(w *world) {
		scaled := func(count int) {
			w.commit(&state.RegisterJob{Job: newJob(t, shop, "auto", container("a"), fmt.Sprintf(`"Count": %d,
				"Scaling": {"Min": 1, "Max": 9, "Policy": {"check": [{"cpu": [{"source": "nomad-apm", "query": "avg_cpu", "strategy": [{"target-value": [{"target": 70}]}]}]}]}},`, count))})
		}
		scaled(1)
		for _, name := range []string{"edited", "removed", "stopped"} {
			w.submit(shop, name, "a")
		}
		w.addShop()
		scaled(5)
		w.expectSync(api.SyncInSync, "")
		w.submit(shop, "edited", "b")
		w.commit(StopCommand(w.store.Snapshot().Job("default", "shop-removed"), true, time.Now()))
		w.commit(StopCommand(w.store.Snapshot().Job("default", "shop-stopped"), false, time.Now()))
		var got []string
		for _, s := range w.view().Services {
			got = append(got, s.Name+"="+string(s.Drift))
		}
		if want := []string{"auto=", "edited=edited", "stopped=stopped", "web=", "removed=removed"}; !slices.Equal(got, want) {
			t.Errorf("drift = %q, want %q", got, want)
		}
		w.pass(time.Hour)
		w.expectRuns("c1 succeeded")
		w.expectSync(api.SyncOutOfSync, "service edited was edited")
	})
}

func TestURLsHaveThePortsOfTheIngress(t *testing.T) {
	w := newWorld(t)
	w.commit(&state.RegisterJob{Job: newJob(t, shop, "web", container("a"), `"Networks": [{"DynamicPorts": [{"Label": "http"}]}],
		"Services": [{"Name": "web", "PortLabel": "http", "Tags": ["ingress.host=shop.example.org"]}],`)})
	for ports, want := range map[string]string{"80/tcp,443/tcp": "https://shop.example.org", "10.0.0.1:80/tcp,[::1]:80/tcp,8443/tcp": "https://shop.example.org:8443"} {
		w.registerNode(func(n *cluster.Node) {
			n.Attributes[cluster.AttributeIngress], n.Attributes[cluster.AttributeIngressPorts] = "http,https", ports
		})
		if got := w.view().Services[0].URLs; !slices.Equal(got, []string{want}) {
			t.Errorf("with the ports %s, URLs = %q, want %s", ports, got, want)
		}
	}
}

func TestJobThatAFailedSyncHasKeptIsNotDrift(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.push("c2")
		w.submit(shop, "web", "web:2")
		w.pass(time.Second)
		w.report(api.ProjectRunResult{State: api.RunFailed, Kept: []string{"shop-web"}})
		if drift := w.view().Services[0].Drift; drift != "" {
			t.Errorf("drift = %s", drift)
		}
	})
}

func TestNewProjectDoesNotInheritAHistory(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addShop()
		w.edit(shop, func(e *Edit) error { e.Delete(); return nil })
		w.commit(StopCommand(w.store.Snapshot().Job("default", "shop-web"), true, time.Now()))
		w.configure(shop, gitSettings("https://git.example.org/other.git"))
		if h := ReadHistory(w.store.Snapshot(), shop); len(h.Revisions) > 0 {
			t.Errorf("history = %+v", h)
		}
	})
}

func TestFailedFirstDeploymentIsNoRollbackTarget(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure(shop, gitSettings("https://git.example.org/shop.git"))
		w.submit(shop, "web", "web:bad")
		w.report(api.ProjectRunResult{State: api.RunFailed})
		w.push("c2")
		if got, h := w.running().Baseline, ReadHistory(w.store.Snapshot(), shop); len(got)+len(h.Revisions) > 0 {
			t.Errorf("the baseline is %v and the history %+v, want both empty", got, h)
		}
	})
}

func TestRollbackWithoutRevisionsDoesNotPointToTheHistory(t *testing.T) {
	w := newWorld(t)
	w.submit(shop, "web", "web:1")
	_, err := RollbackTarget(w.store.Snapshot(), shop, 0)
	if cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), "only a successful deployment") {
		t.Errorf("got %v, want the reason for the empty history", err)
	}
}

// Version 0.3.0 has recorded no revisions.
func TestJobsWithoutHistoryBecomeTheFirstRevision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.submit(shop, "web", "web:1")
		w.configure(shop, gitSettings("https://git.example.org/shop.git"))
		baseline := w.running().Baseline
		w.submit(shop, "web", "web:bad")
		w.report(api.ProjectRunResult{State: api.RunFailed})
		target, err := RollbackTarget(w.store.Snapshot(), shop, 0)
		if w.must(err); len(baseline) != 1 || !maps.Equal(target.Jobs, baseline) {
			t.Errorf("a rollback restores %v, want %v from before the run", target.Jobs, baseline)
		}
	})
}
