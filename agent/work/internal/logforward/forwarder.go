// Package logforward sends a task's output to journald or syslog. A forwarder follows the task's log
// files from a stored position. The files are its queue: a slow or absent receiver never blocks the
// task, and gets the missed lines later unless rotation has deleted them.
package logforward

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/logdriver"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// stallTimeout is how long a receiver may take for one batch before that is reported.
	stallTimeout = 10 * time.Second
	// drainTimeout is how long the rest is sent after the allocation has finished.
	drainTimeout = time.Hour
	// shutdownTimeout is how long the rest is sent when the agent stops.
	shutdownTimeout = time.Second
)

var (
	pollBackoff  = timeutil.Backoff{Min: 20 * time.Millisecond, Max: time.Second}
	retryBackoff = timeutil.Backoff{Min: 250 * time.Millisecond, Max: 10 * time.Second}
)

// Config configures a [Forwarder].
type Config struct {
	StatePath string // of its files, without a suffix; no task may have access to it
	Tree      allocfs.Tree
	Task      string
	IsWriting func() bool     // reports whether the task may still complete its last line
	Finished  <-chan struct{} // closed when the allocation has finished, or the agent stops
	Report    func(string)    // receives messages for the user; it may be called concurrently
}

// Forwarder sends the output of all attempts of one task.
type Forwarder struct {
	config Config
	target atomic.Pointer[driver.LogTarget]

	// Only Run uses the fields below.

	streams  [2]streamReader
	queues   [2][]pendingLine
	sent     positions
	conn     *logdriver.Conn   // nil while there is no connection
	connFor  *driver.LogTarget // the target of conn
	problems problemReporter
}

func newForwarder(c Config) *Forwarder {
	f := &Forwarder{config: c}
	f.problems.send = func(text string) { c.Report("log driver " + f.target.Load().Type + ": " + text) }
	for i, name := range []string{"stdout", "stderr"} {
		f.streams[i] = streamReader{tree: c.Tree, prefix: c.Task + "." + name + ".", stderr: i == 1}
	}
	return f
}

// New returns a forwarder that starts at the current end of the task's logs. SetTarget must be called
// before Run.
func New(c Config) *Forwarder {
	f := newForwarder(c)
	f.sent = positions{f.streams[0].end(), f.streams[1].end()}
	return f
}

// Restore returns the forwarder that an earlier agent has stored.
func Restore(c Config) (*Forwarder, error) {
	var target driver.LogTarget
	if err := atomicfile.ReadJSON(c.StatePath+targetSuffix, &target); err != nil {
		return nil, err
	}
	f := newForwarder(c)
	f.target.Store(&target)
	f.sent = loadPositions(c.StatePath)
	return f, nil
}

// SetTarget sets where further lines go; with the zero target, they are skipped. It may be called
// during Run. An error means only that the next agent will not know the target.
func (f *Forwarder) SetTarget(target driver.LogTarget) error {
	old := f.target.Load()
	if old != nil && reflect.DeepEqual(*old, target) {
		return nil
	}
	f.target.Store(&target)
	err := os.MkdirAll(filepath.Dir(f.config.StatePath), 0o700)
	if err == nil && old == nil {
		err = f.sent.save(f.config.StatePath)
	}
	if err != nil {
		return err
	}
	return atomicfile.WriteJSON(f.config.StatePath+targetSuffix, target, atomicfile.SyncFile)
}

// Run sends lines until the allocation has finished and all are sent, and then removes the state. If ctx
// is done first, the state stays for the next agent.
func (f *Forwarder) Run(ctx context.Context) {
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() { f.limitSending(ctx, sending); cancel() })
	for i := range f.streams {
		f.streams[i].at = f.sent[i]
		defer f.streams[i].close()
	}
	defer f.disconnect()

	err := f.follow(ctx, sending)
	f.problems.reportLoss(true)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		f.problems.send(fmt.Sprintf("the last lines of the finished task may not have been sent: %v", err))
	}
	Remove(f.config.StatePath)
}

// limitSending returns when sending must end, or has ended.
func (f *Forwarder) limitSending(ctx, sending context.Context) {
	select {
	case <-sending.Done():
		return
	case <-ctx.Done():
	case <-f.config.Finished:
		select {
		case <-sending.Done():
			return
		case <-time.After(drainTimeout):
			return
		case <-ctx.Done():
		}
	}
	timeutil.Sleep(sending, shutdownTimeout)
}

