// This file measures the sizes of volumes.

package metricarchive

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/server/api"
)

// walkWait is how long a sample waits for a walk. A longer walk counts from a later sample on.
const walkWait = 100 * time.Millisecond

// volumeSizes measures volumes. A replicated volume has its own file system, which knows its usage.
// A local volume needs a walk of its directory, so its size is cached. A shared volume is not
// measured, because a walk would load the NAS and keep the share from being unmounted.
type volumeSizes struct {
	usage diskio.UsageReader
	walks diskio.Queue

	mu     sync.Mutex // guards walked
	walked map[cluster.ID]walkResult
}

type walkResult struct {
	bytes int64
	next  time.Time // of the next walk
}

// walkInterval returns the time between the walks of one of several volumes. Together they take at
// most 0.05 % of the time, but each volume is measured daily.
func walkInterval(took time.Duration, volumes int) time.Duration {
	return min(max(min(took, time.Minute)*2000*time.Duration(volumes), time.Hour), day)
}

// samples returns the known sizes, after it has begun the walks that are due.
func (s *volumeSizes) samples(volumes []cluster.Volume) (samples []sample) {
	s.mu.Lock()
	maps.DeleteFunc(s.walked, func(id cluster.ID, _ walkResult) bool {
		return !slices.ContainsFunc(volumes, func(v cluster.Volume) bool { return v.ID == id })
	})
	s.mu.Unlock()
	for _, v := range volumes {
		if size, ok := s.size(v, len(volumes)); ok {
			of := api.MetricSource{Kind: api.MetricsOfVolume, Namespace: v.Namespace, Name: v.Name, VolumeID: v.ID}
			samples = append(samples, sample{source: source{MetricSource: of}, metric: cluster.MetricSize, value: float64(size), weight: 1})
		}
	}
	return samples
}

func (s *volumeSizes) size(v cluster.Volume, volumes int) (bytes int64, ok bool) {
	if v.Share != nil || v.HostPath == "" {
		return 0, false
	}
	if v.Replication != nil {
		usage, err := s.usage.Read(v.HostPath)
		return int64(usage.Total - usage.Free), err == nil
	}
	if last, _ := s.lastWalk(v.ID); !time.Now().Before(last.next) && s.walks.Backlog() == 0 {
		s.walks.Do(walkWait, func() error { s.walk(v, volumes); return nil })
	}
	last, ok := s.lastWalk(v.ID)
	return last.bytes, ok
}

func (s *volumeSizes) lastWalk(id cluster.ID) (walkResult, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, ok := s.walked[id]
	return last, ok
}

func (s *volumeSizes) walk(v cluster.Volume, volumes int) {
	start := time.Now()
	bytes := volume.Size(v.HostPath)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.walked == nil {
		s.walked = map[cluster.ID]walkResult{}
	}
	s.walked[v.ID] = walkResult{bytes, time.Now().Add(walkInterval(time.Since(start), volumes))}
}
