// Package tasklog prints and follows the logs of tasks, allocations and jobs.
package tasklog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// Reader copies one log stream of one task.
type Reader struct {
	Client *api.Client
	Alloc  *cluster.Allocation
	Task   string
	Stream string // stdout or stderr
	To     io.Writer
	Notes  io.Writer // receives notices, such as for an unreachable agent
	Tail   int       // trailing lines to start with; negative if unset
	Bytes  int64     // trailing bytes to start with; negative if unset
	// lostNodeTimeout is how long the node of a terminal allocation may be unreachable. Zero means
	// cli.ReconnectTimeout.
	lostNodeTimeout time.Duration
	timestamps      bool  // request the times of the output
	since           int64 // lets the node skip older lines, in Unix nanoseconds; 0 if unset

	// The read position: an offset in one of the rotated log files.
	file    string // "" before the first byte
	offset  int64
	at      int64 // when the last frame was written by the node's clock, in Unix nanoseconds
	written int64 // the last frame's Written
}

func (r *Reader) query() api.Query { return api.Query{Namespace: r.Alloc.Namespace()} }

// open requests a part of the log.
func (r *Reader) open(ctx context.Context, o api.LogOptions) (*api.Frames, error) {
	o.Task, o.Type, o.Timestamps = r.Task, r.Stream, r.timestamps
	if r.file == "" && o.Origin != "end" {
		o.Since = r.since
	}
	return r.Client.Logs(ctx, r.Alloc.ID, o, r.query())
}

// Run prints the existing log. With follow it continues until the allocation is terminal or ctx is
// done.
func (r *Reader) Run(ctx context.Context, follow bool) error {
	start := api.LogOptions{Follow: follow}
	isFinal := r.Alloc.ClientStatus.Terminal() // so the log may be archived, where it cannot be resumed
	switch {
	case r.Tail >= 0:
		err := r.copyTail(ctx)
		for again := 0; again < 3 && err != nil && cli.IsTransient(err); again++ {
			err = r.copyTail(ctx) // the failed attempt printed nothing
		}
		if err != nil || !follow || isFinal {
			return err
		}
		return r.follow(ctx)
	case r.Bytes >= 0:
		start.Origin, start.Offset = "end", r.Bytes
	}
	err := r.copy(ctx, start)
	if !follow || ctx.Err() != nil || err == nil && isFinal || err != nil && r.file == "" && !cli.IsTransient(err) {
		return err
	}
	return r.follow(ctx)
}

// InitialTailBytes is the size of the first read when searching for the last lines. The size grows
// up to MaxTailBytes.
const (
	InitialTailBytes = 64 << 10
	MaxTailBytes     = 64 << 20
)

// copyTail prints the last r.Tail lines.
func (r *Reader) copyTail(ctx context.Context) error {
	if r.Tail == 0 {
		var nothing bytes.Buffer
		return r.copyTo(ctx, api.LogOptions{Origin: "end", Offset: 1}, &nothing)
	}
	for size := int64(InitialTailBytes); ; size *= 4 {
		buffer := tailBuffer{reader: r}
		if err := r.copyTo(ctx, api.LogOptions{Origin: "end", Offset: size}, &buffer); err != nil {
			return err
		}
		cut, found := LastLines(buffer.text, r.Tail)
		if found || int64(len(buffer.text)) < size || size >= MaxTailBytes {
			return buffer.replay(len(cut))
		}
	}
}

// LastLines returns the last n lines of text and reports whether text has more.
func LastLines(text []byte, n int) ([]byte, bool) {
	end := len(text)
	if end > 0 && text[end-1] == '\n' {
		end--
	}
	for range n {
		i := bytes.LastIndexByte(text[:end], '\n')
		if i < 0 {
			return text, false
		}
		end = i
	}
	return text[end+1:], true
}

func (r *Reader) copy(ctx context.Context, o api.LogOptions) error { return r.copyTo(ctx, o, r.To) }

// copyTo writes frames to w and updates the read position.
func (r *Reader) copyTo(ctx context.Context, o api.LogOptions, w io.Writer) error {
	frames, err := r.open(ctx, o)
	if err != nil {
		return err
	}
	defer frames.Close()
	return r.drain(frames, w)
}

func (r *Reader) drain(frames *api.Frames, w io.Writer) error {
	for {
		f, err := frames.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := r.writeFrame(f, w); err != nil {
			return err
		}
	}
}

