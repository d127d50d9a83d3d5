package gossip

import (
	"fmt"
	"os"
	"time"
)

// cpuTimes are the times for which a process's threads have run, and have waited for a CPU.
type cpuTimes struct{ ran, waited time.Duration }

// readCPUTimes returns those of this process, or zero if the system does not report them as Linux does.
func readCPUTimes() (sum cpuTimes) {
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		var t cpuTimes
		text, _ := os.ReadFile("/proc/self/task/" + thread.Name() + "/schedstat")
		if _, err := fmt.Sscan(string(text), &t.ran, &t.waited); err == nil {
			sum.ran, sum.waited = sum.ran+t.ran, sum.waited+t.waited
		}
	}
	return sum
}
