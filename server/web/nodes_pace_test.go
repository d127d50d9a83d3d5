package web

import (
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

func TestLeadershipIsConfirmedUnlessANodeResumes(t *testing.T) {
	w := newTestAPI(t)
	self := w.asNode(nodeID)
	if _, err := self.RegisterSelf(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	seen := w.Snapshot().Index()
	w.placeAlloc("web", w.register("web").EvalID)
	var confirmed atomic.Bool
	w.onBarrier = func() { confirmed.Store(true) }
	for _, c := range []struct {
		name  string
		index uint64
		epoch string
		want  bool
	}{
		{"the first query", 0, "0", true},
		{"an index of another epoch", seen, "7", true},
		{"an index without an epoch", seen, "", true},
		{"an index of this epoch", seen, "0", false},
	} {
		confirmed.Store(false)
		got, err := self.OwnAllocations(t.Context(), nodeID, api.Query{Index: c.index, Wait: time.Minute, Params: url.Values{"epoch": {c.epoch}}})
		if err != nil || len(got.Changed) != 1 {
			t.Fatalf("%s: %+v, %v; want 1 changed allocation", c.name, got, err)
		}
		if confirmed.Load() != c.want {
			t.Errorf("%s: leadership confirmed: %v, want %v", c.name, confirmed.Load(), c.want)
		}
	}
}
