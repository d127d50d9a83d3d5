package supervise

import (
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// Children inherit the thread's affinity, which is restored afterwards.
func TestSetThreadAffinity(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, bound, after unix.CPUSet
	if err := unix.SchedGetaffinity(0, &all); err != nil {
		t.Fatal(err)
	}
	core := 0
	for !all.IsSet(core) {
		core++
	}
	release, err := setThreadAffinity([]int{core})
	if err != nil {
		t.Fatal(err)
	}
	unix.SchedGetaffinity(0, &bound)
	release()
	unix.SchedGetaffinity(0, &after)
	if bound.Count() != 1 || !bound.IsSet(core) || after != all {
		t.Errorf("bound to %v, then to %v, want %d and %v", bound, after, core, all)
	}
	if _, err := setThreadAffinity([]int{1000}); err == nil {
		t.Error("binding to a nonexistent core succeeded")
	}
}
