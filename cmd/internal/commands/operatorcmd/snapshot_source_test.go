package operatorcmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/archive"
)

func TestNewestSnapshotIsOfOneCluster(t *testing.T) {
	all := []archive.Snapshot{{Cluster: "a", At: time.Unix(1, 0)}, {Cluster: "a", At: time.Unix(2, 0)}, {Cluster: "b", At: time.Unix(3, 0)}}
	for count, want := range map[int]string{0: "no backup policy", 2: "cluster-a-19700101-000002.snap", 3: "2 clusters"} {
		if got := fmt.Sprint(newestSnapshot(all[:count])); !strings.HasPrefix(got, want) {
			t.Errorf("result for %d snapshots = %q, want it to start with %q", count, got, want)
		}
	}
}
