// This file copies Docker Engine's container logs to the task's log files, exactly once.

package docker

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// How far the log files may get ahead of the saved cursor. This much is copied again after an agent
// crash.
const (
	saveBytes    = 256 << 10
	saveInterval = 200 * time.Millisecond
)

// outputLabel is the log configuration of a container, stored in a label.
type outputLabel struct {
	Dir  string
	Name string // task name
	// Terminal is true if the container has a TTY, and thus a single output stream.
	Terminal bool `json:",omitempty"`
	cluster.LogConfig
}

// logCursor records how far the engine's log has been copied. It is saved after the log files are
// written. When copying resumes, anything past the cursor is truncated and copied again, so every
// message appears exactly once, however the agent exited.
//
// Timestamps within a stream never decrease, but the engine may record a message after a slightly
// newer one from the other stream. Each stream therefore has its own position, and reading starts a
// little before the newer of the two. If the clock is set back while the agent is down, messages
// are lost or duplicated.
type logCursor struct{ Stdout, Stderr streamCursor }

// streamCursor records how far one stream has been copied.
type streamCursor struct {
	Time  time.Time // of the newest message copied; zero if there is none
	Count int       // number of copied messages with that timestamp
	End   driver.Position
}

// maxReorder is how far out of order the engine's messages can be.
const maxReorder = 10 * time.Second

// since returns the time from which to read the engine's log, in the API's format.
func (c logCursor) since() string {
	newest := c.Stdout.Time
	if c.Stderr.Time.After(newest) {
		newest = c.Stderr.Time
	}
	if newest.IsZero() {
		return ""
	}
	newest = newest.Add(-maxReorder)
	return fmt.Sprintf("%d.%09d", newest.Unix(), newest.Nanosecond())
}

// logCopier copies one container's output to its task's log files. It is not safe for concurrent
// use.
type logCopier struct {
	path           string // of the cursor file
	disabled       bool   // there is nothing to copy
	terminal       bool   // the container has a TTY
	logFileSize    int    // size of the engine's log files, in bytes
	cursor         logCursor
	stdout, stderr *driver.Log
	rate           logRate
	unsaved        int
	savedAt        time.Time
}

// newLogCopier resumes at the cursor saved at path, or at the end of the log files if there is
// none.
func newLogCopier(path string, label outputLabel, logFileSize int) (*logCopier, error) {
	o := &logCopier{path: path, disabled: label.Disabled, terminal: label.Terminal, logFileSize: logFileSize}
	logs := filepath.Join(label.Dir, "logs")
	var err error
	if o.stdout, err = driver.OpenLog(logs, label.Name+".stdout", label.LogConfig); err != nil {
		return nil, err
	}
	if o.stderr, err = driver.OpenLog(logs, label.Name+".stderr", label.LogConfig); err != nil {
		return nil, errors.Join(err, o.stdout.Close())
	}
	if err := o.resume(); err != nil {
		return nil, errors.Join(err, o.closeLogs())
	}
	return o, nil
}

func (c *logCopier) resume() error {
	content, err := os.ReadFile(c.path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return c.save()
	case err != nil:
		return fmt.Errorf("read cursor: %w", err)
	}
	if err := json.Unmarshal(content, &c.cursor); err != nil {
		return fmt.Errorf("read cursor %s: %w", c.path, err)
	}
	if err := c.stdout.Rewind(c.cursor.Stdout.End); err != nil {
		return err
	}
	return c.stderr.Rewind(c.cursor.Stderr.End)
}

// errBehind aborts following a log when that is unsafe: the engine has recorded much more than it
// delivered, or started to repeat a file.
var errBehind = errors.New("the Docker log rotates faster than it can be read")

// copy copies the messages after the cursor until the stream ends, which is not an error. If
// failIfBehind is true, it returns errBehind when continuing could lose messages.
func (c *logCopier) copy(from io.Reader, failIfBehind bool) error {
	in := frameReader{from: bufio.NewReaderSize(from, 64<<10), tty: c.terminal}
	stdout, stderr := c.cursor.Stdout, c.cursor.Stderr
	before := [...]*streamCursor{streamStdout: &stdout, streamStderr: &stderr} // the messages to skip in each stream
	for {
		m, err := in.next()
		if err == nil && !before[m.stream].consume(m) {
			if c.rate.add(m); failIfBehind && (c.isRepeat(m) || c.rate.backlog(time.Now()) > float64(c.logFileSize)/4) {
				err = errBehind
			} else {
				err = c.add(m)
			}
		}
		if err == io.EOF {
			return c.save()
		}
		if err != nil {
			return errors.Join(err, c.save())
		}
	}
}

// logRate estimates the engine's log throughput from message timestamps. The zero value is ready to
// use.
type logRate struct {
	start, last       time.Time // first and last timestamp in the current one-second window
	bytes             float64   // in the current window
	current, previous float64   // bytes per second, in the current and the previous window
}

func (r *logRate) add(m logMessage) {
	switch span := m.time.Sub(r.start); {
	case span < 0 || span > 2*time.Second:
		*r = logRate{start: m.time}
	case span > time.Second:
		*r = logRate{start: m.time, previous: r.current}
	}
	const around = 80 // per-message overhead in the engine's log file
	r.last, r.bytes = m.time, r.bytes+float64(len(m.text)+around)
	r.current = r.bytes / max(r.last.Sub(r.start), 50*time.Millisecond).Seconds()
}

// backlog estimates how many bytes the engine has recorded since the last message.
func (r *logRate) backlog(now time.Time) float64 {
	return max(r.current, r.previous) * now.Sub(r.last).Seconds()
}

// consume reports whether the stream's next message was already copied, and counts it. After the
// first new message, all are new.
func (c *streamCursor) consume(m logMessage) bool {
	switch {
	case c.Count == 0:
		return false
	case m.time.Before(c.Time):
		return true
	case m.time.Equal(c.Time):
		c.Count--
		return true
	}
	c.Count = 0
	return false
}

// isRepeat reports whether the message appears to have been copied already. A much older message
// means that the clock was set back instead.
func (c *logCopier) isRepeat(m logMessage) bool {
	_, at := c.stream(m)
	return m.time.Before(at.Time) && m.time.After(at.Time.Add(-maxReorder))
}

func (c *logCopier) stream(m logMessage) (*driver.Log, *streamCursor) {
	if m.stream == streamStderr {
		return c.stderr, &c.cursor.Stderr
	}
	return c.stdout, &c.cursor.Stdout
}

func (c *logCopier) add(m logMessage) error {
	log, at := c.stream(m)
	file := log.Position().File
	if _, err := log.WriteTimed(m.text, m.time); err != nil {
		return err
	}
	if !m.time.Equal(at.Time) {
		at.Time, at.Count = m.time, 0
	}
	at.Count++
	c.unsaved += len(m.text)
	if c.unsaved >= saveBytes || log.Position().File != file || time.Since(c.savedAt) >= saveInterval {
		return c.save()
	}
	return nil
}

// save persists the cursor with the current file positions.
func (c *logCopier) save() error {
	c.cursor.Stdout.End, c.cursor.Stderr.End = c.stdout.Position(), c.stderr.Position()
	if err := atomicfile.WriteJSON(c.path, c.cursor, atomicfile.NoSync); err != nil {
		return fmt.Errorf("save cursor: %w", err)
	}
	c.unsaved, c.savedAt = 0, time.Now()
	return nil
}

func (c *logCopier) closeLogs() error { return errors.Join(c.stdout.Close(), c.stderr.Close()) }