func (r *Reader) writeFrame(f cluster.FileFrame, w io.Writer) error {
	if f.File != "" {
		prefix := r.Task + "." + r.Stream + "."
		last, known := logFileIndex(r.file, prefix)
		if now, ok := logFileIndex(f.File, prefix); ok && known && now > last+1 {
			r.warnRotated(now - last - 1)
		}
		r.file = f.File
	}
	if len(f.Data) == 0 {
		return nil
	}
	r.offset, r.at, r.written = f.Offset, f.Time, f.Written
	_, err := w.Write(f.Data)
	return err
}

// warnRotated reports that log rotation deleted files before they were read.
func (r *Reader) warnRotated(files int) {
	fmt.Fprintf(r.Notes, "%s, task %q: log rotation removed %s of %s before they could be read: the task's `logs` block sets the retention\n",
		r.Alloc.ContainerName(""), r.Task, termfmt.Plural(files, "file"), r.Stream)
}

var reconnectBackoff = timeutil.Backoff{Min: cli.MinBackoff, Max: cli.MaxBackoff}

// follow resumes at the read position, reconnecting as needed, until the allocation is terminal and
// the whole log is read.
func (r *Reader) follow(ctx context.Context) error {
	pause, warned := cli.MinBackoff, false
	var lost time.Time // since when the allocation is terminal and its node unreachable
	for {
		ended, err := r.allocTerminal(ctx)
		if err == nil {
			before := r.offset
			err = r.resume(ctx, !ended)
			if r.offset != before {
				pause, warned = cli.MinBackoff, false
			}
			if ended && err == nil {
				return nil
			}
		}
		if cluster.CodeOf(err) == cluster.CodeNotFound || cluster.CodeOf(err) == cluster.CodeForbidden {
			return err
		}
		if err != nil && ctx.Err() == nil && !warned && pause == cli.MaxBackoff {
			fmt.Fprintf(r.Notes, "%v; retrying\n", err)
			warned = true
		}
		switch now := time.Now(); {
		case !ended || err == nil:
			lost = time.Time{}
		case lost.IsZero():
			lost = now
		case now.Sub(lost) > cmp.Or(r.lostNodeTimeout, cli.ReconnectTimeout):
			fmt.Fprintf(r.Notes, "%s, task %q: the task has exited and its node is unreachable, so the remaining logs are unavailable\n", r.Alloc.ContainerName(""), r.Task)
			return nil
		}
		if !timeutil.Sleep(ctx, pause) {
			return ctx.Err()
		}
		pause = reconnectBackoff.Next(pause)
	}
}

func (r *Reader) allocTerminal(ctx context.Context) (bool, error) {
	a, _, err := r.Client.Allocation(ctx, r.Alloc.ID, r.query())
	if err != nil {
		return false, err
	}
	return a.ClientStatus.Terminal(), nil
}

// resume continues reading at r.offset in r.file. API offsets span all remaining rotated files, and
// those can change. So resume computes the offset from a file listing, and returns a retryable
// error if the first frame is not the expected one.
func (r *Reader) resume(ctx context.Context, follow bool) error {
	files, err := r.Client.ListFiles(ctx, r.Alloc.ID, "/alloc/logs", r.query())
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return r.resumeInFile(ctx, follow, err)
	}
	if err != nil {
		return err
	}
	offset, gone := combinedOffset(files, r.Task+"."+r.Stream+".", r.file, r.offset)
	if gone {
		r.file, r.offset = "", 0
	}
	frames, err := r.open(ctx, api.LogOptions{Offset: offset, Follow: follow})
	if err != nil {
		return err
	}
	defer frames.Close()
	first, err := frames.Next()
	for err == nil && len(first.Data) == 0 && first.FileEvent == "" {
		first, err = frames.Next()
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return err
	}
	if r.file != "" && first.File != "" && len(first.Data) > 0 {
		if files, err = r.Client.ListFiles(ctx, r.Alloc.ID, "/alloc/logs", r.query()); err != nil {
			return err
		}
		if !r.isContiguous(files, first) {
			return cluster.Errorf(cluster.CodeUnavailable, "read logs: the log files were rotated while reading")
		}
	}
	if err := r.writeFrame(first, r.To); err != nil {
		return err
	}
	return r.drain(frames, r.To)
}

