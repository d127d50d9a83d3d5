package diskhealth

import (
	"slices"
	"testing"
	"testing/fstest"
)

func TestBlockedCgroups(t *testing.T) {
	proc := fstest.MapFS{}
	add := func(thread, state, wchan, cgroup string) {
		for name, text := range map[string]string{"status": "Name:\tsh\nState:\t" + state, "wchan": wchan, "cgroup": cgroup} {
			proc[thread+"/"+name] = &fstest.MapFile{Data: []byte(text)}
		}
	}
	add("1/task/1", "S (sleeping)", "pipe_read", "idle")
	add("2/task/3", "D (disk sleep)", "percpu_rwsem_wait", "writes")
	add("4/task/4", "S (sleeping)", "anon_pipe_write", "logs")
	if got, want := BlockedCgroups(proc), []string{"writes", "logs"}; !slices.Equal(got, want) {
		t.Errorf("cgroups = %q, want %q", got, want)
	}
}
