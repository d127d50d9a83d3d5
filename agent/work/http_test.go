package work

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

func writeFileIn(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// newTestAPI starts a node with a running allocation, and serves its API.
func newTestAPI(t *testing.T) (*testEnv, *testAgent, *cluster.Allocation, *httptest.Server) {
	w := newTestEnv(t)
	n := w.start(0)
	t.Cleanup(n.stop)
	a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{{Name: "alive", Type: "tcp", Interval: time.Second, Timeout: time.Second}}}}
	}, "web"), nil)
	waitFor(t, "the allocation runs", func() bool { return w.alloc(a.ID).Passing == 1 })
	server := httptest.NewServer(n.node.Handler())
	t.Cleanup(server.Close)
	dir := string(n.node.allocDir(a.ID))
	writeFileIn(t, dir, "alloc/logs/web.stdout.0", "hello\n")
	writeFileIn(t, dir, "alloc/logs/web.stdout.1", "world\n")
	writeFileIn(t, dir, "alloc/data/page.html", "<html>")
	return w, n, a, server
}

func TestFollowingLogsFromTheEndStartsWithNewestFile(t *testing.T) {
	w, _, a, server := newTestAPI(t)
	w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop }) // so that the stream ends
	for query, want := range map[string]string{"&follow=true": "world\n", "&follow=true&offset=2": "d\n", "&follow=true&backlog=false": "", "": ""} {
		resp, err := http.Get(server.URL + "/v1/client/fs/logs/" + a.ID.String() + "?task=web&type=stdout&plain=true&origin=end" + query)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if string(got) != want || err != nil {
			t.Errorf("%q: got %q, %v, want %q", query, got, err, want)
		}
	}
}

