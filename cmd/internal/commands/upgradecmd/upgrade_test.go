package upgradecmd

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/binaries"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

func TestUpgradeOrdersServersFirstLeaderLast(t *testing.T) {
	id := func(n byte) cluster.ID { return cluster.ID{15: n} }
	view := &api.ClusterView{Leader: id(1), Servers: []api.ServerView{
		{ID: id(1), Name: "a", Status: "alive"}, {ID: id(2), Name: "b", Status: "alive"},
		{ID: id(3), Name: "c", Status: "failed"}, {ID: id(4), Name: "d", Status: "left"}}}
	nodes := []api.NodeListStub{
		{ID: id(1), Name: "a", Status: cluster.NodeStatusReady}, {ID: id(6), Name: "f", Status: cluster.NodeStatusReady},
		{ID: id(5), Name: "e", Status: cluster.NodeStatusReady}, {ID: id(7), Name: "g", Status: cluster.NodeStatusDown}}
	alive, lost := orderTargets(view, nodes)
	var order []string
	for _, n := range alive {
		order = append(order, n.Name+" "+n.role())
	}
	if have, want := strings.Join(order, ", "), "b server, a leader, e client, f client"; have != want {
		t.Errorf("order = %s, want %s", have, want)
	}
	if have := strings.Join(lost, " "); have != "c g" {
		t.Errorf("lost nodes = %q, want \"c g\"", have)
	}
}

func TestUpgradeChecksAllNodesFirst(t *testing.T) {
	pi, pc, current := &api.Binary{OS: "linux", Arch: "arm64", SHA256: "old"}, &api.Binary{OS: "linux", Arch: "amd64", SHA256: "old"}, &api.Binary{OS: "linux", Arch: "amd64", SHA256: "new"}
	readOnly := &api.Binary{OS: "linux", Arch: "amd64", SHA256: "old", Refusal: "its disk is read-only"}
	builds := []binaries.File{{OS: "linux", Arch: "amd64", SHA256: "new"}}
	for _, c := range []struct {
		name     string
		programs []*api.Binary
		todo     int
		problem  string
	}{
		{"upgraded nodes are skipped", []*api.Binary{pc, current}, 1, ""},
		{"another architecture", []*api.Binary{pc, pi}, 1, "needs a binary for linux/arm64"},
		{"a node that cannot be upgraded", []*api.Binary{readOnly, pc}, 1, "its disk is read-only"},
	} {
		var nodes []upgradeTarget
		for _, p := range c.programs {
			nodes = append(nodes, upgradeTarget{Name: "n", app: p})
		}
		todo, err := assignBinaries(nodes, builds)
		if len(todo) != c.todo || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%s: %d nodes, %v; want %d nodes and error %q", c.name, len(todo), err, c.todo, c.problem)
		}
	}
}

// flakyNode accepts a binary like a real node, but loses one request or its response.
type flakyNode struct {
	lost int  // number of the lost request, from 1
	back bool // the response is lost, not the request
	late bool // the lost install request arrives just before the next one

	mu       sync.Mutex
	requests int
	app      []byte
	last     *api.BinaryUpgrade
	installs int
}

func (n *flakyNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.requests++
	if n.late && n.requests > n.lost && r.URL.Path == api.ProgramInstall.Path {
		n.do(r)
		http.Error(w, "a version is being tried", http.StatusConflict)
		return
	}
	if n.requests != n.lost {
		json.NewEncoder(w).Encode(n.do(r))
		return
	}
	if n.back {
		n.do(r)
	}
	http.Error(w, "the node was lost while it was asked", http.StatusServiceUnavailable)
}

func (n *flakyNode) do(r *http.Request) any {
	switch {
	case r.Method == http.MethodGet:
		return api.Binary{Last: n.last}
	case r.URL.Path == api.ProgramInstall.Path:
		n.installs++
		n.last = &api.BinaryUpgrade{SHA256: "new", At: clitest.Now, State: api.UpgradePending}
		return nil
	}
	offset, _ := strconv.Atoi(r.URL.Query().Get("offset"))
	part, _ := io.ReadAll(r.Body)
	n.app = append(n.app[:offset], part...)
	return api.ProgramPart{Size: int64(len(n.app))}
}

func TestUpgradeInstallsOnceDespiteLostRequests(t *testing.T) {
	program := bytes.Repeat([]byte("seven b"), api.MaxBody/3) // three parts
	failed := &api.BinaryUpgrade{SHA256: "new", At: clitest.Now.Add(-time.Hour), State: api.UpgradeRolledBack}
	for name, node := range map[string]*flakyNode{
		"chunk request":   {lost: 2},
		"chunk response":  {lost: 2, back: true},
		"install request": {lost: 4},
		"install request, after an earlier attempt": {lost: 4, last: failed},
		"install request, repeatedly":               {lost: 4, late: true},
		"install response":                          {lost: 4, back: true, last: failed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := upgradeTarget{app: &api.Binary{Last: node.last}, build: binaries.File{SHA256: "new"}}
			server := httptest.NewServer(node)
			client, err := api.New(api.Config{Address: server.URL})
			if err == nil {
				err = n.uploadAndInstall(t.Context(), client, program, time.Minute)
			}
			server.Close()
			if err != nil || !bytes.Equal(node.app, program) || node.installs != 1 {
				t.Errorf("%d of %d bytes arrived, installed %d times, %v; want all bytes, installed once", len(node.app), len(program), node.installs, err)
			}
		})
	}
}

func TestHasCaughtUp(t *testing.T) {
	id := cluster.ID{15: 1}
	view := &api.ClusterView{Leader: id, Servers: []api.ServerView{{ID: id, Copy: &api.Copy{LastIndex: 7}}, {ID: cluster.ID{15: 2}}}}
	if newestIndex(view) != 7 || !hasCaughtUp(view, id, 7) || hasCaughtUp(view, id, 8) || hasCaughtUp(view, cluster.ID{15: 2}, 7) {
		t.Errorf("view %+v: want newest index 7, reached only by %s", view, id)
	}
	view.Leader = cluster.ID{}
	if hasCaughtUp(view, id, 7) {
		t.Error("caught up without a leader")
	}
}

func TestUpgradeNeedsOneSourceOfBinaries(t *testing.T) {
	s := clitest.NewSession(t, Command)
	for line, want := range map[string]string{
		"upgrade":                     "specify either -version",
		"upgrade -version 1.2.3 dist": "specify either -version",
		"upgrade -version 1.2.3":      "this build has no release key",
	} {
		if out, status := s.Run(strings.Fields(line)...); status != 1 || !strings.Contains(out, want) {
			t.Errorf("cluster %s: status %d, want an error with %q:\n%s", line, status, want, out)
		}
	}
}
