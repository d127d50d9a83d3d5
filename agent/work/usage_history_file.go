// This file keeps the usage history of allocations across restarts of the agent.

package work

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/agent/history"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/diskio"
)

// The file is a gzip stream of JSON values: a savedHistory, and then one savedSeries after another.
// It is written only when the node stops, because it holds all six hours.
type (
	savedHistory struct {
		At    time.Time
		Tasks map[string]savedCounters // by the task's ID at the driver
	}
	savedCounters struct {
		At    time.Time
		Stats driver.Stats
	}
	savedSeries struct {
		Alloc cluster.ID // zero for the host
		cluster.Series
	}
)

func (n *Node) usageHistoryFile() string { return filepath.Join(n.config.Dir, "usage-history.json.gz") }

func (n *Node) saveUsageHistory() {
	data, err := n.history.encode()
	if err == nil && data != nil {
		err = new(diskio.Cache).Write(n.usageHistoryFile(), data)
	}
	if err != nil {
		n.log.Warn("cannot save the usage history; the charts of allocations will have a gap", "err", err)
	}
}

func (n *Node) loadUsageHistory() {
	file, err := os.Open(n.usageHistoryFile())
	if err == nil {
		defer file.Close()
		err = n.history.decode(file, time.Now(), func(id cluster.ID) bool { return id.IsZero() || n.hasAlloc(id) })
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Warn("cannot read the saved usage history; the charts of allocations start empty", "err", err)
	}
}

// encode returns the file's content, or nil if no sample was taken since the node was opened.
func (h *usageHistory) encode() ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.sampled {
		return nil, nil
	}
	saved := savedHistory{At: h.at, Tasks: map[string]savedCounters{}}
	for _, t := range h.tasks {
		saved.Tasks[t.id] = savedCounters{t.at, t.Stats}
	}
	var data bytes.Buffer
	compressor := gzip.NewWriter(&data)
	encoder := json.NewEncoder(compressor)
	err := encoder.Encode(saved)
	for _, alloc := range h.book.Owners() {
		h.book.Read(alloc, func(subject cluster.Subject, values []float64) {
			err = errors.Join(err, encoder.Encode(savedSeries{alloc, cluster.Series{Subject: subject, Values: values}}))
		})
	}
	err = errors.Join(err, compressor.Close())
	return data.Bytes(), err
}

// decode restores the series that keep selects. The time since the last sample becomes a gap. After
// an error the history is unchanged.
func (h *usageHistory) decode(from io.Reader, now time.Time, keep func(alloc cluster.ID) bool) error {
	content, err := gzip.NewReader(from)
	if err != nil {
		return err
	}
	decoder := json.NewDecoder(content)
	var saved savedHistory
	if err := decoder.Decode(&saved); err != nil {
		return err
	}
	var book history.Store[cluster.ID, cluster.Subject]
	for err == nil { // gzip verifies its checksum before it reports the end
		var s savedSeries
		if err = decoder.Decode(&s); err == nil && keep(s.Alloc) {
			book.Restore(s.Alloc, s.Subject, s.Values)
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	for range min(now.Sub(saved.At).Round(sampleInterval)/sampleInterval, history.MaxPoints) {
		book.Next()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.book, h.at, h.savedTasks = book, now, saved.Tasks
	return nil
}
