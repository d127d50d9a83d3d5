package nodecmd

import (
	"bytes"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// After a forced drain has started, there would be nothing left to predict.
func TestDrainIsPredictedBeforeItStarts(t *testing.T) {
	s := newSession(t)
	s.Fake.Handlers[api.NodesImpact] = func(_ string, q url.Values, _ []byte) (any, error) {
		if s.Fake.Nodes[0].DrainStrategy != nil || q.Get("drain") != "true" {
			return []api.NodeImpact{{}}, nil
		}
		return []api.NodeImpact{outage("n1", 1)}, nil
	}
	if out, status := s.Run("node", "drain", "-enable", "-force", "n1"); status != exitcode.OK || !strings.Contains(out, "will stop 1 service now") {
		t.Errorf("status %d:\n%s\nwant status 0 and a warning", status, out)
	}
}

func TestDrainWarnsOfSystemJobsUnlessIgnored(t *testing.T) {
	s := newSession(t)
	respond(s, api.NodeAllocsList, []*cluster.Allocation{{Job: &cluster.Job{ID: "dns", Namespace: "default", Type: cluster.JobTypeSystem}}})
	respond(s, api.NodesImpact, []api.NodeImpact{{NodeID: s.Fake.Nodes[0].ID, Outage: true,
		Services: []api.ServiceImpact{{Namespace: "default", JobID: "dns", Name: "dns", Outcome: api.OutcomeStaysDown}}}})
	if out, _ := s.Run("node", "drain", "-enable", "-detach", "n1"); !strings.Contains(out, "last, which takes down dns") || strings.Contains(out, "in 1h") {
		t.Errorf("got %s, want a warning without the deadline", out)
	}
	if out, _ := s.Run("node", "drain", "-enable", "-detach", "-ignore-system", "n1"); strings.Contains(out, "Warning") {
		t.Errorf("with -ignore-system: got %s, want no warning", out)
	}
}

func TestDrainStartsWithoutPrediction(t *testing.T) {
	s := newSession(t)
	delete(s.Fake.Handlers, api.NodesImpact)
	out, status := s.Run("node", "drain", "-enable", "-detach", "n1")
	if status != exitcode.OK || s.Fake.Nodes[0].DrainStrategy == nil || !strings.Contains(out, "it is unknown which services") {
		t.Errorf("status %d:\n%s\nwant a drain, status 0 and a warning", status, out)
	}
}

func TestDrainDoesNotWaitForHungPrediction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, err := api.New(api.Config{HTTP: &http.Client{Transport: handlerTransport(func(reply http.ResponseWriter, r *http.Request) {
			if r.URL.Path == api.NodesImpact.Path {
				<-r.Context().Done()
			}
			_, _ = reply.Write([]byte(`{"Status": "ready"}`))
		})}})
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		c := (&clitest.Session{}).App(&out, &out).NewContext(t.Context())
		err = startDrain(c, client, cluster.ID{1}, api.NodeDrainRequest{DrainSpec: &cluster.DrainSpec{}})
		if err != nil || !strings.Contains(out.String(), "drain strategy set") || !strings.Contains(out.String(), "took too long") {
			t.Errorf("got %v:\n%s\nwant a drain and a warning", err, &out)
		}
	})
}

func TestDrainProgressDoesNotBlameCapacityForVolume(t *testing.T) {
	reason := cluster.PlacementReason{Code: cluster.PlacementVolumeClaimed, Volume: "data", Node: "n1", NodeState: cluster.UnavailableDraining}
	e := &cluster.Evaluation{Namespace: "default", JobID: "db", FailedTGAllocs: map[string]cluster.AllocMetric{
		"db": {NodesEvaluated: 2, ConstraintFiltered: map[string]int{reason.Key(): 2}}}}
	const want = "Job \"db\" cannot move; group \"db\": its volume \"data\" is on this node: move it with `cluster volume move data -to NODE`"
	if got := blockedMessage(e, "n1"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
