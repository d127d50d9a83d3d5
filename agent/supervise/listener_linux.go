package supervise

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil"
)

// socketName is the standalone supervisor's socket, in its private directory.
const socketName = "agent.sock"

// listen accepts agent connections in standalone mode. Each works like the inherited connection of
// a child agent.
func (s *supervisor) listen() error {
	path := filepath.Join(s.config.Dir, socketName)
	fresh := path + ".new"
	if err := os.Remove(fresh); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("listen for agents: %w", err)
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: fresh, Net: "unix"})
	if err != nil {
		return fmt.Errorf("listen for agents: %w", err)
	}
	s.listener = listener
	listener.SetUnlinkOnClose(false)
	if err := os.Rename(fresh, path); err != nil { // atomically: an agent that finds no socket runs without this supervisor
		return fmt.Errorf("listen for agents: %w", err)
	}
	s.goTracked(func() {
		for {
			conn, err := listener.AcceptUnix()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil {
				s.log.Error("cannot accept agent connection", "err", err)
				timeutil.Sleep(s.ctx, time.Second)
				continue
			}
			sess := newSession(s, conn, nil)
			sess.start(nil)
			s.goTracked(func() { // close the connection when the supervisor exits
				select {
				case <-sess.idle:
				case <-s.ctx.Done():
					conn.Close()
				}
			})
		}
	})
	if s.config.Listening != nil {
		s.config.Listening()
	}
	return nil
}

// HasStandalone reports whether the directory belongs to a standalone supervisor, even one that is
// restarting.
func HasStandalone(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, socketName))
	return err == nil
}

// Dial connects an agent to the standalone supervisor of the directory. It waits until ctx is done
// for a supervisor that is starting, upgrading or restarting, and up to 10 s for a previous agent
// to exit.
func Dial(ctx context.Context, dir string, log *slog.Logger) (*Client, error) {
	path := filepath.Join(dir, socketName)
	for logged := false; ; logged = true {
		conn, err := net.Dial("unix", path)
		if err == nil {
			c, err := connect(conn)
			if !errors.Is(err, ErrGone) { // ErrGone: it was about to re-exec
				return c, err
			}
		} else if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ECONNREFUSED) {
			return nil, fmt.Errorf("connect to supervisor: %w", err)
		}
		if !logged {
			log.Info("waiting for the supervisor", "file", path)
		}
		if !timeutil.Sleep(ctx, 20*time.Millisecond) {
			return nil, fmt.Errorf("connect to supervisor: no response on %s: start it (systemctl start cluster-tasks), or remove that file to run without it", path)
		}
	}
}
