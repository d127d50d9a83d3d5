// This file samples resource usage for the metrics history.

package work

import (
	"context"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"
	"github.com/shirou/gopsutil/v4/mem"

	"github.com/cluster/cluster/agent/history"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// sampleInterval is the time between samples in the usage history. It equals the interval of
	// driver fingerprinting.
	sampleInterval = 30 * time.Second
	// statsTimeout limits one Stats call. If a driver exceeds it, its other tasks are skipped until
	// the next sample.
	statsTimeout = 3 * time.Second
)

// usageHistory holds the last hours of resource usage metrics of the host and its tasks.
type usageHistory struct {
	mu          sync.Mutex // guards all fields
	at          time.Time  // time of the newest sample; zero before the first
	book        history.Store[cluster.ID, cluster.Subject]
	tasks       []TaskSample // the newest sample of each running task
	host        hostCounters
	checkCounts map[checkKey]checkCount  // since the newest sample
	sampled     bool                     // since the node was opened
	savedTasks  map[string]savedCounters // the last sample before that; nil after the first new one
}

// UsageSample is one metric's value for the host or for one task. A negative value is unknown.
type UsageSample struct {
	Job    *cluster.Job // read-only; nil for the host
	Metric cluster.Metric
	Value  float64
	Peak   float64 // a value that was reached since the previous sample; 0 if none is known
}

// TaskSample is a resource usage sample of one task.
type TaskSample struct {
	Alloc    *cluster.Allocation // read-only
	Task     *cluster.Task       // read-only
	Restarts int
	CPU      float64 // percent of a core since the previous sample
	driver.Stats

	id        string // the task's ID at the driver
	start, at time.Time
}

// hostCounters holds the host's cumulative counters since boot. A negative value is unknown.
type hostCounters struct {
	at                            time.Time
	busy                          float64 // CPU seconds of all cores
	read, written, received, sent float64 // bytes
}

// checkKey identifies a check of an allocation, and checkCount counts its results.
type (
	checkKey struct {
		alloc cluster.ID
		cluster.Subject
	}
	checkCount struct{ passed, total int }
)

// sampleLoop samples resource usage until ctx is done.
func (n *Node) sampleLoop(ctx context.Context) {
	l, host := &n.history, readHostCounters()
	l.mu.Lock()
	l.host = host
	l.mu.Unlock()
	for timeutil.Sleep(ctx, sampleInterval) {
		if usage := n.sampleUsage(ctx); usage != nil && n.config.OnUsage != nil {
			n.config.OnUsage(ctx, usage)
		}
	}
	n.saveUsageHistory()
}

// countCheck counts one check result.
func (h *usageHistory) countCheck(alloc cluster.ID, c allocCheck, good bool) {
	of := checkKey{alloc, cluster.Subject{Task: c.task, Service: c.serviceName, Check: c.Name, Figure: cluster.MetricPassed}}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.checkCounts == nil {
		h.checkCounts = map[checkKey]checkCount{}
	}
	a := h.checkCounts[of]
	a.total++
	if good {
		a.passed++
	}
	h.checkCounts[of] = a
}

// sampleUsage adds a sample to each series, and returns those of the host and the tasks.
func (n *Node) sampleUsage(ctx context.Context) (usage []UsageSample) {
	start := time.Now()
	tasks, host := n.sampleTasks(ctx), readHostCounters()
	memory, full := float64(cluster.NotMeasured), float64(cluster.NotMeasured)
	if m, err := mem.VirtualMemory(); err == nil {
		memory = float64(m.Total - m.Available)
	}
	if d, err := n.allocDirUsage(); err == nil {
		full = float64(d.Used)
	}
	if ctx.Err() != nil {
		return nil
	}

	for _, r := range n.allRunners() {
		usage = append(usage, r.record().oomPeaks(start.Add(-sampleInterval-statsTimeout))...)
	}

	l := &n.history
	l.mu.Lock()
	defer l.mu.Unlock()
	l.book.Next()
	l.at, l.sampled = host.at, true
	addHost := func(figure cluster.Metric, value float64) {
		l.book.Add(cluster.ID{}, cluster.Subject{Figure: figure}, value)
		usage = append(usage, UsageSample{Metric: figure, Value: value})
	}
	elapsed := host.at.Sub(l.host.at)
	addHost(cluster.MetricCPU, 100*ratePerSecond(l.host.busy, host.busy, elapsed))
	addHost(cluster.MetricMemory, memory)
	addHost(cluster.MetricDisk, full)
	addHost(cluster.MetricRead, ratePerSecond(l.host.read, host.read, elapsed))
	addHost(cluster.MetricWritten, ratePerSecond(l.host.written, host.written, elapsed))
	addHost(cluster.MetricReceived, ratePerSecond(l.host.received, host.received, elapsed))
	addHost(cluster.MetricSent, ratePerSecond(l.host.sent, host.sent, elapsed))
	l.host = host

	before := make(map[string]TaskSample, len(l.tasks))
	for id, saved := range l.savedTasks {
		before[id] = TaskSample{Stats: saved.Stats, at: saved.At}
	}
	for _, t := range l.tasks {
		before[t.id] = t
	}
	for i := range tasks {
		usage = append(usage, l.addTask(before, &tasks[i])...)
	}
	l.tasks, l.savedTasks = tasks, nil
	for of, a := range l.checkCounts {
		l.book.Add(of.alloc, of.Subject, 100*float64(a.passed)/float64(a.total))
	}
	clear(l.checkCounts)
	return usage
}

