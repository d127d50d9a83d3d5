package statuscmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

// Each stream breaks after two lines, and the command must resume behind them.
func TestEventsResumeAfterDisconnect(t *testing.T) {
	asked := []string{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/jobs" { // events must not need this permission
			http.Error(w, "Permission denied", http.StatusForbidden)
			return
		}
		asked = append(asked, r.URL.Query().Get("index")+r.URL.Query().Get("since"))
		if len(asked) == 3 {
			fmt.Fprintln(w, "the stream ends: ACL token not found")
			return
		}
		for i := range 2 {
			fmt.Fprintf(w, "{}\n{\"Index\":%d,\"Time\":%q,\"Events\":[{\"Topic\":\"NodePool\",\"Type\":\"NodePoolUpserted\",\"Key\":\"p%d\",\"Payload\":{}}]}\n", 10*len(asked)+i, clitest.Now.Format(time.RFC3339), 10*len(asked)+i)
		}
		fmt.Fprint(w, `{"Index":`)
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}))
	defer server.Close()
	s := clitest.NewSession(t, Events, Monitor)
	s.Env["CLUSTER_ADDR"] = server.URL
	got, status := s.Run("events", "-f", "-since", "1h")
	want := "12:00:00  node pool p10 was written\n12:00:00  node pool p11 was written\n12:00:00  node pool p20 was written\n12:00:00  node pool p21 was written\n" +
		"Error: read events: the stream ends: ACL token not found\n"
	if got != want || status != 1 {
		t.Errorf("got %d\n%s\nwant status 1 and\n%s", status, got, want)
	}
	if strings.Join(asked, " ") != "1h0m0s 12 22" {
		t.Errorf("requested positions = %q, want 1h0m0s 12 22", asked)
	}
}

// The monitored agent exits, as on a configuration reload, and the command must show the next
// agent's log.
func TestMonitorReconnectsAfterAgentRestart(t *testing.T) {
	var agents atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		agent := agents.Add(1)
		switch agent {
		case 1, 3:
			fmt.Fprintf(w, "msg=\"from agent %d\"\n", agent)
			w.(http.Flusher).Flush()
			if agent == 3 {
				return
			}
			panic(http.ErrAbortHandler)
		case 2: // the new agent is not up yet
			panic(http.ErrAbortHandler)
		}
		http.Error(w, "Permission denied", http.StatusForbidden)
	}))
	defer server.Close()
	s := clitest.NewSession(t, Events, Monitor)
	s.Env["CLUSTER_ADDR"] = server.URL
	const warning = "Warning: the agent stopped or is restarting: until it is reachable again, its messages appear only in the host's log\n"
	got, status := s.Run("monitor")
	if want := "msg=\"from agent 1\"\n" + warning + "msg=\"from agent 3\"\n" + warning + "Error: Permission denied\n"; got != want || status != 1 {
		t.Errorf("got %d\n%s\nwant status 1 and\n%s", status, got, want)
	}
}

func TestEventsOfOneJob(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/jobs" {
			fmt.Fprint(w, `[{"ID":"web","Namespace":"default"}]`)
			return
		}
		if r.URL.Path == "/v1/job/web" {
			fmt.Fprint(w, `{"ID":"web","Namespace":"default"}`)
			return
		}
		http.Error(w, "asked for "+r.URL.Query().Get("topic"), http.StatusBadRequest)
	}))
	defer server.Close()
	s := clitest.NewSession(t, Events, Monitor)
	s.Env["CLUSTER_ADDR"] = server.URL
	for line, want := range map[string]string{"events job web": "asked for *:web", "events -job web": "asked for *:web", "events web": "asked for *:web",
		"events web db": "specify one name"} {
		if got, _ := s.Run(strings.Fields(line)...); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", line, got, want)
		}
	}
}
