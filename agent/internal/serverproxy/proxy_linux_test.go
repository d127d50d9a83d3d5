package serverproxy

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// A server dies after forwarding a restart request to a node. The next server must forward the same
// request ID, so that the node can deduplicate it. Headers that the caller forged must not be
// forwarded.
func TestFailoverKeepsRequestIDAndDropsForgedHeaders(t *testing.T) {
	w := agenttest.NewNetwork(t)
	first, next, node, self := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}, cluster.ID{4}
	var mu sync.Mutex
	var requestIDs []string // as the node received them
	w.Add(node, pki.RoleClient, func(rw http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		requestIDs = append(requestIDs, r.Header.Get(api.HeaderRequestID))
	})
	var headers []string // internal headers that the servers received
	died := false        // one server has died
	relay := func(id cluster.ID) {
		var server *agenttest.Node
		server = w.Add(id, pki.RoleServer, func(rw http.ResponseWriter, r *http.Request) {
			mu.Lock()
			for name := range r.Header {
				if strings.HasPrefix(name, "X-Cluster-") {
					headers = append(headers, name)
				}
			}
			mu.Unlock()
			resp := httptest.NewRecorder()
			if err := server.Dialer.Forward(node, resp, r); err != nil {
				t.Error(err)
			}
			mu.Lock()
			dies := !died
			died = true
			mu.Unlock()
			if dies {
				panic(http.ErrAbortHandler)
			}
			rw.WriteHeader(resp.Code)
		})
	}
	relay(first)
	relay(next)
	addrs := map[cluster.ID]map[string]any{}
	for _, id := range []cluster.ID{first, next} {
		at, _ := w.Address(id)
		addrs[id] = map[string]any{"rpc": at, "server": true}
	}
	text, err := json.Marshal(addrs)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "nodes.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	directory, err := peers.Open(peers.Config{File: file, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	client := w.Add(self, pki.RoleClient, func(http.ResponseWriter, *http.Request) {})
	p := &proxy{self: self, directory: directory, dialer: client.Dialer, picker: peers.NewServerPicker(directory, client.Dialer)}
	r := httptest.NewRequest("PUT", api.AllocRestart.URL(cluster.ID{7}.String()), strings.NewReader("{}"))
	r.Header.Set("X-Cluster-Forwarded", "1")
	r.Header.Set("X-Cluster-Caller", first.String())
	got := httptest.NewRecorder()
	p.ServeHTTP(got, r)
	mu.Lock()
	defer mu.Unlock()
	if got.Code != http.StatusOK || len(requestIDs) != 2 || requestIDs[0] == "" || requestIDs[0] != requestIDs[1] {
		t.Errorf("got %d %q with request IDs %q, want 200 and the same ID twice", got.Code, got.Body, requestIDs)
	}
	if slices.Sort(headers); !slices.Equal(headers, []string{"X-Cluster-Person", "X-Cluster-Person"}) {
		t.Errorf("the servers got %q, want only X-Cluster-Person, twice", headers)
	}
}

func TestOwnRetriesSpreadWithClusterSize(t *testing.T) {
	for _, c := range []struct {
		own     bool
		members int
		random  float64
		want    time.Duration
	}{
		{false, 99, 1, 100 * time.Millisecond},
		{true, 3, 1, 140 * time.Millisecond},
		{true, 99, 0, 100 * time.Millisecond},
		{true, 99, 0.5, 600 * time.Millisecond},
		{true, 5000, 1, 2100 * time.Millisecond},
	} {
		if got := roundDelay(c.own, c.members, c.random); got != c.want {
			t.Errorf("roundDelay(%t, %d, %v) = %v, want %v", c.own, c.members, c.random, got, c.want)
		}
	}
}
