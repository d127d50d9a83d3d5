// This file creates the API's Unix socket.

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

	"github.com/cluster/cluster/agent/internal/rawfd"
)

// maxSocketPath is the kernel's limit for the path of a Unix socket, in bytes.
const maxSocketPath = 107

var errPathTooLong = errors.New("the path is too long")

// socketRetryInterval is the time between attempts to create the Unix socket.
const socketRetryInterval = time.Second

// listenUnix creates the Unix socket, accessible to the agent's user and the operator group.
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

// Listen is like net.Listen, but a Unix socket has mode 0600 from the start. It sets the mode
// before binding, because a umask would also affect files that are created concurrently.
func Listen(network, address string) (net.Listener, error) {
	var config net.ListenConfig
	if network == "unix" {
		config.Control = func(_, _ string, socket syscall.RawConn) error {
			return rawfd.Control(socket, func(fd int) error { return syscall.Fchmod(fd, 0o600) })
		}
	}
	return config.Listen(context.Background(), network, address)
}

// grantOperators gives the operator group access to the Unix socket, if that group exists.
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

// ServeSocket retries creating the Unix socket, for example until the disk is writable, and then
// serves api on it until ctx is done.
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
