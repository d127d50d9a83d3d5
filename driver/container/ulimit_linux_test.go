package container

import (
	"math"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestUlimitErrorNamesAgentsLimit(t *testing.T) {
	var agent unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &agent); err != nil {
		t.Fatal(err)
	}
	for hard, wantRemedy := range map[int64]bool{int64(agent.Max): false, math.MaxInt64: true} {
		var stub stubProgram
		if err := (&Spec{Ulimits: map[string]Ulimit{"nofile": {Soft: 1, Hard: hard}}}).addUlimits(&stub); err != nil {
			t.Fatal(err)
		}
		if step := stub.descriptions[0]; strings.Contains(step, "above the agent's hard limit") != wantRemedy {
			t.Errorf("with a hard limit of %d, the step is %q", hard, step)
		}
	}
}
