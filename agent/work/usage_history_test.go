package work

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
)

// historyAt gets the usage history of an allocation or the host, by metric.
func historyAt(t *testing.T, n *Node, path string) (cluster.History, map[cluster.Metric][]float64) {
	t.Helper()
	rw := httptest.NewRecorder()
	n.Handler().ServeHTTP(rw, httptest.NewRequest("GET", path, nil))
	var h cluster.History
	if err := json.Unmarshal(rw.Body.Bytes(), &h); err != nil || rw.Code != 200 {
		t.Fatalf("GET %s: %d %s, want 200 and JSON", path, rw.Code, rw.Body)
	}
	figures := map[cluster.Metric][]float64{}
	for _, s := range h.Series {
		figures[s.Figure] = s.Values
	}
	return h, figures
}

func TestUsageHistoryRetention(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		start := time.Now()
		w.stats = func() driver.Stats { // it uses half a core, and receives a kilobyte each second
			ran := time.Since(start)
			return driver.Stats{CPUTime: ran / 2, MemoryBytes: 1 << 20, Network: &cluster.Traffic{In: uint64(ran.Seconds() * 1024)}}
		}
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{{Name: "alive", Type: "tcp", Interval: 10 * time.Second, Timeout: time.Second}}}}
		}, "web"), nil)
		sleep(time.Second)
		at := "/v1/client/allocation/" + a.ID.String() + "/history"
		if h, _ := historyAt(t, n.node, at); h.End != 0 || len(h.Series) != 0 {
			t.Errorf("initial history = %+v, want it empty", h)
		}
		sleep(2 * sampleInterval)
		resp := func(status string) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.checkResult = func(cluster.Check) string { return status }
		}
		resp(cluster.CheckFailure)
		sleep(sampleInterval)
		h, got := historyAt(t, n.node, at)
		if end := time.Unix(0, h.End); h.Interval != int64(sampleInterval) || end.Sub(start).Round(time.Second) != 3*sampleInterval {
			t.Errorf("history ends at %v with interval %v, want 3 intervals of %v", end.Sub(start), time.Duration(h.Interval), sampleInterval)
		}
		if cpu := got[cluster.MetricCPU]; len(cpu) != 3 || cpu[1] != 50 || cpu[2] != 50 {
			t.Errorf("CPU = %v, want 3 samples ending in 50, 50", cpu)
		}
		if in := got[cluster.MetricReceived]; len(in) != 3 || in[2] != 1024 {
			t.Errorf("received: %v, want 3 samples ending in 1024", in)
		}
		if passed := got[cluster.MetricPassed]; len(passed) != 3 || passed[0] != 100 || passed[1] != 100 || passed[2] > 50 { // one check may have run just before
			t.Errorf("check pass rates = %v, want 100, 100 and at most 50", passed)
		}
		if _, known := got[cluster.MetricRead]; known || got[cluster.MetricMemory][0] != 1<<20 {
			t.Errorf("series = %v, want 1 MiB of memory and no read metric", got)
		}
		if now := n.node.TaskSamples(); len(now) != 1 || now[0].Task.Name != "web" || now[0].CPU != 50 {
			t.Errorf("latest samples = %+v, want only web with CPU 50", now)
		}
		if _, addHost := historyAt(t, n.node, "/v1/client/history"); len(addHost[cluster.MetricMemory]) != 3 || addHost[cluster.MetricMemory][0] <= 0 {
			t.Errorf("host series = %v, want 3 memory samples", addHost)
		}

		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Hour)
		if _, got := historyAt(t, n.node, at); got[cluster.MetricCPU][2] != 50 || len(got[cluster.MetricCPU]) != 123 {
			t.Errorf("an hour after the stop: %v, want 123 CPU samples, the third 50", got)
		}
		sleep(5*time.Hour + sampleInterval) // it exited shortly after the signal
		if _, got := historyAt(t, n.node, at); len(got) != 0 {
			t.Errorf("six hours after the stop: %v, want no series", got)
		}
	})
}

// A driver that hangs delays the others only briefly.
func TestSlowDriverDoesNotBlockSampling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Drivers["slow"] = hangingStatsDriver{c.Drivers["fake"]} })
		defer n.stop()
		for i := range byte(9) {
			w.putAlloc(testAlloc(i+1, cluster.JobTypeService, func(j *cluster.Job) {
				if i > 0 {
					j.TaskGroups[0].Tasks[0].Driver = "slow"
				}
			}, "web"), nil)
		}
		sleep(sampleInterval + statsTimeout + time.Second)
		if got := n.node.TaskSamples(); len(got) != 1 || got[0].Alloc.ID[0] != 1 {
			t.Errorf("samples = %+v, want only allocation 1", got)
		}
	})
}

