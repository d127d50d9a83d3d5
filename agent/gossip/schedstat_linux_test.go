package gossip

import (
	"os"
	"testing"
)

func TestCPUTimesAreReadWhereTheKernelHasThem(t *testing.T) {
	_, err := os.Stat("/proc/self/schedstat")
	if times := readCPUTimes(); (times.ran > 0) != (err == nil) {
		t.Errorf("times = %+v; stat schedstat: %v", times, err)
	}
}
