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
)

// socketName is the socket of a standing supervisor in its directory, which nobody else can enter.
const socketName = "agent.sock"

// listen lets agents come. Each has the connection that a child of ours would be born with.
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
	if err := os.Rename(fresh, path); err != nil { // at no moment there is none: who finds none does without us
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
				s.sleep(time.Second)
				continue
			}
			x := &session{s: s, conn: conn, in: frameReader{from: conn}, pending: map[uint64][]byte{}, execs: map[uint64]*execProc{}}
			x.start(nil)
			s.goTracked(func() { // whoever is served ends with us
				select {
				case <-x.idle:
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

// Stands reports whether a standing supervisor has this directory, be it that it is just being started anew.
func Stands(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, socketName))
	return err == nil
}

// Dial connects an agent to the standing supervisor of the directory. One that has not started yet, replaces itself or was
// killed is waited for until ctx ends; so is an earlier agent, up to 10 s.
func Dial(ctx context.Context, dir string, log *slog.Logger) (*Client, error) {
	path := filepath.Join(dir, socketName)
	for logged := false; ; logged = true {
		conn, err := net.Dial("unix", path)
		if err == nil {
			c, err := connect(conn)
			if !errors.Is(err, ErrGone) { // it was just about to replace itself
				return c, err
			}
		} else if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ECONNREFUSED) {
			return nil, fmt.Errorf("connect to supervisor: %w", err)
		}
		if !logged {
			log.Info("waiting for the supervisor", "file", path)
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, fmt.Errorf("connect to supervisor: no response on %s: start it (systemctl start cluster-tasks), or remove that file to run without it", path)
		}
	}
}
