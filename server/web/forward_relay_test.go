package web

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// leaderlessFor returns the view of a server that has had no leader for a while.
func leaderlessFor(since time.Duration) *server.Leadership {
	return &server.Leadership{LastContact: since}
}

// newPartitionedServers returns a server that is cut off from the leader, one that reaches both,
// and the leader.
func newPartitionedServers(t *testing.T) (cut, between, leader *testAPI, hops func() []string) {
	cut, between, leader = newUnlistenedAPI(t), newUnlistenedAPI(t), newUnlistenedAPI(t)
	var all []string
	connState := newTestCA(t).connState(cluster.ID{7}, pki.RoleServer)
	to := func(name string, w *testAPI) ForwardFunc {
		return func(rw http.ResponseWriter, r *http.Request) error {
			all = append(all, name+" "+r.Header.Get(headerForwarded))
			got, r := httptest.NewRecorder(), r.Clone(r.Context())
			r.TLS = connState
			w.handler.ServeHTTP(got, r)
			if got.Header().Get(cluster.HeaderError) == string(cluster.CodeUnavailable) {
				return cluster.Errorf(cluster.CodeUnavailable, "%s", got.Body)
			}
			rw.WriteHeader(got.Code)
			_, err := io.Copy(rw, got.Body)
			return err
		}
	}
	cut.leader.Store(leaderlessFor(time.Minute))
	between.leader.Store(&server.Leadership{ID: otherID})
	cut.forward, between.forward = to("between", between), to("leader", leader)
	for _, w := range []*testAPI{cut, between} {
		w.handler.(*apiHandler).Another = func(_ context.Context, tried []cluster.ID) cluster.ID {
			if len(tried) > 0 {
				return cluster.ID{}
			}
			return nodeID
		}
	}
	return cut, between, leader, func() []string { defer func() { all = nil }(); return all }
}

// serve calls the handler directly, without a socket.
func (a *testAPI) serve(method, path, body string) *httptest.ResponseRecorder {
	got, r := httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader(body))
	if body == "" {
		r = httptest.NewRequest(method, path, nil)
	}
	a.handler.ServeHTTP(got, r)
	return got
}

// TestLeaderlessServerRelaysViaPeers checks the hops of reads and writes around a partition.
func TestLeaderlessServerRelaysViaPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, between, leader, hops := newPartitionedServers(t)
		start := time.Now()
		got := cut.serve("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`)
		if want := "between 2, leader 1"; got.Code != 200 || strings.Join(hops(), ", ") != want || time.Since(start) > time.Second {
			t.Errorf("a write: %d %q after %v, want 200 within 1s via %q", got.Code, got.Body, time.Since(start), want)
		}
		if leader.Snapshot().Job("default", "web") == nil {
			t.Error("the leader has no job")
		}
		if got := cut.serve("GET", "/v1/job/web", ""); got.Code != 200 || !strings.Contains(got.Body.String(), "team-web") {
			t.Errorf("a read: %d %q, want 200 and the job", got.Code, got.Body)
		}
		hops()

		// Both servers have lost the leader. They poll each other until the request times out.
		between.leader.Store(leaderlessFor(time.Minute))
		start = time.Now()
		got = cut.serve("GET", "/v1/job/web", "")
		if got.Code != 500 || got.Body.String() != "No cluster leader" || time.Since(start) > leaderTimeout+time.Second {
			t.Errorf("without a leader: %d %q after %v, want 500 \"No cluster leader\" within the timeout", got.Code, got.Body, time.Since(start))
		}
		if tried := hops(); len(tried) < 2 || len(tried) > int(leaderTimeout/relayInterval)+1 || strings.Contains(strings.Join(tried, ""), "leader") {
			t.Errorf("hops = %q, want rate-limited retries that never reach the leader", tried)
		}

		// During an election a server waits instead of relaying.
		cut.leader.Store(leaderlessFor(0))
		time.AfterFunc(time.Second, func() { cut.leader.Store(leader.leader.Load()) })
		if got := cut.serve("GET", "/v1/jobs", ""); got.Code != 200 || len(hops()) != 0 {
			t.Errorf("in an election: %d %q, want 200 without a relay", got.Code, got.Body)
		}
	})
}

// TestBlockingQuerySwitchesToRelay partitions the leader from this server while a query blocks.
func TestBlockingQuerySwitchesToRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, _, leader, _ := newPartitionedServers(t)
		leader.serve("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`)
		cut.leader.Store(&server.Leadership{ID: otherID})
		around := cut.forward
		cut.forward = func(w http.ResponseWriter, r *http.Request) error {
			if r.Header.Get(headerForwarded) == forwardFinal {
				<-r.Context().Done()
				return r.Context().Err()
			}
			return around(w, r)
		}
		time.AfterFunc(time.Minute, func() { cut.leader.Store(leaderlessFor(time.Second)) })
		time.AfterFunc(time.Minute+time.Second, func() { cut.leader.Store(leaderlessFor(2 * time.Second)) })
		start := time.Now()
		if got := cut.serve("GET", "/v1/jobs?index=5&wait=5m", ""); got.Code != 200 || time.Since(start) > time.Minute+2*time.Second {
			t.Errorf("got %d %q after %v, want 200 within 62s", got.Code, got.Body, time.Since(start))
		}
	})
}