func TestRoutes(t *testing.T) {
	w, n, a, server := newTestAPI(t)
	fs, alloc, id := "/v1/client/fs/", "/v1/client/allocation/", a.ID.String()
	for _, c := range []struct {
		method, path, body string
		code               int
		want               string // a substring of the response
	}{
		{"GET", fs + "ls/" + id + "?path=/", "", 200, `"Name":"web","IsDir":true`},
		{"GET", fs + "ls/" + id + "?path=/alloc/logs", "", 200, `{"Name":"web.stdout.0","IsDir":false,"Size":6,"FileMode":"-rw-r--r--","ModTime":"2`},
		{"GET", fs + "ls/" + id + "?path=/web/local", "", 200, `[]`},
		{"GET", fs + "stat/" + id + "?path=alloc/logs/web.stdout.0", "", 200, `"Size":6`},
		{"GET", fs + "stat/" + id, "", 400, "path is required"},
		{"GET", fs + "cat/" + id + "?path=alloc/logs/web.stdout.0", "", 200, "hello\n"},
		{"GET", fs + "cat/" + id + "?path=web/secrets/x", "", 403, "secrets"},
		{"GET", fs + "cat/" + id + "?path=none", "", 404, "no such file"},
		{"GET", fs + "readat/" + id + "?path=alloc/logs/web.stdout.0&offset=2&limit=3", "", 200, "llo"},
		{"GET", fs + "readat/" + id + "?path=alloc/logs/web.stdout.0&offset=2&limit=0", "", 200, "llo\n"},
		{"GET", fs + "readat/" + id + "?path=alloc/logs/web.stdout.0", "", 400, "offset"},
		{"GET", fs + "stream/" + id + "?path=alloc/logs/web.stdout.0&follow=false", "", 200, `{"Offset":6,"Data":"aGVsbG8K","File":"alloc/logs/web.stdout.0"}`},
		{"GET", fs + "stream/" + id + "?path=x&origin=middle", "", 400, "origin"},
		{"GET", fs + "logs/" + id + "?task=web&type=stdout&plain=true", "", 200, "hello\nworld\n"},
		{"GET", fs + "logs/" + id + "?task=web&type=stdout&plain=true&origin=end&offset=8", "", 200, "o\nworld\n"},
		{"GET", fs + "logs/" + id + "?task=web&type=stdout", "", 200, `{"Offset":6,"Data":"aGVsbG8K","File":"alloc/logs/web.stdout.0"}{"Offset":6,"Data":"d29ybGQK","File":"alloc/logs/web.stdout.1"}`},
		{"GET", fs + "logs/" + id + "?task=web&type=stderr&plain=true", "", 200, ""},
		{"GET", fs + "logs/" + id + "?task=none&type=stdout", "", 404, `unknown task name "none"`},
		{"GET", fs + "logs/" + id + "?type=stdout", "", 400, "task"},
		{"GET", fs + "logs/" + id + "?task=web", "", 400, "type"},
		{"GET", fs + "logs/" + id + "?task=web&type=stdout&follow=perhaps", "", 400, "follow"},
		{"GET", fs + "ls/", "", 400, "an allocation ID"},
		{"GET", fs + "ls/nonsense", "", 400, "parse ID"},
		{"GET", fs + "ls/" + cluster.ID{8}.String(), "", 404, "Unknown allocation"},
		{"PUT", fs + "ls/" + id, "", 405, "Invalid method"},
		{"GET", alloc + id + "/checks", "", 200, `"Check":"alive","Group":"g","Mode":"healthiness","Output":"ok","Service":"web","Task":"","Status":"success","StatusCode":200`},
		{"GET", alloc + id + "/stats", "", 200, `"RSS":1048576`},
		{"GET", alloc + id + "/stats?task=none", "", 404, "unknown task"},
		{"PUT", alloc + id + "/signal", `{"Signal":"SIGHUP","Task":"web"}`, 200, `{"Index":0}`},
		{"PUT", alloc + id + "/signal", `{"Signal":"SIGHUP","Task":"none"}`, 404, "unknown task"},
		{"PUT", alloc + id + "/signal", `{}`, 400, "Signal is required"},
		{"PUT", alloc + id + "/signal", `{"Signal"`, 400, "read request body"},
		{"GET", alloc + id + "/restart", "", 405, "Invalid method"},
		{"PUT", alloc + id + "/restart", `{"TaskName":"none"}`, 404, "unknown task"},
		{"GET", alloc + id + "/gc", "", 400, "are still running"},
		{"GET", "/v1/client/stats", "", 200, `"Memory":{"Total":`},
		{"PUT", "/v1/client/metadata", `{"Meta":{"rack":"7","row":"2"}}`, 200, `{"Meta":{"rack":"7","row":"2"},"Dynamic":{"rack":"7","row":"2"},"Static":{}}`},
		{"POST", "/v1/client/metadata", `{"Meta":{"row":null}}`, 200, `{"Meta":{"rack":"7"}`},
		{"POST", "/v1/client/metadata", `{"Meta":{"a=b":"c"}}`, 400, "${meta.KEY}"},
		{"GET", "/v1/client/metadata", "", 200, `{"Meta":{"rack":"7"}`},
		{"PUT", "/v1/client/gc", "", 200, "null"},
		{"POST", alloc + id + "/restart", "", 200, `{"Index":0}`},
	} {
		request, _ := http.NewRequest(c.method, server.URL+c.path, strings.NewReader(c.body))
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		got, _ := io.ReadAll(response.Body)
		response.Body.Close()
		got = regexp.MustCompile(`,"Time":\d+`).ReplaceAll(got, nil)
		if response.StatusCode != c.code || !strings.Contains(string(got), c.want) {
			t.Errorf("%s %s: %d %s, want %d %q", c.method, c.path, response.StatusCode, got, c.code, c.want)
		}
		if kind := response.Header.Get("Content-Type"); c.code != 200 && kind != "text/plain; charset=utf-8" || strings.Contains(kind, "html") {
			t.Errorf("%s %s: content type = %s, want no HTML, and plain text for errors", c.method, c.path, kind)
		}
	}
	if self := n.node.Self(); self.Meta["rack"] != "7" || self.ComputedClass != self.ComputeClass() {
		t.Errorf("node meta = %v, want rack 7 and an updated class", self.Meta)
	}
	if retry, err := readMeta(Config{Dir: n.node.config.Dir, Meta: map[string]string{"rack": "1", "disk": "ssd"}}); err != nil || fmt.Sprint(retry.Meta) != "map[disk:ssd rack:7]" {
		t.Errorf("meta after a restart = %v, %v; want disk:ssd rack:7", retry.Meta, err)
	}
	waitFor(t, "the task is restarted", func() bool { return len(n.running()) == 1 && strings.HasSuffix(n.running()[0], "/2") })
	w.mu.Lock()
	defer w.mu.Unlock()
	if want := id + "/web/1 SIGHUP"; w.signals[0] != want {
		t.Errorf("signals %v, want %s first", w.signals, want)
	}
}

func waitFor(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(90 * time.Second); !holds(); timeutil.Sleep(t.Context(), time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// The log is followed over HTTP until the task is dead.
func TestLogFollowEndsWithTask(t *testing.T) {
	w, n, a, server := newTestAPI(t)
	response, err := http.Get(server.URL + "/v1/client/fs/logs/" + a.ID.String() + "?task=web&type=stdout&follow=true&plain=true")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	first := make([]byte, 12)
	if _, err := io.ReadFull(response.Body, first); err != nil || string(first) != "hello\nworld\n" {
		t.Fatalf("got %q, %v; want the lines hello and world", first, err)
	}
	writeFileIn(t, string(n.node.allocDir(a.ID)), "alloc/logs/web.stdout.2", "late\n")
	w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
	errTimeout, err := io.ReadAll(response.Body)
	if err != nil || string(errTimeout) != "late\n" {
		t.Errorf("got %q, %v; want the line \"late\"", errTimeout, err)
	}
}

// The error for a task that never started says where to find the reason.
func TestLogsOfUnstartedTaskPointToStatus(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, nil, "web")
	r, rec := &allocRunner{id: a.ID}, newAllocRecord(a, false, "boot", 1)
	r.state.Store(&rec)
	err := (&Node{}).serveLogs(r, httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/?task=web&type=stdout", nil))
	if cluster.CodeOf(err) != cluster.CodeNotFound || !strings.Contains(err.Error(), "see `cluster alloc status "+a.ID.Short()+"`") {
		t.Error(err)
	}
}
