package web

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/logsearch"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// logNode is a node with lines of the project shop, oldest first.
type logNode struct {
	lines []logsearch.Line
	gaps  []logsearch.Gap
	cut   bool // its response ends early
}

func (n logNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == api.NodeLogsJobs.Path {
		io.WriteString(w, `["db","web"]`)
		return
	}
	query, _ := logsearch.ParseQuery(r.URL.Query())
	out, lines := logsearch.NewWriter(w), slices.Clone(n.lines)
	if query.Tail > 0 {
		slices.Reverse(lines)
	}
	for _, gap := range n.gaps {
		out.Gap(gap)
	}
	for _, line := range lines {
		if query.Selects(line.Source) {
			out.Line(line)
		}
	}
	if out.Keepalive(); !n.cut {
		out.End()
	}
}

func logLine(job string, at int64) logsearch.Line {
	parent, _, _ := strings.Cut(job, "/")
	return logsearch.Line{Source: &logsearch.Source{Job: job, ParentJob: parent, Project: "shop"}, Time: at, Text: fmt.Sprint(job, at)}
}

// withLogNodes registers a node for each handler, named a, b, and so on. A nil handler is unreachable.
func (a *testAPI) withLogNodes(handlers ...http.Handler) {
	byID := map[string]http.Handler{}
	for i, handler := range handlers {
		id := cluster.ID{byte(i + 1)}
		byID[id.String()] = handler
		if err := a.Register(a.t.Context(), newNode(id, string(rune('a'+i)))); err != nil {
			a.t.Fatal(err)
		}
	}
	a.forward = func(w http.ResponseWriter, r *http.Request) error {
		if handler := byID[r.Header.Get(headerNode)]; handler != nil {
			return Local(handler)(w, r)
		}
		return cluster.Errorf(cluster.CodeUnavailable, "dial: %w", link.ErrUnsent)
	}
}

// searchAs returns the lines of a response as "node:text", followed by its gaps.
func (a *testAPI) searchAs(token, query string) string {
	a.t.Helper()
	got := a.doAs(root, token, "GET", "/v1/logs?"+query, "")
	if got.Code != http.StatusOK {
		return fmt.Sprint(got.Code)
	}
	var found []string
	in := logsearch.NewReader(got.Body)
	for {
		line, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			a.t.Fatal(err)
		}
		found = append(found, line.NodeName+":"+line.Text)
	}
	for _, gap := range in.Gaps {
		found = append(found, fmt.Sprintf("%s(%s%s)", gap.Kind, gap.NodeName, gap.Job))
	}
	return strings.Join(found, " ")
}

func TestLogSearchMergesNodesByTime(t *testing.T) {
	w := newTestAPI(t)
	w.withLogNodes(
		logNode{lines: []logsearch.Line{logLine("web", 2), logLine("db", 3), logLine("web", 6)}, gaps: []logsearch.Gap{{Kind: logsearch.GapExpired, Until: 1}}},
		logNode{lines: []logsearch.Line{logLine("web", 4), logLine("web", 5)}})
	for query, want := range map[string]string{
		"job=web":                          "a:web2 b:web4 b:web5 a:web6 expired(a)",
		"project=shop":                     "a:web2 a:db3 b:web4 b:web5 a:web6 expired(a)",
		"project=shop&tail=2":              "a:web6 b:web5", // what has expired is older than the tail
		"job=db&tail=2":                    "a:db3 expired(a)",
		"project=shop&tail=1&tail_each=1":  "a:web6 a:db3",
		"":                                 "400",
		"job=web&grep=(":                   "400",
		"job=web&namespace=*":              "400",
		"job=web&namespace=does-not-exist": "404",
	} {
		if got := w.searchAs("", query); got != want {
			t.Errorf("?%s: got %q, want %q", query, got, want)
		}
	}
}

func TestFullTailOfOneJobHidesNoExpiryOfAnother(t *testing.T) {
	w := newTestAPI(t)
	w.withLogNodes(logNode{lines: []logsearch.Line{logLine("db", 3), logLine("web/dispatch-1", 4), logLine("web/dispatch-1", 5)},
		gaps: []logsearch.Gap{{Kind: logsearch.GapExpired, Job: "db", Until: 1}, {Kind: logsearch.GapExpired, Job: "web", Until: 1},
			{Kind: logsearch.GapExpired, Job: "web/dispatch-1", Until: 2}}})
	if got, want := w.searchAs("", "project=shop&tail=2&tail_each=1"), "a:web/dispatch-15 a:web/dispatch-14 a:db3 expired(adb)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLogSearchNamesNodesThatFail(t *testing.T) {
	w := newTestAPI(t)
	olderServer := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) })
	w.withLogNodes(nil, http.NotFoundHandler(), olderServer, logNode{lines: []logsearch.Line{logLine("web", 1)}, cut: true})
	if got, want := w.searchAs("", "job=web"), "d:web1 unreachable(a) older_node(b) older_node(c) unreachable(d)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLogSearchNeedsReadLogsForEachJob(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{
		"all":    `namespace "default" { capabilities = ["read-logs"] }`,
		"viewer": `namespace "default" { capabilities = ["read-job", "list-jobs"] }`,
		"web":    "namespace \"default\" {\n job \"web\" { capabilities = [\"read-logs\"] }\n job \"web/dispatch-2\" { capabilities = [\"deny\"] }\n}",
	})
	w.withLogNodes(logNode{lines: []logsearch.Line{logLine("web/dispatch-1", 1), logLine("web/dispatch-2", 2), logLine("db", 3)}})
	for _, c := range []struct{ token, query, want string }{
		{"all", "project=shop", "a:web/dispatch-11 a:web/dispatch-22 a:db3"},
		{"viewer", "project=shop", "403"},
		{"web", "job=db", "403"},
		{"web", "job=web&job=db", "403"},
		{"web", "job=web", "a:web/dispatch-11 denied(web/dispatch-2)"},
		{"web", "project=shop", "a:web/dispatch-11 denied() denied(web/dispatch-2)"},
	} {
		if got := w.searchAs(c.token, c.query); got != c.want {
			t.Errorf("%s ?%s: got %q, want %q", c.token, c.query, got, c.want)
		}
	}
}

