// This file has the writers for logs and cache files.

package diskio

import (
	"bytes"
	"io"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
)

const (
	// writeTimeout is how long a log line or a cache file delays its caller. It is well below the
	// timeout of a heartbeat.
	writeTimeout = 500 * time.Millisecond
	// maxLogBacklog limits the log lines that wait in memory.
	maxLogBacklog = 4096
)

// LogWriter returns a writer that keeps lines in memory while w blocks, and drops those beyond a limit.
func LogWriter(w io.Writer) io.Writer { return &logWriter{to: w} }

type logWriter struct {
	to    io.Writer
	queue Queue
}

func (w *logWriter) Write(p []byte) (int, error) {
	if w.queue.Backlog() >= maxLogBacklog {
		return 0, ErrStalled
	}
	line := bytes.Clone(p)
	err := w.queue.Do(writeTimeout, func() error { _, err := w.to.Write(line); return err })
	if err != nil && err != ErrStalled {
		return 0, err
	}
	return len(p), nil
}

// Cache writes one file that only helps the next start of the process. The zero value is ready.
type Cache struct{ queue Queue }

// Write replaces the file atomically, and takes ownership of data. On a slow disk it returns nil early,
// and the write continues; its error is then lost.
func (c *Cache) Write(path string, data []byte) error {
	err := c.queue.Replace(writeTimeout, func() error { return atomicfile.WriteConcurrent(path, data, atomicfile.SyncFile) })
	if err == ErrStalled {
		return nil
	}
	return err
}
