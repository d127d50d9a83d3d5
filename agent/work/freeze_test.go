package work

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestPausedTaskResumes(t *testing.T) {
	for _, cause := range []string{"unpause", "signal", "restart", "agent restart"} {
		t.Run(cause, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
				defer func() { n.stop() }()
				v := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
				a := w.putAlloc(testAlloc(1, "service", dataJob, "a"), func(*cluster.Allocation) {})
				sleep(3 * time.Second)
				path, thaw := "/v1/client/allocation/"+a.ID.String(), "thaw "+taskID(a.ID, "a", 1)
				request := func(method, path string, body string) string {
					t.Helper()
					got := doRequest(n, method, path, strings.NewReader(body))
					if got.Code != http.StatusOK {
						t.Fatalf("%s %s: %d %s", method, path, got.Code, got.Body)
					}
					return strings.TrimSpace(got.Body.String())
				}
				request("PUT", path+"/freeze", "")
				request("GET", "/v1/client/volume/"+v.ID.String()+"/data", "")
				if got := request("GET", path+"/frozen", ""); got != `["a"]` || slices.Contains(w.signals, thaw) {
					t.Fatalf("after a backup, %s are paused and the driver got %v; want the task to stay paused", got, w.signals)
				}
				switch cause {
				case "unpause":
					request("PUT", path+"/freeze?frozen=false", "")
				case "signal":
					request("PUT", path+"/signal", `{"Signal": "SIGHUP"}`)
				case "restart":
					request("PUT", path+"/restart", "")
				default:
					n.stop()
					n = w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
				}
				sleep(time.Second)
				if got := request("GET", path+"/frozen", ""); got != "[]" || !slices.Contains(w.signals, thaw) {
					t.Errorf("%s are paused and the driver got %v; want the task resumed", got, w.signals)
				}
			})
		})
	}
}
