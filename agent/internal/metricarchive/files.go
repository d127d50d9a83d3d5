// This file appends to, compacts, deletes and reads the metrics files.

package metricarchive

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/api"
)

// directory holds the metrics files. Its methods must not run concurrently.
type directory struct {
	path  string
	limit int64 // bytes
}

func (d directory) pathOf(f dayFile) string { return filepath.Join(d.path, f.name()) }

// list returns the files in sequence.
func (d directory) list() (files []dayFile, err error) {
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		if f, ok := parseFileName(entry.Name()); ok {
			if info, err := entry.Info(); err == nil {
				f.size = info.Size()
			}
			files = append(files, f)
		}
	}
	sort.Slice(files, func(i, j int) bool { return files[i].sequence < files[j].sequence })
	return files, nil
}

// append writes a batch durably. It first deletes the oldest files if the limit requires that.
func (d directory) append(batch *table) error {
	files, err := d.list()
	if err != nil {
		return err
	}
	data := appendRecords(nil, batch)
	target := dayFile{day: batch.grid.Start.Truncate(day), step: finestStep}
	isNew := true
	if len(files) > 0 {
		last := files[len(files)-1]
		target.sequence = last.sequence
		// A clock that is set back again and again must not grow one file to the whole limit.
		if isNew = last.name() != target.name() || last.size > d.limit/2; isNew {
			target.sequence++
		}
	}
	for _, f := range files[:excessFiles(files, int64(len(data)), d.limit)] {
		if err := os.Remove(d.pathOf(f)); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(d.pathOf(target), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil || !isNew {
		return err
	}
	return atomicfile.SyncDir(d.path)
}

// applyRetention compacts and deletes files by their age.
func (d directory) applyRetention(now time.Time) error {
	files, err := d.list()
	for i, step := range plannedSteps(files, now) {
		switch f := files[i]; {
		case step == 0:
			err = errors.Join(err, os.Remove(d.pathOf(f)))
		case step != f.step:
			err = errors.Join(err, d.compact(f, step))
		}
	}
	return err
}

// compact rewrites a file with a coarser step. After a crash before the rename, it runs again with
// the same result.
func (d directory) compact(f dayFile, step time.Duration) error {
	t := newTable(api.MetricsGrid{Start: f.day, Step: step, Points: int(day / step)})
	if _, err := d.read(f, func(r record) { t.addRecord(r.source, r) }); err != nil {
		return err
	}
	path, temp := d.pathOf(f), filepath.Join(d.path, "compaction"+atomicfile.TempSuffix)
	if err := atomicfile.WriteVia(path, temp, appendRecords(nil, t), atomicfile.SyncFile); err != nil {
		return err
	}
	f.step = step
	if err := os.Rename(path, d.pathOf(f)); err != nil || !t.overflow {
		return err
	}
	return fmt.Errorf("compact %s: only the day's first %d series are kept", path, maxSeries)
}

func (d directory) read(f dayFile, visit func(record)) (damaged bool, err error) {
	file, err := os.Open(d.pathOf(f))
	if err != nil {
		return false, err
	}
	defer file.Close()
	return readRecords(file, visit)
}
