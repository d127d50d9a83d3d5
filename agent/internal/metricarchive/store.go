// This file batches samples for the disk, and responds to queries.

package metricarchive

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/server/api"
)

const (
	// batchPeriod is the time between writes, and so the most that a power cut loses.
	batchPeriod = 10 * time.Minute
	// maxBatches limits the batches in memory while the disk is full or does not respond.
	maxBatches = 6
	// writeTimeout and queryTimeout limit the wait for the disk. A write continues afterwards.
	writeTimeout = 2 * time.Second
	queryTimeout = 10 * time.Second
)

// sample is one measurement. A negative value is unknown.
type sample struct {
	source
	metric        cluster.Metric
	value, weight float64
	peak          float64 // since the previous sample; it counts only if it exceeds value
}

// store keeps samples. It is safe for concurrent use.
type store struct {
	dir    directory
	logger *slog.Logger

	disk        diskio.Queue // runs all access to dir and to lastFailure
	lastFailure string       // of the previous write, so that it is logged once

	mu      sync.Mutex // guards batches
	batches []*table   // not yet written, oldest first
}

// add records samples, and writes the earlier ones if a new batch begins.
func (s *store) add(now time.Time, samples []sample) {
	start := now.Truncate(batchPeriod)
	s.mu.Lock()
	isNew := len(s.batches) == 0 || !s.batches[len(s.batches)-1].grid.Start.Equal(start)
	if isNew {
		batch := newTable(api.MetricsGrid{Start: start, Step: finestStep, Points: int(batchPeriod / finestStep)})
		s.batches = append(s.batches, batch)
		s.batches = slices.Delete(s.batches, 0, max(len(s.batches)-maxBatches, 0))
	}
	batch := s.batches[len(s.batches)-1]
	for _, one := range samples {
		if one.value >= 0 {
			batch.add(one.source, one.metric, now, 0, point{float32(one.weight), float32(one.value), float32(max(one.value, one.peak))})
		}
	}
	isDue := isNew && len(s.batches) > 1
	s.mu.Unlock()
	if isDue {
		s.write(func() error {
			// Retention also runs after a failed write, because it frees space.
			return errors.Join(s.writeBatches(1), s.dir.applyRetention(now))
		})
	}
}

// flush writes all samples. No call of add may follow.
func (s *store) flush() { s.write(func() error { return s.writeBatches(0) }) }

// write runs an operation on the disk, unless that does not respond, and logs its error.
func (s *store) write(run func() error) {
	if s.disk.Backlog() > 0 {
		return
	}
	s.disk.Do(writeTimeout, func() error { // a slow write is not a failure
		failure := ""
		if err := run(); err != nil {
			failure = err.Error()
		}
		if failure != "" && failure != s.lastFailure {
			s.logger.Warn("cannot store the metrics history; charts may have gaps: check the data directory's disk", "err", failure)
		}
		s.lastFailure = failure
		return nil
	})
}

// writeBatches writes all batches but the newest keep.
func (s *store) writeBatches(keep int) error {
	s.mu.Lock()
	complete := slices.Clone(s.batches[:max(len(s.batches)-keep, 0)])
	s.mu.Unlock()
	for _, batch := range complete {
		if err := s.dir.append(batch); err != nil {
			return err
		}
		s.mu.Lock()
		s.batches = slices.DeleteFunc(s.batches, func(other *table) bool { return other == batch })
		s.mu.Unlock()
	}
	return nil
}

// query returns the selected series. The entries of Missing have only a reason.
func (s *store) query(selection api.MetricsSelection) (*api.MetricsHistory, error) {
	if g := selection.MetricsGrid; g.Step < finestStep || g.Step > day || g.Points < 1 || g.Points > api.MaxMetricsPoints {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read metrics history: specify 1 to %d steps of one minute to one day", api.MaxMetricsPoints)
	}
	var history *api.MetricsHistory
	err := diskio.ErrStalled
	if s.disk.Backlog() == 0 {
		err = s.disk.Do(queryTimeout, func() (err error) {
			history, err = s.read(selection)
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("read metrics history: %w", err)
	}
	return history, nil
}

func (s *store) read(selection api.MetricsSelection) (*api.MetricsHistory, error) {
	files, err := s.dir.list()
	if err != nil {
		return nil, err
	}
	history, t := &api.MetricsHistory{MetricsGrid: selection.MetricsGrid}, newTable(selection.MetricsGrid)
	addMissing := func(format string, args ...any) {
		history.Missing = append(history.Missing, api.MissingMetrics{Reason: fmt.Sprintf(format, args...)})
	}
	for _, f := range files {
		if !overlaps(t.grid, f.day, f.day.Add(day)) {
			continue
		}
		damaged, err := s.dir.read(f, func(r record) {
			if isNeeded(&selection, r.source) && overlaps(t.grid, r.grid.Start, r.grid.End()) {
				t.addRecord(source{MetricSource: r.MetricSource}, r)
			}
		})
		if damaged || err != nil {
			addMissing("a part of its metrics file for %s is damaged", f.day.Format(time.DateOnly))
		}
	}
	overflow := false
	s.mu.Lock()
	for _, batch := range s.batches {
		overflow = overflow || batch.overflow
		for of, row := range batch.rows {
			for _, one := range row {
				if isNeeded(&selection, of) {
					t.addSeries(source{MetricSource: of.MetricSource}, batch.grid, one)
				}
			}
		}
	}
	s.mu.Unlock()
	if overflow || t.overflow {
		addMissing("it keeps at most %d series", maxSeries)
	}
	history.Series = slices.DeleteFunc(t.export(), func(s api.MetricSeries) bool {
		return s.Kind == api.MetricsOfNode && selection.Namespace != ""
	})
	return history, nil
}

// isNeeded reports whether a query reads the source. Each reads the host; see table.export.
func isNeeded(selection *api.MetricsSelection, of source) bool {
	switch {
	case of.Kind == api.MetricsOfNode:
		return true
	case of.Namespace != selection.Namespace:
		return false
	case of.Kind == api.MetricsOfVolume:
		return slices.Contains(selection.Volumes, of.Name)
	}
	return of.project != "" && of.project == selection.Project || slices.Contains(selection.Jobs, of.Job)
}