// oomPeaks returns the memory limit of each task that was OOM-killed after a time. A task can reach
// its limit and restart between two samples.
func (r allocRecord) oomPeaks(after time.Time) (usage []UsageSample) {
	for i := range r.Tasks {
		if r.spec(i) != nil && slices.ContainsFunc(r.Tasks[i].Events, func(e cluster.TaskEvent) bool {
			return e.Details != nil && e.Details.OOMKilled && e.Time > after.UnixNano()
		}) {
			usage = append(usage, UsageSample{Job: r.Alloc.Job, Metric: cluster.MetricMemory, Peak: float64(taskMemoryLimitMB(r.Alloc, r.spec(i))) * (1 << 20)})
		}
	}
	return usage
}

// addTask adds and returns a task's usage since its previous sample, or since it started.
func (h *usageHistory) addTask(all map[string]TaskSample, t *TaskSample) (usage []UsageSample) {
	before, known := all[t.id]
	if !known {
		before.at = t.start
	}
	elapsed := t.at.Sub(before.at)
	t.CPU = 100 * ratePerSecond(before.CPUTime.Seconds(), t.CPUTime.Seconds(), elapsed)
	add := func(figure cluster.Metric, value float64) {
		h.book.Add(t.Alloc.ID, cluster.Subject{Task: t.Task.Name, Figure: figure}, value)
		usage = append(usage, UsageSample{Job: t.Alloc.Job, Metric: figure, Value: value})
	}
	traffic := func(in, out cluster.Metric, before, now *cluster.Traffic) {
		if now == nil {
			return
		}
		if before == nil {
			before = &cluster.Traffic{}
		}
		add(in, ratePerSecond(float64(before.In), float64(now.In), elapsed))
		add(out, ratePerSecond(float64(before.Out), float64(now.Out), elapsed))
	}
	add(cluster.MetricCPU, t.CPU)
	add(cluster.MetricMemory, float64(t.MemoryBytes))
	traffic(cluster.MetricRead, cluster.MetricWritten, before.Disk, t.Disk)
	traffic(cluster.MetricReceived, cluster.MetricSent, before.Network, t.Network)
	throttled := 100 * ratePerSecond(before.ThrottledTime.Seconds(), t.ThrottledTime.Seconds(), elapsed)
	return append(usage, UsageSample{Job: t.Alloc.Job, Metric: cluster.MetricThrottled, Value: throttled})
}

// ratePerSecond returns the rate of a counter, or NotMeasured if it is unknown. A counter can
// decrease when processes exit; the rate is then 0.
func ratePerSecond(before, now float64, elapsed time.Duration) float64 {
	if before < 0 || now < 0 || elapsed <= 0 {
		return cluster.NotMeasured
	}
	return max(now-before, 0) / elapsed.Seconds()
}

// sampleTasks gets the stats of all running tasks from their drivers.
func (n *Node) sampleTasks(ctx context.Context) (all []TaskSample) {
	slow, killed := map[string]bool{}, map[string]int{}
	for _, t := range n.TaskSamples() {
		killed[t.id] = t.OOMKills
	}
	for _, r := range n.allRunners() {
		rec := r.record()
		for i := range rec.Tasks {
			t, spec := &rec.Tasks[i], rec.spec(i)
			if t.Stage != stageRunning || spec == nil || slow[spec.Driver] || n.config.Drivers[spec.Driver] == nil {
				continue
			}
			one := TaskSample{Alloc: rec.Alloc, Task: spec, Restarts: int(t.Restarts), id: taskID(rec.Alloc.ID, t.Name, t.Attempt), start: time.Unix(0, t.Since)}
			callCtx, cancel := context.WithTimeout(ctx, statsTimeout)
			var err error
			one.Stats, err = n.config.Drivers[spec.Driver].Stats(callCtx, one.id)
			slow[spec.Driver] = callCtx.Err() != nil
			if before, known := killed[one.id]; one.OOMKills > before && (known || time.Since(one.start) < 2*sampleInterval) {
				r.post(callCtx, func() { r.setRecord(r.rec.withOOMKills(i, one.OOMKills, now()), persistNone) })
			}
			cancel()
			if one.at = time.Now(); err == nil {
				all = append(all, one)
			}
		}
	}
	return all
}

