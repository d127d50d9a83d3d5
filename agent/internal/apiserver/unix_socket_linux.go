package apiserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"
)

// maxSocketPath is what the kernel takes.
const maxSocketPath = 107

var errPathTooLong = errors.New("the path is too long")

// socketRetryInterval is how long a node waits before it tries again to make its unix socket.
const socketRetryInterval = time.Second

// listenUnix makes the socket for the agent's user and the group of operators.
func (s *Server) listenUnix(path string) (net.Listener, error) {
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("listen on %s: %w: %d bytes exceed the limit of %d: choose a shorter -data-dir", path, errPathTooLong, len(path), maxSocketPath)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	listener, err := s.cfg.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	if err := grantOperators(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		s.cfg.Logger.Warn("only the agent's user can open the Unix socket, not the group "+operatorGroup, "err", err)
	}
	return listener, nil
}

// Listen opens a door on the machine. A unix socket is its user's alone from the first moment: it has the mode of what is bound. (A umask
// would be that of every file made meanwhile.)
func Listen(network, address string) (net.Listener, error) {
	var config net.ListenConfig
	if network == "unix" {
		config.Control = func(_, _ string, socket syscall.RawConn) error {
			var sockErr error
			err := socket.Control(func(fd uintptr) { sockErr = syscall.Fchmod(int(fd), 0o600) })
			return errors.Join(err, sockErr)
		}
	}
	return config.Listen(context.Background(), network, address)
}

// grantOperators lets the group of operators open the unix socket too, if there is one.
func grantOperators(path string) error {
	gid, ok := operatorGID()
	if !ok {
		return nil
	}
	if err := os.Chown(path, -1, gid); err != nil {
		return err
	}
	return os.Chmod(path, 0o660)
}

// serveLate opens the unix socket that was not to be had when the agent started, as on a disk that could not be written, and serves it.
func (s *Server) ServeSocket(ctx context.Context, api http.Handler) error {
	again := time.NewTicker(socketRetryInterval)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-again.C:
		}
		if listener, err := s.listenUnix(s.cfg.Socket); err == nil {
			s.cfg.Logger.Info("API is listening on its Unix socket", "path", s.cfg.Socket)
			return s.Serve(ctx, listener, s.Handler(api))
		}
	}
}

// SocketPending reports whether Open failed to create the Unix socket for a reason that may pass.
// The caller should then run ServeSocket.
func (s *Server) SocketPending() bool { return s.socketPending }
