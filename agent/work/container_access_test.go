package work

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestOnlyContainersHaveOtherUsersAndFiles(t *testing.T) {
	const refusal = "only containers support this"
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		a := w.putAlloc(testAlloc(1, "service", func(*cluster.Job) {}, "a"), func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		for route, want := range map[string]string{
			"processes": refusal, "container-path": refusal, "copy-from": refusal, "copy-to": refusal, "exec-as": "parameter user is required",
		} {
			if got := doRequest(n, "GET", "/v1/client/allocation/"+a.ID.String()+"/"+route, nil); got.Code == http.StatusOK || !strings.Contains(got.Body.String(), want) {
				t.Errorf("%s: got %d %s, want %q", route, got.Code, got.Body, want)
			}
		}
		setup, err := n.node.runner(a.ID).setupRunningTask(t.Context(), execRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := setup.execAs(t.Context(), "root", driver.ExecRequest{Command: []string{"id"}}); err == nil || !strings.Contains(err.Error(), refusal) {
			t.Errorf("exec as another user: got %v, want a refusal", err)
		}
	})
}