// follow returns nil once everything is sent and no more is expected, and otherwise why it gave up.
func (f *Forwarder) follow(ctx, sending context.Context) error {
	finished := f.config.Finished // nil once it is closed
	for idle, failures := 0, 0; ; {
		isLast := finished == nil || ctx.Err() != nil
		more, err := f.forwardBatch(sending)
		f.problems.reportLoss(false)
		var delay time.Duration
		switch {
		case err != nil && (sending.Err() != nil || ctx.Err() != nil):
			return err
		case (err != nil || !more) && isLast && f.logsAreGone():
			return errors.New("its logs were garbage collected before the receiver had caught up")
		case err != nil:
			if f.disconnect(); failures > 0 { // a receiver that has only restarted is not worth a report
				f.problems.reportFailure(err.Error())
			}
			failures++
			delay = retryBackoff.Delay(failures)
		case more:
			idle, failures = 0, 0
			if sending.Err() != nil {
				return sending.Err()
			}
			continue
		case isLast:
			return nil
		default:
			idle++
			delay = pollBackoff.Delay(idle)
			delay -= time.Duration(time.Now().UnixNano()) % delay // all forwarders poll together, with one wake-up of the agent
		}
		select {
		case <-time.After(delay):
		case <-finished:
			finished = nil
		case <-ctx.Done():
		}
	}
}

func (f *Forwarder) logsAreGone() bool {
	_, err := os.Lstat(string(f.config.Tree))
	return errors.Is(err, fs.ErrNotExist)
}

// forwardBatch sends the next lines, and reports whether there may be more.
func (f *Forwarder) forwardBatch(ctx context.Context) (more bool, err error) {
	flush := !f.config.IsWriting()
	for i := range f.streams {
		s, hasMore := &f.streams[i], true
		for len(f.queues[i]) == 0 && hasMore && ctx.Err() == nil {
			if f.queues[i], hasMore, err = s.read(flush); err != nil {
				return false, fmt.Errorf("read the log: %w", err)
			}
		}
		f.problems.lostFiles += s.lostFiles
		s.lostFiles = 0
	}
	batch := mergeByTime(f.queues)
	if len(batch) == 0 {
		return false, ctx.Err()
	}
	n, err := f.send(ctx, batch)
	for _, line := range batch[:n] {
		i := 0
		if line.Stderr {
			i = 1
		}
		f.sent[i], f.queues[i] = f.queues[i][0].end, f.queues[i][1:]
	}
	if n > 0 {
		f.sent.save(f.config.StatePath) // if this fails, the next agent only repeats lines
	}
	return true, err
}

// mergeByTime returns the lines of both streams in the order of their times. If both have lines, it
// stops when one runs out, because that stream's next line may be the oldest.
func mergeByTime(queues [2][]pendingLine) (batch []logdriver.Line) {
	out, errs := queues[0], queues[1]
	if len(out) == 0 || len(errs) == 0 {
		for _, line := range slices.Concat(out, errs) {
			batch = append(batch, line.Line)
		}
	}
	for len(out) > 0 && len(errs) > 0 {
		if errs[0].Time.Before(out[0].Time) {
			batch, errs = append(batch, errs[0].Line), errs[1:]
		} else {
			batch, out = append(batch, out[0].Line), out[1:]
		}
	}
	return batch
}

// send returns how many of the lines are done with.
func (f *Forwarder) send(ctx context.Context, lines []logdriver.Line) (n int, err error) {
	target := f.target.Load()
	if target != f.connFor {
		f.disconnect()
	}
	if target.Type == "" {
		return len(lines), nil
	}
	if f.conn == nil {
		if f.conn, err = logdriver.Dial(ctx, *target); err != nil {
			return 0, err
		}
		f.connFor = target
	}
	stalled := time.AfterFunc(stallTimeout, func() { f.problems.reportFailure("the receiver does not keep up") })
	n, err = f.conn.Send(ctx, lines)
	if stalled.Stop(); err == nil {
		f.problems.reportRecovery()
	}
	return n, err
}

func (f *Forwarder) disconnect() {
	if f.conn != nil {
		f.conn.Close()
		f.conn = nil
	}
}
