package serverproxy

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/web"
)

func TestOwnRequestsGoToTheLeaderUntilItFails(t *testing.T) {
	network := agenttest.NewNetwork(t)
	follower, leader, self := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	var failing atomic.Bool
	addrs := map[cluster.ID]map[string]any{}
	for _, id := range []cluster.ID{follower, leader} {
		network.Add(id, pki.RoleServer, func(w http.ResponseWriter, _ *http.Request) {
			if id == leader && failing.Load() {
				panic(http.ErrAbortHandler)
			}
			w.Write([]byte(id.String()))
		})
		at, _ := network.Address(id)
		addrs[id] = map[string]any{"rpc": at, "server": true}
	}
	text, _ := json.Marshal(addrs)
	file := filepath.Join(t.TempDir(), "nodes.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	directory, err := peers.Open(peers.Config{File: file, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	dialer := network.Add(self, pki.RoleClient, func(http.ResponseWriter, *http.Request) {}).Dialer
	p := &proxy{self: self, directory: directory, dialer: dialer, picker: peers.NewServerPicker(directory, dialer), leader: func() cluster.ID { return leader }}
	for _, want := range []cluster.ID{leader, follower} {
		got := httptest.NewRecorder()
		p.ServeHTTP(got, httptest.NewRequestWithContext(web.AsNode(t.Context(), self), "GET", api.SelfAllocs.URL(self.String())+"?index=1", nil))
		if got.Body.String() != want.String() {
			t.Errorf("the response is %q, want one from server %s", got.Body, want)
		}
		failing.Store(true)
	}
}