// TestRelayedQueryReturnsToLeader checks that a relayed query does not keep waiting on a relay that
// fails.
func TestRelayedQueryReturnsToLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, between, leader, _ := newPartitionedServers(t)
		leader.serve("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`)
		cut.forward = func(w http.ResponseWriter, r *http.Request) error {
			if r.Header.Get(headerForwarded) == forwardRelay {
				<-r.Context().Done() // the relay fails silently
				return r.Context().Err()
			}
			return between.forward(w, r)
		}
		time.AfterFunc(time.Minute, func() { cut.leader.Store(&server.Leadership{ID: otherID}) })
		start := time.Now()
		if got := cut.serve("GET", "/v1/jobs?index=5&wait=5m", ""); got.Code != 200 || time.Since(start) > time.Minute+time.Second {
			t.Errorf("got %d %q after %v, want 200 within 61s", got.Code, got.Body, time.Since(start))
		}
	})
}

// A server that has just booted relays its first requests, and learns of the leader a moment later.
func TestNodeStreamOutlastsLeaderChange(t *testing.T) {
	for name, before := range map[string]*server.Leadership{"relayed": leaderlessFor(time.Minute), "forwarded": {ID: nodeID}} {
		synctest.Test(t, func(t *testing.T) {
			cut, _, _, _ := newPartitionedServers(t)
			cut.leader.Store(before)
			cut.forward = func(w http.ResponseWriter, r *http.Request) error {
				io.WriteString(w, "first ")
				if timeutil.Sleep(r.Context(), time.Minute) {
					io.WriteString(w, "last")
				}
				return nil
			}
			time.AfterFunc(time.Second, func() { cut.leader.Store(&server.Leadership{ID: otherID}) })
			if got := cut.serve("GET", api.FSLogs.URL(cluster.ID{1}.String()), "").Body.String(); got != "first last" {
				t.Errorf("%s: got %q, want the whole stream", name, got)
			}
		})
	}
}

func TestServerRequestsAreNotRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, _, _, hops := newPartitionedServers(t)
		own := httptest.NewRequest("GET", api.SelfAllocs.URL(nodeID.String()), nil).WithContext(asServer(context.Background(), nodeID))
		got := httptest.NewRecorder()
		cut.handler.ServeHTTP(got, own)
		if got.Code != 500 || got.Body.String() != "No cluster leader" || len(hops()) != 0 {
			t.Errorf("got %d %q, want 500 \"No cluster leader\" without a relay", got.Code, got.Body)
		}
	})
}

func TestRetriedRelayedWriteAppliesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, _, leader, _ := newPartitionedServers(t)
		around, first := cut.forward, true
		cut.forward = func(w http.ResponseWriter, r *http.Request) error {
			if first {
				first = false
				around(httptest.NewRecorder(), r)
				return cluster.Errorf(cluster.CodeUnavailable, "ask node %s: connection reset", nodeID)
			}
			return around(w, r)
		}
		got := cut.serve("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`)
		if job := leader.Snapshot().Job("default", "web"); got.Code != 200 || job == nil || job.Version != 0 {
			t.Errorf("got %d %q, %+v; want 200 and version 0", got.Code, got.Body, job)
		}
	})
}

func TestRetriesToBusyLeaderAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const busy = 10 * time.Second // until the leader responds
		follower, requested := newUnlistenedAPI(t), 0
		follower.leader.Store(&server.Leadership{ID: otherID})
		follower.forward = func(_ http.ResponseWriter, r *http.Request) error {
			requested++
			timeutil.Sleep(r.Context(), busy)
			return cluster.Errorf(cluster.CodeUnavailable, "the leader is too busy")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		start, got := time.Now(), httptest.NewRecorder()
		r := httptest.NewRequestWithContext(ctx, "PUT", "/v1/jobs", strings.NewReader(`{"Job": `+jobText("web")+`}`))
		follower.handler.ServeHTTP(got, r)
		if got.Code != 500 || !strings.Contains(got.Body.String(), "too busy") || time.Since(start) > maxRetryDuration+busy || requested > 4 {
			t.Errorf("got %d %q after %v and %d requests, want 500 \"too busy\" in time after at most 4", got.Code, got.Body, time.Since(start), requested)
		}
	})
}