func readHostCounters() hostCounters {
	s := hostCounters{at: time.Now(), busy: cluster.NotMeasured, read: cluster.NotMeasured, written: cluster.NotMeasured, received: cluster.NotMeasured, sent: cluster.NotMeasured}
	if times, err := cpu.Times(false); err == nil && len(times) == 1 {
		t := times[0]
		s.busy = t.User + t.Nice + t.System + t.Irq + t.Softirq + t.Steal
	}
	if text, err := os.ReadFile("/proc/vmstat"); err == nil {
		for line := range strings.Lines(string(text)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			if name == "pgpgin" {
				s.read = parseKilobytes(value)
			}
			if name == "pgpgout" {
				s.written = parseKilobytes(value)
			}
		}
	}
	if text, err := os.ReadFile("/proc/net/dev"); err == nil {
		s.received, s.sent = parseNetDev(string(text), func(name string) bool {
			_, err := os.Stat(filepath.Join("/sys/class/net", name, "device"))
			return err == nil
		})
	}
	return s
}

func parseKilobytes(text string) float64 {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return cluster.NotMeasured
	}
	return n * 1024
}

// parseNetDev sums the bytes in /proc/net/dev over the physical interfaces, because bridge and
// tunnel traffic also crosses those. Without any, it sums all interfaces except loopback.
func parseNetDev(table string, hardware func(name string) bool) (received, sent float64) {
	var all, real [2]float64
	found := false
	for line := range strings.Lines(table) {
		name, remainder, ok := strings.Cut(line, ":")
		fields := strings.Fields(remainder)
		if name = strings.TrimSpace(name); !ok || len(fields) < 9 || name == "lo" {
			continue
		}
		in, _ := strconv.ParseFloat(fields[0], 64)
		out, _ := strconv.ParseFloat(fields[8], 64)
		all[0], all[1] = all[0]+in, all[1]+out
		if hardware(name) {
			real[0], real[1], found = real[0]+in, real[1]+out, true
		}
	}
	if found {
		return real[0], real[1]
	}
	return all[0], all[1]
}

// read returns the history of an allocation, or of the host for the zero ID.
func (h *usageHistory) read(of cluster.ID) cluster.History {
	h.mu.Lock()
	defer h.mu.Unlock()
	result := cluster.History{Interval: int64(sampleInterval), Series: []cluster.Series{}}
	if !h.at.IsZero() {
		result.End = h.at.UnixNano()
	}
	h.book.Read(of, func(subject cluster.Subject, values []float64) {
		result.Series = append(result.Series, cluster.Series{Subject: subject, Values: values})
	})
	return result
}

// forget drops the history of an allocation.
func (h *usageHistory) forget(alloc cluster.ID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.book.Forget(alloc)
}

// TaskSamples returns the newest usage sample of each running task. Samples are taken every 30
// seconds.
func (n *Node) TaskSamples() []TaskSample {
	n.history.mu.Lock()
	defer n.history.mu.Unlock()
	return n.history.tasks
}

// HostTraffic returns the disk and network bytes of the host since boot. Unknown values are
// omitted.
func (n *Node) HostTraffic() map[cluster.Metric]float64 {
	s := readHostCounters()
	all := map[cluster.Metric]float64{cluster.MetricRead: s.read, cluster.MetricWritten: s.written, cluster.MetricReceived: s.received, cluster.MetricSent: s.sent}
	maps.DeleteFunc(all, func(_ cluster.Metric, value float64) bool { return value < 0 })
	return all
}

// Checks returns the latest result of each active health check.
func (n *Node) Checks() map[*cluster.Allocation][]cluster.CheckStatus {
	all := map[*cluster.Allocation][]cluster.CheckStatus{}
	for _, r := range n.allRunners() {
		if found := r.checkStatuses(); len(found) > 0 {
			all[r.record().Alloc] = slices.Collect(maps.Values(found))
		}
	}
	return all
}

func (n *Node) serveHistory(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	return writeJSON(w, r, n.history.read(run.id))
}
