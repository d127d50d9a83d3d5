package builder

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestRunRaisesTheLimitOnOpenFiles(t *testing.T) {
	n := newTestNode(t)
	var agent unix.Rlimit
	n.check(unix.Getrlimit(unix.RLIMIT_NOFILE, &agent))
	n.mustBuild("FROM scratch\nRUN cat word > /out\n", testBuild{})
	want := int64(min(agent.Max, 1_048_576))
	if got := n.processes.last.Box.Ulimits["nofile"]; got.Soft != want || got.Hard != want {
		t.Errorf("the limit on open files is %+v, want %d for both", got, want)
	}
}
