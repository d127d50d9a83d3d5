package api

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// Callers take an error without a code for a broken connection, and would restart again.
func TestFailedRestartHasAnErrorCode(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(map[string]any{"ClientStatus": "failed", "Job": map[string]string{"ID": "web"}})
	}))
	defer server.Close()
	client, err := New(Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	a := StubWithoutResourcesOf(&cluster.Allocation{ID: cluster.ID{1}, Job: new(cluster.Job),
		TaskStates: []cluster.TaskState{{Name: "web", State: cluster.TaskRunning}}})
	err = client.Restart(t.Context(), Restart{Tasks: []string{"web"}}, a)
	if cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), "it is failed") {
		t.Errorf("got %v with the code %q, want a rejection", err, cluster.CodeOf(err))
	}
}

func TestRestartIsNoticedWhateverItsDate(t *testing.T) {
	for _, c := range []struct {
		starts []int64
		want   bool
	}{{[]int64{50, 100}, false}, {[]int64{100, 200}, true}, {[]int64{100, 50}, true}, {[]int64{900, 100}, false}, {nil, false}} {
		task := cluster.TaskState{Name: "web", State: cluster.TaskRunning}
		for _, at := range c.starts {
			task.Events = append(task.Events, cluster.TaskEvent{Type: cluster.EventStarted, Time: at})
		}
		if got := restartedSince(100, &cluster.Allocation{TaskStates: []cluster.TaskState{task}}, "web"); got != c.want {
			t.Errorf("starts at %v: restarted since 100 = %t", c.starts, got)
		}
	}
}
