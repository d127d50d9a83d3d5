package work

import (
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// A volume's files are not in the allocation directory, so the error says where they are.
func TestVolumePathErrorNamesLocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		dir := t.TempDir()
		n := w.start(0, func(c *Config) { c.Volumes = []cluster.HostVolume{{Name: "data", Path: dir}} })
		defer n.stop()
		a := testAlloc(1, "service", dataJob, "web")
		w.putAlloc(a, func(*cluster.Allocation) {})
		sleep(time.Second)
		for path, code := range map[string]int{"web/local": 200, "web/local/data": 400, "/web/local/data/log": 400, "web/local/database": 404} {
			resp := httptest.NewRecorder()
			n.node.Handler().ServeHTTP(resp, httptest.NewRequest("GET", "/v1/client/fs/ls/"+a.ID.String()+"?path="+path, nil))
			if resp.Code != code || code == 400 && !strings.Contains(resp.Body.String(), `the files of volume "v" are in `+dir+" on the node, and visible inside the task: run `cluster alloc exec -task web 01000000 ls local/data`") {
				t.Errorf("%s: %d %s, want the volume's location and an exec hint", path, resp.Code, resp.Body)
			}
		}
	})
}