// resumeInFile is resume for a user who may read logs but not list files. It returns denied if the
// node is too old to start in a given file.
func (r *Reader) resumeInFile(ctx context.Context, follow bool, denied error) error {
	frames, err := r.open(ctx, api.LogOptions{File: r.file, Offset: r.offset, Follow: follow})
	if err != nil {
		return err
	}
	defer frames.Close()
	first, err := frames.Next()
	if errors.Is(err, io.EOF) {
		return nil
	}
	if err != nil {
		return err
	}
	prefix := r.Task + "." + r.Stream + "."
	last, known := logFileIndex(r.file, prefix)
	now, _ := logFileIndex(first.File, prefix)
	if begin := first.Offset - int64(len(first.Data)); known && (now < last || now == last && begin < r.offset && first.FileEvent == "" || now > last && begin > 0) {
		return denied
	}
	if err := r.writeFrame(first, r.To); err != nil {
		return err
	}
	return r.drain(frames, r.To)
}

// isContiguous reports whether the frame directly follows the read position, ignoring files that
// were deleted.
func (r *Reader) isContiguous(files []cluster.FileEntry, first cluster.FileFrame) bool {
	begin := first.Offset - int64(len(first.Data))
	if first.File == r.file {
		return begin == r.offset
	}
	prefix := r.Task + "." + r.Stream + "."
	last, lastOK := logFileIndex(r.file, prefix)
	now, nowOK := logFileIndex(first.File, prefix)
	if !lastOK || !nowOK || begin != 0 || now < last {
		return false
	}
	return !slices.ContainsFunc(files, func(f cluster.FileEntry) bool {
		n, ok := logFileIndex(f.Name, prefix)
		return ok && (n == last && f.Size > r.offset || last < n && n < now && f.Size > 0)
	})
}

// logFileIndex parses the N of a file named prefix followed by N.
func logFileIndex(file, prefix string) (int, bool) {
	suffix, ok := strings.CutPrefix(path.Base(file), prefix)
	n, err := strconv.Atoi(suffix)
	return n, ok && err == nil
}

// combinedOffset converts an offset in one rotated file to an offset across all files with the
// prefix. If that file was deleted, gone is true and the offset is the start of the oldest
// remaining file.
func combinedOffset(files []cluster.FileEntry, prefix, file string, offset int64) (total int64, gone bool) {
	if file == "" {
		return 0, false
	}
	current, ok := logFileIndex(file, prefix)
	if !ok {
		return 0, true
	}
	found := false
	for _, f := range files {
		number, ok := logFileIndex(f.Name, prefix)
		switch {
		case !ok:
		case number < current:
			total += f.Size
		case number == current:
			found = true
		}
	}
	if !found {
		return 0, true
	}
	return total + offset, false
}

// FollowWhenStarted follows the log of a task that may not have started yet.
func (r *Reader) FollowWhenStarted(ctx context.Context) error {
	for {
		ended, err := r.allocTerminal(ctx)
		if err != nil && !cli.IsTransient(err) {
			return err
		}
		err = r.Run(ctx, true)
		if cluster.CodeOf(err) != cluster.CodeNotFound || r.file != "" || ended || ctx.Err() != nil {
			return err
		}
		timeutil.Sleep(ctx, cli.MinBackoff)
	}
}

// tailBuffer holds the end of a log with its times, until the last lines have been found.
type tailBuffer struct {
	reader *Reader
	text   []byte
	parts  []tailPart
}

// tailPart is a part of a tailBuffer's text that was written at one time.
type tailPart struct {
	end     int
	written int64
}

func (b *tailBuffer) Write(p []byte) (int, error) {
	b.text = append(b.text, p...)
	if n := len(b.parts); n > 0 && b.parts[n-1].written == b.reader.written {
		b.parts = b.parts[:n-1]
	}
	b.parts = append(b.parts, tailPart{len(b.text), b.reader.written})
	return len(p), nil
}

// replay passes the last n bytes on to the reader's output.
func (b *tailBuffer) replay(n int) error {
	begin := len(b.text) - n
	for _, part := range b.parts {
		if part.end <= begin {
			continue
		}
		b.reader.written = part.written
		if _, err := b.reader.To.Write(b.text[begin:part.end]); err != nil {
			return err
		}
		begin = part.end
	}
	return nil
}
