// This file implements the access log and its rotation.

package ingress

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"
)

const (
	maxLogFileSize   = 100 << 20 // the file is rotated at this size
	maxLogFiles      = 5
	logFlushInterval = time.Second // maximum delay until a line is in the file
	logStdout        = "stdout"
)

// accessLog writes one line per request. It is safe for concurrent use.
type accessLog struct {
	mu   sync.Mutex
	path string // "" disables the log
	file *os.File
	out  *bufio.Writer
	size int64
	err  error
	line []byte
}

// setPath switches the log to path.
func (l *accessLog) setPath(path string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if path == l.path {
		return
	}
	l.closeLocked()
	l.path = path
	l.openLocked()
}

func (l *accessLog) openLocked() {
	l.err, l.size = nil, 0
	switch l.path {
	case "":
		return
	case logStdout:
		l.out = bufio.NewWriterSize(os.Stdout, 64<<10)
		return
	}
	if l.file, l.err = os.OpenFile(l.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o640); l.err != nil {
		return
	}
	if info, err := l.file.Stat(); err == nil {
		l.size = info.Size()
	}
	l.out = bufio.NewWriterSize(l.file, 64<<10)
}

func (l *accessLog) closeLocked() {
	if l.out != nil {
		l.out.Flush()
	}
	if l.file != nil {
		l.file.Close()
	}
	l.out, l.file = nil, nil
}

// rotateLocked starts a new file. The current one gets the suffix .1, and older ones move up by
// one.
func (l *accessLog) rotateLocked() {
	l.closeLocked()
	for i := maxLogFiles - 1; i > 0; i-- {
		before := l.path
		if i > 1 {
			before += "." + strconv.Itoa(i-1)
		}
		os.Rename(before, l.path+"."+strconv.Itoa(i))
	}
	l.openLocked()
}

// write logs a request in Combined Log Format, followed by the requested origin, the route, the
// backend and the duration.
func (l *accessLog) write(c *clientConn, r *http.Request, v *requestState, status int, bytes int64, now time.Time, elapsed time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.out == nil {
		return
	}
	route, endpoint, user, client := "-", "-", "-", c.peerIP
	if v != nil {
		route, user, client = v.route.Name, cmp.Or(v.user, "-"), v.client.String()
		if v.backend != nil {
			endpoint = v.backend.address
		}
	}
	b := append(l.line[:0], client...)
	b = append(b, " - "...)
	b = appendLogField(b, user)
	b = now.AppendFormat(b, " [02/Jan/2006:15:04:05 -0700] ")
	b = strconv.AppendQuote(b, r.Method+" "+r.RequestURI+" "+r.Proto)
	b = fmt.Appendf(b, " %d %d ", status, bytes)
	b = strconv.AppendQuote(b, cmp.Or(r.Referer(), "-"))
	b = append(b, ' ')
	b = strconv.AppendQuote(b, cmp.Or(r.UserAgent(), "-"))
	b = append(b, ' ')
	b = strconv.AppendQuote(b, c.listener.scheme()+"://"+r.Host)
	b = fmt.Appendf(b, " %s %s %.1fms\n", route, endpoint, float64(elapsed)/float64(time.Millisecond))
	l.line = b
	n, err := l.out.Write(b)
	l.size += int64(n)
	if err != nil && l.err == nil {
		l.err = err
	}
	if l.file != nil && l.size >= maxLogFileSize {
		l.rotateLocked()
	}
}

// appendLogField appends an untrusted value, and quotes it if necessary.
func appendLogField(b []byte, field string) []byte {
	for _, c := range []byte(field) {
		if c <= ' ' || c >= 127 || c == '"' {
			return strconv.AppendQuote(b, field)
		}
	}
	return append(b, field...)
}

// run flushes the log periodically until ctx is done.
func (l *accessLog) run(ctx context.Context) {
	ticker := time.NewTicker(logFlushInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			l.mu.Lock()
			l.closeLocked()
			l.mu.Unlock()
			return
		}
		l.mu.Lock()
		l.flushLocked()
		l.mu.Unlock()
	}
}

// flushLocked writes buffered lines. It reopens the file if it was moved or could not be written.
func (l *accessLog) flushLocked() {
	if l.out != nil && l.out.Buffered() > 0 {
		l.err = l.out.Flush()
	}
	if l.err == nil && (l.file == nil || !l.wasMoved()) {
		return
	}
	unwritten := l.err
	if l.out == nil {
		unwritten = nil // the error came from opening, not writing
	}
	l.closeLocked()
	if l.openLocked(); l.err == nil {
		l.err = unwritten // reported until a write succeeds
	}
}

func (l *accessLog) wasMoved() bool {
	onDisk, err := os.Stat(l.path)
	if err != nil {
		return os.IsNotExist(err)
	}
	opened, err := l.file.Stat()
	return err == nil && !os.SameFile(onDisk, opened)
}

// lastError returns the reason why requests are not being logged, or nil.
func (l *accessLog) lastError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
