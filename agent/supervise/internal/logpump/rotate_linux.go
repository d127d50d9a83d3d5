// This file implements log rotation.

package logpump

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/logindex"
)

// Output names the log files of one stream: Dir/Name.0, Dir/Name.1 and so on. Streams with the same
// Dir and Name share their files. An empty Name discards the stream.
type Output struct {
	Dir, Name string
	MaxBytes  int64 // per file; 0: 10 MiB
	MaxFiles  int   // the newest files to keep; 0: 10
}

// rotatingLog writes numbered log files of limited size, and keeps the newest few. All its state is
// in the directory, so it can be reopened at any time. Without a name it discards the output. It is
// not safe for concurrent use.
type rotatingLog struct {
	out      Output
	prefix   string          // path of the files without their numbers
	fd       int             // the newest file; -1 while none is open
	number   int             // of that file
	oldest   int             // lowest number that may still exist
	size     int64           // of that file
	noSplice bool            // the file system does not support splice
	index    logindex.Writer // of the newest file
}

// openRotatingLog continues the newest file, or creates the first.
func openRotatingLog(out Output) (*rotatingLog, error) {
	if out.Name == "" {
		return &rotatingLog{fd: -1}, nil
	}
	if out.MaxBytes <= 0 {
		out.MaxBytes = 10 << 20
	}
	if out.MaxFiles <= 0 {
		out.MaxFiles = 10
	}
	s := &rotatingLog{out: out, prefix: filepath.Join(out.Dir, out.Name) + ".", fd: -1}
	entries, err := os.ReadDir(out.Dir)
	if err != nil {
		return nil, fmt.Errorf("open output %q: %w", out.Name, err)
	}
	s.oldest = -1
	for _, e := range entries {
		rest, ok := strings.CutPrefix(e.Name(), out.Name+".")
		n, err := strconv.Atoi(rest)
		if !ok || err != nil || n < 0 || strconv.Itoa(n) != rest {
			continue
		}
		s.number = max(s.number, n)
		if s.oldest < 0 || n < s.oldest {
			s.oldest = n
		}
	}
	s.oldest = max(s.oldest, 0)
	return s, s.open()
}

func (l *rotatingLog) open() error {
	path := l.prefix + strconv.Itoa(l.number)
	// Not O_APPEND, which the kernel refuses to splice to.
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return &os.PathError{Op: "open", Path: path, Err: err}
	}
	size, err := unix.Seek(fd, 0, unix.SEEK_END)
	if err != nil {
		unix.Close(fd)
		return &os.PathError{Op: "seek", Path: path, Err: err}
	}
	l.fd, l.size, l.index = fd, size, logindex.NewWriter(path, l.out.MaxBytes)
	l.prune()
	return nil
}

// rotateIfFull starts a new file if the current one is full, and returns how many bytes fit.
func (l *rotatingLog) rotateIfFull() (int64, error) {
	if l.fd >= 0 && l.size >= l.out.MaxBytes {
		l.close()
		l.number++
	}
	if l.fd < 0 {
		if err := l.open(); err != nil {
			return 0, err
		}
	}
	return l.out.MaxBytes - l.size, nil
}

// prune removes the files beyond MaxFiles.
func (l *rotatingLog) prune() {
	for ; l.oldest <= l.number-l.out.MaxFiles; l.oldest++ {
		logindex.Remove(l.prefix + strconv.Itoa(l.oldest))
	}
}

// spliceFrom moves up to limit bytes from the pipe into the current file. It returns EAGAIN if the
// pipe is empty, and 0 without an error at EOF.
//
// With splice(2) the kernel removes from the pipe exactly what it wrote to the file, so a
// supervisor that is killed can neither lose nor duplicate a byte.
func (l *rotatingLog) spliceFrom(pipe int, limit int64) (int64, error) {
	if l.out.Name == "" {
		return l.read(pipe, make([]byte, min(limit, 64<<10)))
	}
	free, err := l.rotateIfFull()
	if err != nil {
		return 0, err
	}
	limit = min(limit, free)
	l.index.Mark(l.size, time.Now())
	if l.noSplice {
		return l.copyFrom(pipe, limit)
	}
	for {
		n, err := unix.Splice(pipe, nil, l.fd, nil, int(limit), unix.SPLICE_F_MOVE|unix.SPLICE_F_NONBLOCK)
		if err == unix.EINTR {
			continue
		}
		if err == unix.EINVAL {
			l.noSplice = true
			return l.copyFrom(pipe, limit)
		}
		l.size += max(int64(n), 0)
		return int64(n), err
	}
}

// copyFrom is the fallback for splice. It loses the buffered data if the process is killed.
func (l *rotatingLog) copyFrom(pipe int, limit int64) (int64, error) {
	buf := make([]byte, min(limit, 64<<10))
	got, err := l.read(pipe, buf)
	if got == 0 || err != nil {
		return 0, err
	}
	n := int(got)
	for done := 0; done < n; {
		w, err := unix.Write(l.fd, buf[done:n])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return int64(done), fmt.Errorf("%d bytes of output are lost: %w", n-done, err)
		}
		done += w
		l.size += int64(w)
	}
	return int64(n), nil
}

// read reads from a pipe or a terminal master, whose EIO means EOF.
func (l *rotatingLog) read(pipe int, buf []byte) (int64, error) {
	n, err := unix.Read(pipe, buf)
	if err == unix.EIO {
		return 0, nil
	}
	return int64(max(n, 0)), err
}

func (l *rotatingLog) close() {
	if l.fd >= 0 {
		unix.Close(l.fd)
		l.fd = -1
	}
	l.index.Close()
}
