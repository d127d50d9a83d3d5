package supervise

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// rotatingLog is where output goes: numbered files of bounded size, of which the newest few are kept. It
// keeps nothing in memory that the directory does not say, so it can be opened again at any time and
// goes on where it was. Without a name nothing is kept. It is used by one goroutine.
type rotatingLog struct {
	out      Output
	prefix   string // path of the files without their numbers
	fd       int    // the newest file, -1 while none is open
	number   int    // of that file
	oldest   int    // lowest number that may still be there
	size     int64  // of that file
	noSplice bool   // the file system cannot splice
}

// openRotatingLog finds the newest file and goes on in it, or makes the first.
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
	l.fd, l.size = fd, size
	l.prune()
	return nil
}

// rotateIfFull returns how many bytes fit into the open file, after beginning a new one if none do.
func (l *rotatingLog) rotateIfFull() (int64, error) {
	if l.fd >= 0 && l.size >= l.out.MaxBytes {
		unix.Close(l.fd)
		l.fd = -1
		l.number++
	}
	if l.fd < 0 {
		if err := l.open(); err != nil {
			return 0, err
		}
	}
	return l.out.MaxBytes - l.size, nil
}

// prune removes the files that are too many.
func (l *rotatingLog) prune() {
	for ; l.oldest <= l.number-l.out.MaxFiles; l.oldest++ {
		os.Remove(l.prefix + strconv.Itoa(l.oldest))
	}
}

// spliceFrom moves up to limit bytes from the pipe, as many as are there and fit into one file. The error
// is EAGAIN when the pipe is empty; 0 without an error means that nobody writes to it any more.
//
// It is splice(2): the kernel takes out of the pipe what it has put into the file, so that a supervisor
// that is killed can neither lose nor double a byte.
func (l *rotatingLog) spliceFrom(pipe int, limit int64) (int64, error) {
	if l.out.Name == "" {
		return l.read(pipe, make([]byte, min(limit, 64<<10)))
	}
	free, err := l.rotateIfFull()
	if err != nil {
		return 0, err
	}
	limit = min(limit, free)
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

// copyFrom does what splice does, but loses what is in its hands when the process is killed.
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

// read reads from a pipe, or from the other end of a terminal, which has ended when nobody has that any more.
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
}