// hangingStatsDriver never returns from Stats.
type hangingStatsDriver struct{ driver.Driver }

func (s hangingStatsDriver) Stats(ctx context.Context, _ string) (driver.Stats, error) {
	<-ctx.Done()
	return driver.Stats{}, ctx.Err()
}

func TestHostTrafficCountsPhysicalInterfaces(t *testing.T) {
	table := `Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:  9000       1    0    0    0     0          0         0     9000       1    0    0    0     0       0          0
  eth0:  1000       1    0    0    0     0          0         0       10       1    0    0    0     0       0          0
 veth1:   200       1    0    0    0     0          0         0        2       1    0    0    0     0       0          0
`
	if in, out := parseNetDev(table, func(name string) bool { return name == "eth0" }); in != 1000 || out != 10 {
		t.Errorf("with a physical interface: %g, %g; want 1000, 10", in, out)
	}
	if in, out := parseNetDev(table, func(string) bool { return false }); in != 1200 || out != 12 {
		t.Errorf("without a physical interface: %g, %g; want 1200, 12", in, out)
	}
}

// OOM kills in a running task produce occasional events, which displace no others.
func TestOOMKillsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		start := time.Now()
		w.stats = func() driver.Stats { return driver.Stats{OOMKills: int(time.Since(start) / (3 * time.Second))} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(*cluster.Job) {}, "web"), nil)
		sleep(20 * time.Minute)
		var reported []cluster.TaskEvent
		events := w.alloc(a.ID).TaskStates[0].Events
		for _, e := range events {
			if e.IsChildOOMKill() {
				reported = append(reported, e)
			}
		}
		if len(reported) != 1 || time.Since(time.Unix(0, reported[0].Time)) > oomEventInterval+2*sampleInterval || len(events) < 3 {
			t.Errorf("events: %+v, want one recent OOM event among at least 3", events)
		}
	})
}

func TestOOMKillBetweenSamplesIsAMemoryPeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript {
			return taskScript{runFor: 5 * time.Second, exit: driver.Exit{Signal: 9, OOMKilled: true}}
		}
		var peaks []float64
		n := w.start(0, func(c *Config) {
			c.OnUsage = func(_ context.Context, usage []UsageSample) {
				for _, u := range usage {
					if u.Peak > 0 && u.Metric == cluster.MetricMemory {
						peaks = append(peaks, u.Peak)
					}
				}
			}
		})
		w.putAlloc(testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
			task := &j.TaskGroups[0].Tasks[0]
			task.Resources.MemoryMB, task.RestartPolicy = 512, cluster.RestartPolicy{Interval: time.Hour, Mode: cluster.RestartModeFail}
		}, "work"), nil)
		sleep(3*sampleInterval + time.Second)
		n.stop()
		if !slices.Equal(peaks, []float64{512 << 20}) {
			t.Errorf("peaks = %v, want the limit of 512 MiB once", peaks)
		}
	})
}

func TestUsageHistorySurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		start := time.Now()
		w.stats = func() driver.Stats { // it is busy and throttled only after the first minute
			busy := max(time.Since(start)-time.Minute, 0)
			return driver.Stats{CPUTime: busy / 2, ThrottledTime: busy / 4, MemoryBytes: 1 << 20}
		}
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(*cluster.Job) {}, "web"), nil)
		sleep(2*sampleInterval + time.Second)
		n.stop()
		sleep(2 * sampleInterval)
		var throttled atomic.Int64
		n = w.start(0, func(c *Config) {
			c.OnUsage = func(_ context.Context, usage []UsageSample) {
				for _, u := range usage {
					if u.Job != nil && u.Metric == cluster.MetricThrottled {
						throttled.Store(int64(u.Value + .5))
					}
				}
			}
		})
		sleep(sampleInterval + time.Second)
		at := "/v1/client/allocation/" + a.ID.String() + "/history"
		if _, got := historyAt(t, n.node, at); !slices.Equal(got[cluster.MetricCPU], []float64{0, 0, -1, -1, 50}) || throttled.Load() != 25 {
			t.Errorf("CPU = %v, throttled = %d; want two samples, a gap and 50, and 25", got[cluster.MetricCPU], throttled.Load())
		}

		n.stop()
		data, _ := os.ReadFile(n.node.usageHistoryFile())
		data[len(data)-5]++ // the checksum
		if err := os.WriteFile(n.node.usageHistoryFile(), data, 0o600); err != nil {
			t.Fatal(err)
		}
		n = w.start(0)
		defer n.stop()
		if _, got := historyAt(t, n.node, at); len(got) != 0 {
			t.Errorf("history from a damaged file = %v, want none", got)
		}
	})
}
