package web

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/state"
)

// Problems computes the list as a server without gossip does.
func (a *testAPI) Problems() []api.Problem {
	return problems.Find(problems.Input{Now: time.Now(), Snapshot: a.Snapshot(), Leaderless: a.Leadership().ID.IsZero()})
}

func TestProblemsAreFilteredByACL(t *testing.T) {
	w := newTestAPI(t)
	w.populate("shop", "web")
	w.apply(&state.NodeStatus{At: 9, ID: nodeID, Status: cluster.NodeStatusDown})
	w.requireAuth(map[string]string{
		"web":     "namespace \"default\" {\n job \"web\" { policy = \"read\" }\n}",
		"monitor": "node { policy = \"read\" }\nagent { policy = \"read\" }",
		"quota":   `quota { policy = "read" }`,
	})
	for token, want := range map[string]struct {
		objects []string
		hidden  int
	}{"web": {[]string{"web"}, 0}, "monitor": {[]string{"one"}, 2}} {
		var list api.ProblemList
		got := w.doAs(HostIdentity{Standing: Remote}, token, "GET", api.ProblemsList.Path, "")
		if err := json.Unmarshal(got.Body.Bytes(), &list); err != nil || list.Hidden != want.hidden ||
			!slices.EqualFunc(list.Problems, want.objects, func(p api.Problem, object string) bool { return p.Object == object && p.CausedBy == "" }) {
			t.Errorf("%s: %s, want %+v", token, got.Body, want)
		}
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "quota", "GET", api.ProblemsList.Path, ""); got.Code != http.StatusForbidden {
		t.Errorf("with an unrelated token: %d %s, want 403", got.Code, got.Body)
	}
}

func TestOnlyOperatorsManageChannelsAndNobodyReadsCredentials(t *testing.T) {
	paths := make(chan string, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { paths <- r.URL.Path }))
	defer receiver.Close()
	w := newTestAPI(t) // authentication is not required
	root, body := HostIdentity{Standing: Operator, Name: "root"}, `{"Type": "webhook", "URL": "`+receiver.URL+`/hunter2", "Secret": "hunter2"}`
	expect := func(who HostIdentity, route api.Route, query string, status int) string {
		t.Helper()
		got := w.doAs(who, "", route.Method, route.URL("hook")+query, body)
		if got.Code != status || strings.Contains(got.Body.String(), "hunter2") {
			t.Errorf("%s %s as %s: %d %s, want %d and no credentials", route.Method, route.Path, who.Name, got.Code, got.Body, status)
		}
		return got.Body.String()
	}
	expect(root, api.ChannelWrite, "", http.StatusNoContent)
	expect(root, api.ChannelWrite, "", cluster.CodeRejected.Status())
	expect(root, api.ChannelWrite, "?replace=true", http.StatusNoContent)
	for _, route := range []api.Route{api.ChannelsList, api.ChannelWrite, api.ChannelTest, api.ChannelDelete} {
		expect(HostIdentity{Standing: User, Name: "bob"}, route, "", http.StatusForbidden)
	}
	if expect(root, api.ChannelTest, "", http.StatusNoContent); len(paths) == 0 || <-paths != "/hunter2" {
		t.Error("the test message did not arrive")
	}
	if got := expect(root, api.ChannelsList, "", http.StatusOK); !strings.Contains(got, `"Receiver":"`+receiver.URL+`"`) || !strings.Contains(got, "LastDelivery") {
		t.Errorf("list: %s, want the receiver and its last delivery", got)
	}
	for key, value := range w.Snapshot().Metas("") {
		if bytes.Contains(value, []byte("hunter2")) {
			t.Errorf("%s has the credentials", key)
		}
	}
	expect(root, api.ChannelDelete, "", http.StatusNoContent)
	expect(root, api.ChannelTest, "", http.StatusNotFound)
}

func TestFailedTestMarksTheChannelAsFailing(t *testing.T) {
	var status atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	defer receiver.Close()
	w, root := newTestAPI(t), HostIdentity{Standing: Operator, Name: "root"}
	w.doAs(root, "", "PUT", api.ChannelWrite.URL("hook"), `{"Type": "webhook", "URL": "`+receiver.URL+`"}`)
	for _, code := range []int32{http.StatusOK, http.StatusGone, http.StatusOK} {
		status.Store(code)
		test := w.doAs(root, "", "PUT", api.ChannelTest.URL("hook"), "")
		list := w.doAs(root, "", "GET", api.ChannelsList.Path, "").Body.String()
		if fails := code == http.StatusGone; (test.Code != http.StatusNoContent) != fails || strings.Contains(list, "status 410") != fails {
			t.Errorf("receiver status %d: test %d, list %s; want failing = %v", code, test.Code, list, fails)
		}
	}
}

func TestIncidentsAreFilteredByACL(t *testing.T) {
	w := newTestAPI(t)
	for _, i := range []api.Incident{{ID: "1", Namespace: "default", JobID: "web", NodeID: nodeID}, {ID: "2", Namespace: "default", JobID: "shop"}, {ID: "3", NodeID: nodeID},
		{ID: "4", Namespace: "default", Project: "shop"}, {ID: "5", Namespace: "default", VolumeID: cluster.ID{1}, NodeID: nodeID}} {
		text, _ := json.Marshal(i)
		w.apply(&state.SetMeta{Key: metakey.IncidentPrefix + "list/" + i.ID, Value: text})
	}
	w.requireAuth(map[string]string{
		"web":     "namespace \"default\" {\n job \"web\" { policy = \"read\" }\n}",
		"monitor": "node { policy = \"read\" }\nagent { policy = \"read\" }",
		"quota":   `quota { policy = "read" }`,
	})
	for token, want := range map[string]struct {
		id     string
		hidden int
	}{"web": {"1", 0}, "monitor": {"3", 4}} {
		var list api.IncidentList
		got := w.doAs(HostIdentity{Standing: Remote}, token, "GET", api.IncidentsList.Path+"?namespace=*", "")
		if err := json.Unmarshal(got.Body.Bytes(), &list); err != nil || list.Hidden != want.hidden || len(list.Incidents) != 1 || list.Incidents[0].ID != want.id {
			t.Errorf("%s: %s, want %+v", token, got.Body, want)
		}
	}
	for request, want := range map[[2]string]int{{"quota", ""}: http.StatusForbidden, {"web", "?since=yesterday"}: http.StatusBadRequest, {"web", "?node_id=n1"}: http.StatusBadRequest} {
		if got := w.doAs(HostIdentity{Standing: Remote}, request[0], "GET", api.IncidentsList.Path+request[1], ""); got.Code != want {
			t.Errorf("%q: %d %s, want %d", request, got.Code, got.Body, want)
		}
	}
}
