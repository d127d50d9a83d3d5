package web

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestDeleteEvals(t *testing.T) {
	w := newTestAPI(t)
	allocs := w.populate("web", "stopping")
	running, pending := allocs[0].EvalID.String(), w.register("waiting").EvalID.String()
	stop, err := w.client.DeregisterJob(t.Context(), "stopping", true, api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	refused := func(req api.EvalDeleteRequest, code cluster.Code, text string) {
		t.Helper()
		before := w.Snapshot().KeyIndex(state.TableKey(state.Evals))
		_, err := w.client.DeleteEvaluations(t.Context(), req)
		if err == nil || cluster.CodeOf(err) != code || !strings.Contains(err.Error(), text) || w.Snapshot().KeyIndex(state.TableKey(state.Evals)) != before {
			t.Errorf("%+v: code %q, %v; want %q, %q and no deletion", req, cluster.CodeOf(err), err, code, text)
		}
	}
	refused(api.EvalDeleteRequest{EvalIDs: []string{pending}}, cluster.CodeRejected, "eval broker is enabled")
	if _, err := w.Apply(t.Context(), &state.DeleteEvals{IDs: []cluster.ID{stop.EvalID}}); err != state.ErrBrokerEnabled {
		t.Errorf("the state store with an enabled broker: %v, want ErrBrokerEnabled", err)
	}

	w.mustDo("PUT", api.SchedulerWrite.Path, `{"PauseEvalBroker": true}`)
	if settings, err := w.client.SchedulerSettings(t.Context()); err != nil || !settings.PauseEvalBroker {
		t.Fatalf("got %+v, %v; want a paused broker", settings, err)
	}
	refused(api.EvalDeleteRequest{}, cluster.CodeInvalid, "either")
	refused(api.EvalDeleteRequest{EvalIDs: []string{pending}, Filter: "JobID == x"}, cluster.CodeInvalid, "either")
	refused(api.EvalDeleteRequest{Filter: "Nothing == x"}, cluster.CodeInvalid, "filter")
	refused(api.EvalDeleteRequest{EvalIDs: []string{pending, otherID.String()}}, cluster.CodeNotFound, "eval not found")
	refused(api.EvalDeleteRequest{EvalIDs: []string{pending, running}}, cluster.CodeRejected, "is running")
	refused(api.EvalDeleteRequest{EvalIDs: []string{stop.EvalID.String()}}, cluster.CodeRejected, "has yet to stop")

	if count, err := w.client.DeleteEvaluations(t.Context(), api.EvalDeleteRequest{EvalIDs: []string{strings.ToUpper(pending), pending}}); count != 1 || err != nil {
		t.Errorf("by ID: %d, %v; want 1", count, err)
	}
	if again := w.register("waiting"); !strings.Contains(again.Warnings, "the eval broker is paused") {
		t.Errorf("warnings of a registration: %q, want \"the eval broker is paused\"", again.Warnings)
	}
	if why := w.do("GET", api.JobWhyRead.URL("waiting"), "").body; !strings.Contains(why, "the eval broker is paused") {
		t.Errorf("diagnosis: %s, want \"the eval broker is paused\"", why)
	}
	if count, err := w.client.DeleteEvaluations(t.Context(), api.EvalDeleteRequest{Filter: `JobID != "stopping"`}); count != 1 || err != nil {
		t.Errorf("by filter: %d, %v; want 1", count, err)
	}
	if left, _, err := w.client.Evaluations(t.Context(), api.Query{}); err != nil || len(left) != 3 || w.Snapshot().Eval(allocs[0].EvalID) == nil {
		t.Errorf("%d evaluations are left, %v; want 3, including the allocation's", len(left), err)
	}
}

// olderServers is a backend with a server that supports no gated command.
type olderServers struct{ *testAPI }

func (olderServers) CheckSupported(state.Kind) error { return cluster.NeedsUpgrade("upgrade it first") }

func TestBrokerIsNotPausedWithOlderServer(t *testing.T) {
	w := newUnlistenedAPI(t)
	w.handler.(*apiHandler).Core = olderServers{w}
	if got := w.doAs(root, "", "PUT", api.SchedulerWrite.Path, `{"PauseEvalBroker": true}`); got.Code != 400 || !strings.Contains(got.Body.String(), "upgrade it first") {
		t.Errorf("got %d %s, want 400 \"upgrade it first\"", got.Code, got.Body)
	}
}