func TestNodesLearnWhichLaunchesAreDenied(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{
		"web": "namespace \"default\" {\n job \"web\" { capabilities = [\"read-logs\"] }\n job \"web/dispatch-*\" { capabilities = [\"deny\"] }\n}",
	})
	var denied []string
	w.withLogNodes(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		denied = r.URL.Query()["deny"]
		logsearch.NewWriter(rw).End()
	}))
	if w.searchAs("web", "job=web&deny=other"); fmt.Sprint(denied) != "[web/dispatch-*]" {
		t.Errorf("the node got %q, want the policy's pattern", denied)
	}
}

func TestClientOperatorSearchesOnlyOwnNode(t *testing.T) {
	w := newACLTestAPI(t, nil)
	w.withLogNodes(logNode{lines: []logsearch.Line{logLine("web", 1)}}, logNode{lines: []logsearch.Line{logLine("web", 2)}})
	for _, query := range []string{"job=web", "project=shop"} {
		got := w.doVia(cluster.ID{2}, root, "", "/v1/logs?"+query).Body.String()
		if strings.Contains(got, "web1") || !strings.Contains(got, "web2") || !strings.Contains(got, `"denied"`) {
			t.Errorf("?%s: got %q, want only the line of the second node, and a gap", query, got)
		}
	}
}

func TestLogSearchExcludesEarlierNamespaceOfSameName(t *testing.T) {
	w := newTestAPI(t)
	var minIndex string
	w.withLogNodes(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		minIndex = r.URL.Query().Get("min_index")
		logsearch.NewWriter(rw).End()
	}))
	w.doAs(root, "", "PUT", "/v1/namespace/team", `{"Name": "team"}`)
	w.searchAs("", "job=web&namespace=team&min_index=0")
	if want := fmt.Sprint(w.Snapshot().Namespace("team").CreateIndex); minIndex != want || want == "0" {
		t.Errorf("the node got min_index %q, want %s", minIndex, want)
	}
}

func TestLogPurgeNeedsRemovedJobAndNamesRemainingNodes(t *testing.T) {
	w := newTestAPI(t)
	var purged []string
	w.withLogNodes(nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { purged = append(purged, r.Method+" "+r.URL.RawQuery) }))
	w.register("web")
	if _, err := w.client.PurgeLogs(t.Context(), "web", api.Query{}); cluster.CodeOf(err) != cluster.CodeRejected || purged != nil {
		t.Fatalf("with the job: got %v and %q, want a rejection", err, purged)
	}
	w.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "web", Purge: true})
	remaining, err := w.client.PurgeLogs(t.Context(), "web", api.Query{})
	if err != nil || len(remaining) != 1 || remaining[0].NodeName != "a" || !slices.Equal(purged, []string{"DELETE job=web&namespace=default"}) {
		t.Errorf("got %+v, %v and %q, want node a to remain, and one request to b", remaining, err, purged)
	}
	if !slices.ContainsFunc(slices.Collect(acl.AuditEntries(w.Snapshot())), func(e *cluster.AuditEntry) bool { return e.Action == "purge logs" && e.Result == "" }) {
		t.Error("the audit log lacks the purge")
	}
}

func TestUnreachableNodeIsNamedOnce(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.forward = func(http.ResponseWriter, *http.Request) error {
		dial := cluster.Errorf(cluster.CodeUnavailable, "reach node %s: %w", nodeID, errors.New("connection refused"))
		return fmt.Errorf("request to node %s: %w (%w)", nodeID, dial, link.ErrUnsent)
	}
	const want = "No path to node one: connection refused; see `cluster node status aa010203`"
	if got := w.do("GET", api.FSLogs.URL(alloc.ID.String()), ""); got.status != http.StatusNotFound || got.body != want {
		t.Errorf("got %d %q, want 404 %q", got.status, got.body, want)
	}
}
