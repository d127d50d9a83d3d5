// This file streams the output of a RUN step from the supervisor's log files to the CLI.

package builder

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/build/buildsession"
)

const (
	// The log files of a stream are a buffer in memory. Output is dropped only if the CLI falls
	// behind by more than they hold.
	logFileSize, logFiles = 2 << 20, 8
	pollInterval          = 20 * time.Millisecond
	// A failure repeats at most this many lines and bytes.
	tailLines, tailSize = 20, 4 << 10
)

func outputIn(dir, stream string) rawexec.Output {
	return rawexec.Output{Dir: dir, Name: stream, MaxBytes: logFileSize, MaxFiles: logFiles}
}

// streamOutput sends the command's output until it has exited and all output is sent.
func (c *stepContainer) streamOutput(ctx context.Context, exited <-chan struct{}) {
	send := func(text []byte) {
		if len(text) > 0 {
			c.lastOutput = tail(append(c.lastOutput, text...))
			c.session.Report(buildsession.Event{Type: buildsession.EventOutput, Step: c.stepNumber, Output: text})
		}
	}
	masks := newMasker(c.request.Secrets)
	streams := []*logReader{{dir: c.memoryDir, name: "stdout"}, {dir: c.memoryDir, name: "stderr"}}
	lines := []*lineBuffer{{masker: masks}, {masker: masks}}
	buffer := make([]byte, 64<<10)
	for tick, complete := time.Tick(pollInterval), false; ctx.Err() == nil; {
		idle := true
		for i, stream := range streams {
			n := stream.read(buffer)
			idle = idle && n == 0
			send(lines[i].add(buffer[:n]))
		}
		if !idle {
			continue
		}
		if complete {
			break
		}
		select {
		case <-exited:
			complete = true
		case <-tick:
		}
	}
	for i, stream := range streams {
		stream.close()
		if ctx.Err() == nil { // otherwise the rest may end within a secret
			send(lines[i].rest())
		}
	}
}

// tail returns the last lines of text.
func tail(text []byte) []byte {
	text = text[max(0, len(text)-tailSize):]
	for excess := bytes.Count(text, []byte("\n")) - tailLines; excess > 0; excess-- {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	return text
}

// logReader follows the numbered files of one stream.
type logReader struct {
	dir, name string
	number    int
	file      *os.File // nil until the file with that number is open
	offset    int64
}

const droppedNotice = "\n[some output was dropped, because it came too fast]\n"

// read returns how many new bytes it has put into buffer.
func (r *logReader) read(buffer []byte) int {
	if r.offset >= logFileSize {
		r.close()
		r.number, r.offset = r.number+1, 0
	}
	if r.file == nil {
		var err error
		if r.file, err = os.Open(filepath.Join(r.dir, r.name+"."+strconv.Itoa(r.number))); err != nil {
			return r.skipRemoved(buffer)
		}
	}
	n, _ := io.ReadFull(r.file, buffer)
	r.offset += int64(n)
	return n
}

// skipRemoved continues with the newest file if the next one has been rotated away.
func (r *logReader) skipRemoved(buffer []byte) int {
	entries, _ := os.ReadDir(r.dir)
	newest := r.number
	for _, entry := range entries {
		if n, err := strconv.Atoi(strings.TrimPrefix(entry.Name(), r.name+".")); err == nil {
			newest = max(newest, n)
		}
	}
	if newest < r.number+logFiles {
		return 0
	}
	r.number = newest
	return copy(buffer, droppedNotice)
}

func (r *logReader) close() {
	if r.file != nil {
		r.file.Close()
		r.file = nil
	}
}
