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
)

// How far the files may be ahead of the cursor: what is written again after the agent was killed.
const (
	saveBytes    = 256 << 10
	saveInterval = 200 * time.Millisecond
)

// outputLabel says where a container's output goes; it is kept as a label.
type outputLabel struct {
	Dir  string
	Name string // of the task
	// Terminal says that it has one, and with it one stream for all.
	Terminal bool `json:",omitempty"`
	cluster.LogConfig
}

// logCursor says how far the engine's log has been copied. It is saved beside the log files, after them: what they have
// beyond it is taken back when copying begins anew, and copied again. So every message is there once, however the agent ended.
//
// The times of one stream's messages never fall, but the engine may take down a message of one stream after a slightly
// younger one of the other. So each stream has its own place, and reading begins a little before the younger of them.
// (Where the node's clock is set back while the agent is away, messages are lost or there twice.)
type logCursor struct{ Stdout, Stderr streamCursor }

// streamCursor is how far one stream has been copied.
type streamCursor struct {
	Time  time.Time // of the newest message copied; zero if there is none
	Count int       // how many messages of that time were copied
	End   driver.Position
}

// maxReorder is how far the engine's messages may be out of order.
const maxReorder = 10 * time.Second

// since is the time from which on the engine's log is to be read, in its notation.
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

// logCopier is the way of one container's output into its task's log files. It has one user at a time.
type logCopier struct {
	path           string // of the cursor's file
	disabled       bool   // there is nothing to copy
	terminal       bool   // the engine's log is that of one
	logFileSize    int    // bytes in a file of the engine's log
	cursor         logCursor
	stdout, stderr *driver.Log
	rate           logRate
	unsaved        int
	savedAt        time.Time
}

// newLogCopier takes up the way where the cursor at path says, or where the log files end if there is none.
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

func (o *logCopier) resume() error {
	content, err := os.ReadFile(o.path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return o.save()
	case err != nil:
		return fmt.Errorf("read cursor: %w", err)
	}
	if err := json.Unmarshal(content, &o.cursor); err != nil {
		return fmt.Errorf("read cursor %s: %w", o.path, err)
	}
	if err := o.stdout.Rewind(o.cursor.Stdout.End); err != nil {
		return err
	}
	return o.stderr.Rewind(o.cursor.Stderr.End)
}

// errBehind ends a copy that follows an engine which cannot be followed now: it has taken down much more than it delivered,
// or began one of its files anew.
var errBehind = errors.New("the Docker log rotates faster than it can be read")

// copy moves messages, read from where the cursor says on, until the stream ends (which is no error) or breaks. With hasty
// it ends by errBehind where going on could lose messages.
func (o *logCopier) copy(from io.Reader, failIfBehind bool) error {
	in := frameReader{from: bufio.NewReaderSize(from, 64<<10), tty: o.terminal}
	stdout, stderr := o.cursor.Stdout, o.cursor.Stderr
	before := [...]*streamCursor{streamStdout: &stdout, streamStderr: &stderr} // what is known of each stream
	for {
		m, err := in.next()
		if err == nil && !before[m.stream].consume(m) {
			if o.rate.add(m); failIfBehind && (o.isRepeat(m) || o.rate.backlog(time.Now()) > float64(o.logFileSize)/4) {
				err = errBehind
			} else {
				err = o.add(m)
			}
		}
		if err == io.EOF {
			return o.save()
		}
		if err != nil {
			return errors.Join(err, o.save())
		}
	}
}

// logRate estimates how fast the engine takes down messages, by their times. Its zero value is ready.
type logRate struct {
	start, last       time.Time // of the second that is looked at, as far as it is known
	bytes             float64   // in it
	current, previous float64   // bytes a second, in this second and in the one before
}

func (r *logRate) add(m logMessage) {
	switch span := m.time.Sub(r.start); {
	case span < 0 || span > 2*time.Second:
		*r = logRate{start: m.time}
	case span > time.Second:
		*r = logRate{start: m.time, previous: r.current}
	}
	const around = 80 // what the engine's file has around each message
	r.last, r.bytes = m.time, r.bytes+float64(len(m.text)+around)
	r.current = r.bytes / max(r.last.Sub(r.start), 50*time.Millisecond).Seconds()
}

// backlog is about how many bytes the engine has taken down since the newest message.
func (r *logRate) backlog(now time.Time) float64 {
	return max(r.current, r.previous) * now.Sub(r.last).Seconds()
}

// consume reports whether the next message of the stream was copied before, and counts it. What follows the first that was not is new.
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

// isRepeat reports whether the message looks like one that was copied already. One that is much older does not: the clock was set.
func (o *logCopier) isRepeat(m logMessage) bool {
	_, at := o.stream(m)
	return m.time.Before(at.Time) && m.time.After(at.Time.Add(-maxReorder))
}

func (o *logCopier) stream(m logMessage) (*driver.Log, *streamCursor) {
	if m.stream == streamStderr {
		return o.stderr, &o.cursor.Stderr
	}
	return o.stdout, &o.cursor.Stdout
}

func (o *logCopier) add(m logMessage) error {
	log, at := o.stream(m)
	file := log.Position().File
	if _, err := log.Write(m.text); err != nil {
		return err
	}
	if !m.time.Equal(at.Time) {
		at.Time, at.Count = m.time, 0
	}
	at.Count++
	o.unsaved += len(m.text)
	if o.unsaved >= saveBytes || log.Position().File != file || time.Since(o.savedAt) >= saveInterval {
		return o.save()
	}
	return nil
}

// save writes the cursor for where the files are now.
func (o *logCopier) save() error {
	o.cursor.Stdout.End, o.cursor.Stderr.End = o.stdout.Position(), o.stderr.Position()
	content, err := json.Marshal(o.cursor)
	if err != nil {
		return fmt.Errorf("save cursor: %w", err)
	}
	next := o.path + ".new"
	if err := os.WriteFile(next, content, 0o600); err != nil {
		return fmt.Errorf("save cursor: %w", err)
	}
	if err := os.Rename(next, o.path); err != nil {
		return fmt.Errorf("save cursor: %w", err)
	}
	o.unsaved, o.savedAt = 0, time.Now()
	return nil
}

func (o *logCopier) closeLogs() error { return errors.Join(o.stdout.Close(), o.stderr.Close()) }
