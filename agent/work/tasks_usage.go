// This file reports the current usage of all tasks in one response.

package work

import (
	"context"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
)

// freshStatsTimeout limits the driver calls of one request together. The server waits longer.
const freshStatsTimeout = 2 * time.Second

// currentUsage has the fields of the API's TaskUsage that a node knows.
type currentUsage struct {
	AllocID     cluster.ID
	Task        string
	CPU, Memory float64
}

// serveTasksUsage responds with the newest periodic samples, so open pages do not load the drivers. It
// calls a driver only for a task that has started since.
func (n *Node) serveTasksUsage(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), freshStatsTimeout)
	defer cancel()
	samples := map[string]TaskSample{}
	for _, s := range n.TaskSamples() {
		samples[s.id] = s
	}
	all := []currentUsage{}
	for _, run := range n.allRunners() {
		rec := run.record()
		for i := range rec.Tasks {
			t, spec := &rec.Tasks[i], rec.spec(i)
			if t.Stage != stageRunning || spec == nil {
				continue
			}
			id := taskID(rec.Alloc.ID, t.Name, t.Attempt)
			s, known := samples[id]
			if d := n.config.Drivers[spec.Driver]; !known && d != nil && ctx.Err() == nil {
				stats, err := d.Stats(ctx, id)
				known, s.Stats, s.CPU = err == nil, stats, 100*ratePerSecond(0, stats.CPUTime.Seconds(), time.Since(time.Unix(0, t.Since)))
			}
			if !known {
				continue
			}
			usage := currentUsage{AllocID: rec.Alloc.ID, Task: t.Name, CPU: s.CPU, Memory: float64(s.MemoryBytes)}
			if s.MemoryBytes == 0 { // the host lacks the memory cgroup
				usage.Memory = cluster.NotMeasured
			}
			all = append(all, usage)
		}
	}
	return writeJSON(w, r, all)
}
