package jobcmd

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestFindVersionByNumberOrTag(t *testing.T) {
	versions := []*cluster.Job{
		{Version: 7},
		{Version: 3, VersionTag: &cluster.JobVersionTag{Name: "golden"}},
		{Version: 2, VersionTag: &cluster.JobVersionTag{Name: "7"}},
		{Version: 1, VersionTag: &cluster.JobVersionTag{Name: "9"}},
	}
	for text, want := range map[string]uint64{"7": 7, "3": 3, "golden": 3, "9": 1} {
		if got := findVersion(versions, text); got == nil || got.Version != want {
			t.Errorf("%s: %+v, want version %d", text, got, want)
		}
	}
	for _, text := range []string{"", "4", "gold", "-1"} {
		if got := findVersion(versions, text); got != nil {
			t.Errorf("%s: %+v, want nil", text, got)
		}
	}
}
