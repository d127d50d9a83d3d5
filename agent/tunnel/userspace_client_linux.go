// This file starts and configures the userspace WireGuard process.

package tunnel

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	socketName  = "tunnel.sock"
	failureFile = "failure" // holds the process's exit error, for the agent to read

	// processTimeout limits how long the process can take to start or to respond.
	processTimeout = 5 * time.Second
)

// userspaceDevice is a connection to the userspace WireGuard process.
type userspaceDevice struct {
	mu         sync.Mutex // held during a request
	conn       net.Conn
	in         *bufio.Reader
	exited     chan struct{} // closed when the process exits
	disconnect func()        // closes both connections and waits for the watcher
}

// dialProcess connects to the process. It returns the socket error if none is running.
func dialProcess(dir string) (*userspaceDevice, error) {
	conn, err := dial(dir)
	if err != nil {
		return nil, err
	}
	idle, err := dial(dir) // never used; it detects that the process exited
	if err != nil {
		conn.Close()
		return nil, err
	}
	p := &userspaceDevice{conn: conn, in: bufio.NewReader(conn), exited: make(chan struct{})}
	var watch sync.WaitGroup
	watch.Go(func() {
		defer close(p.exited)
		idle.Read(make([]byte, 1))
	})
	p.disconnect = func() {
		conn.Close()
		idle.Close()
		watch.Wait()
	}
	return p, nil
}

// dial connects to the socket in dir, however long the path is.
func dial(dir string) (net.Conn, error) {
	dirFile, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer dirFile.Close()
	return net.DialTimeout("unix", shortSocketPath(dirFile), processTimeout)
}

// shortSocketPath returns a path to the socket in an open directory that fits into a socket
// address.
func shortSocketPath(dirFile *os.File) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dirFile.Fd(), socketName)
}

// ensureProcess connects to the userspace process, and starts it first if necessary.
func (t *Tunnel) ensureProcess(ctx context.Context) (*userspaceDevice, error) {
	if p, err := dialProcess(t.config.Dir); err == nil {
		return p, nil
	}
	failure := filepath.Join(t.config.Dir, failureFile)
	if err := os.Remove(failure); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("start userspace WireGuard: %w", err)
	}
	if err := t.config.Start(ctx, []string{t.config.Link, t.config.Dir}); err != nil {
		return nil, fmt.Errorf("start userspace WireGuard: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, processTimeout)
	defer cancel()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		p, err := dialProcess(t.config.Dir)
		if err == nil {
			return p, nil
		}
		if text, failed := os.ReadFile(failure); failed == nil {
			return nil, fmt.Errorf("start userspace WireGuard: %s", strings.TrimSpace(string(text)))
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil, fmt.Errorf("start userspace WireGuard: no response: %w", err)
		}
	}
}

func (u *userspaceDevice) read() (deviceState, error) {
	return u.roundTrip(func() error { _, err := u.conn.Write([]byte("get=1\n\n")); return err })
}

func (u *userspaceDevice) apply(c deviceChange) error {
	_, err := u.roundTrip(func() error { return writeChange(u.conn, c) })
	return err
}

func (u *userspaceDevice) roundTrip(write func() error) (d deviceState, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	err = u.conn.SetDeadline(time.Now().Add(processTimeout))
	if err == nil {
		err = write()
	}
	if err == nil {
		d, err = readDevice(u.in)
	}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return d, errors.New("configure userspace WireGuard: the UDP port is in use: stop the process that uses it, or choose another port with `ports { tunnel = … }`")
	case err != nil:
		return d, fmt.Errorf("configure userspace WireGuard: %w", err)
	}
	return d, nil
}

func (u *userspaceDevice) close() { u.disconnect() }
