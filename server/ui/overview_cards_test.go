package ui

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestNothingStartsOnDisconnectedNode(t *testing.T) {
	load := &api.NodeLoad{Jobs: []api.JobLoad{{JobID: "db", Instances: 1}}}
	card := newNodeCard(&api.NodeListStub{Status: cluster.NodeStatusDisconnected}, load)
	if got, want := card.Jobs[0], (jobOnNode{ID: "db", Unknown: 1}); got != want {
		t.Errorf("job = %+v, want %+v", got, want)
	}
}

func TestMessageShowsCommandsAsCode(t *testing.T) {
	const want = "run <code>a &lt;b&gt; 2030-01-01T00:00:00Z</code> &amp; `c"
	if got := formatMessage("run `a <b> 2030-01-01T00:00:00Z` & `c", time.Now()); got != want {
		t.Errorf("message = %q, want %q", got, want)
	}
}
