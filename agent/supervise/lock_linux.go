// This file implements the lock files that allow only one agent and one supervisor per directory.

package supervise

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil"
)

// agentExitTimeout is how long a new agent waits for the previous one to exit.
const agentExitTimeout = 10 * time.Second

// lockTimeout is how long to wait for the lock of a dead supervisor to be released.
const lockTimeout = 5 * time.Second

var errLocked = errors.New("locked")

// connect performs the handshake with the supervisor and takes the agent lock.
func connect(conn net.Conn) (*Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), agentExitTimeout)
	defer cancel()
	c := newClient(conn)
	r, err := c.call(ctx, request{Verb: verbHello})
	if err == nil && r.Hello == nil {
		err = errors.New("empty response")
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("connect to supervisor: %w", err)
	}
	c.hello = *r.Hello
	path := filepath.Join(c.hello.Dir, "agent.lock")
	for {
		var holder string
		c.lock, holder, err = lockFile(path)
		if err == nil {
			writePID(c.lock)
			return c, nil
		}
		if !errors.Is(err, errLocked) {
			conn.Close()
			return nil, fmt.Errorf("connect to supervisor: %w", err)
		}
		if !timeutil.Sleep(ctx, 20*time.Millisecond) {
			conn.Close()
			return nil, fmt.Errorf("connect to supervisor: the previous agent (PID %s) did not exit within %v: stop it", holder, agentExitTimeout)
		}
	}
}

// lockFile locks the file, or returns errLocked and the PID in it. The lock lasts until the file is
// closed.
func lockFile(path string) (f *os.File, holder string, err error) {
	f, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if errors.Is(err, unix.EROFS) { // an existing file can still be locked
		f, err = os.Open(path)
	}
	if err != nil {
		return nil, "", err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err != nil {
		defer f.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, "", &os.PathError{Op: "lock", Path: path, Err: err}
		}
		b, _ := io.ReadAll(io.LimitReader(f, 32))
		return nil, strings.TrimSpace(string(b)), errLocked
	}
	return f, "", nil
}

// writePID writes this process's PID to its lock file, for error messages. The width is fixed, so a
// concurrent reader sees either the old or the new number. Errors are ignored, so that an
// unwritable disk does not keep the agent from its tasks.
func writePID(f *os.File) { _, _ = f.WriteAt(fmt.Appendf(nil, "%-10d\n", os.Getpid()), 0) }
