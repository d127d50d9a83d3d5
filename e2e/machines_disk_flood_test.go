package e2e

import (
	"context"
	crand "crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/e2e/fleet"
)

// disk mounts a tmpfs of the given size in MiB as a node's data directory.
func (e *multiHostEnv) disk(args []string) error {
	size, err := strconv.ParseUint(args[1], 10, 16)
	if err != nil {
		return err
	}
	data := e.node(args[0]).Data()
	if err := os.MkdirAll(data, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("cluster", data, "tmpfs", 0, fmt.Sprintf("size=%dm,mode=0700", size)); err != nil {
		return fmt.Errorf("mount disk: %w", err)
	}
	return nil
}

// freeze makes the disks of powered-off hosts read-only, as after a disk error.
func (e *multiHostEnv) freeze(names []string) error { return e.remount(names, unix.MS_RDONLY) }

// thaw makes the disks writable again.
func (e *multiHostEnv) thaw(names []string) error { return e.remount(names, 0) }

func (e *multiHostEnv) remount(names []string, flags uintptr) error {
	for _, name := range names {
		if err := unix.Mount("", e.node(name).Data(), "", unix.MS_REMOUNT|flags, ""); err != nil {
			return fmt.Errorf("remount disk of %s: %w", name, err)
		}
	}
	return nil
}

// fillerPath returns the file that fills a node's disk.
func (e *multiHostEnv) fillerPath(name string) string {
	return filepath.Join(e.node(name).Data(), "ballast")
}

// fill fills the nodes' disks completely.
func (e *multiHostEnv) fill(names []string) error {
	for _, name := range names {
		file, err := os.OpenFile(e.fillerPath(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		for block := make([]byte, 1<<12); err == nil; {
			_, err = file.Write(block)
		}
		if err := errors.Join(ignore(err, syscall.ENOSPC), file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// free undoes fill.
func (e *multiHostEnv) free(names []string) error {
	for _, name := range names {
		if err := ignore(os.Remove(e.fillerPath(name)), fs.ErrNotExist); err != nil {
			return err
		}
	}
	return nil
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// flood makes a host send garbage to all ports of the nodes until the script ends. It returns at
// once.
func (e *multiHostEnv) flood(args []string) error {
	from := e.node(args[0])
	ctx, cancel := context.WithCancel(context.Background())
	var senders sync.WaitGroup
	e.ts.Defer(func() { cancel(); senders.Wait() })
	begin := func(send func(context.Context)) { senders.Go(func() { send(ctx) }) }
	for _, name := range args[1:] {
		to := e.node(name)
		host := to.Address().String()
		for _, port := range []string{"4648", "8600"} {
			begin(func(ctx context.Context) { floodUDP(ctx, from, net.JoinHostPort(host, port)) })
		}
		for _, port := range []string{"4647", "4648", "8600"} {
			begin(func(ctx context.Context) { floodTCP(ctx, from, net.JoinHostPort(host, port)) })
		}
		begin(func(ctx context.Context) { floodTCP(ctx, to, "127.0.0.1:4646") }) // reachable only from the node itself
		for _, protocol := range []string{"join/1", "http/1.1", "raft/1", "beat/1"} {
			begin(func(ctx context.Context) { floodTLS(ctx, from, net.JoinHostPort(host, "4647"), protocol) })
		}
	}
	return nil
}

// randomPayload returns up to limit random bytes, sometimes after a plausible protocol prefix.
func randomPayload(limit int) []byte {
	begin := []string{"", "", "GET / HTTP/1.1\r\n", "\x16\x03\x01\x02\x00\x01", "PUT /v1/jobs HTTP/1.1\r\nHost: x\r\nContent-Length: 999999999\r\n\r\n", "\xff\xff"}
	text := make([]byte, rand.N(limit))
	crand.Read(text)
	return append([]byte(begin[rand.N(len(begin))]), text...)
}

// floodUDP sends about 2,000 datagrams per second.
func floodUDP(ctx context.Context, from *fleet.Node, to string) {
	conn, err := from.DialContext(ctx, "udp", to)
	if err != nil {
		return
	}
	defer conn.Close()
	for sleepCtx(ctx, 5*time.Millisecond) {
		for range 10 {
			_, _ = conn.Write(randomPayload(1400)) // may be refused
		}
	}
}

// floodTCP opens connections and leaves many of them open.
func floodTCP(ctx context.Context, from *fleet.Node, to string) {
	var open []net.Conn
	defer func() {
		for _, conn := range open {
			conn.Close()
		}
	}()
	for sleepCtx(ctx, 20*time.Millisecond) {
		if conn, err := from.DialContext(ctx, "tcp", to); err == nil {
			_ = conn.SetDeadline(time.Now().Add(time.Second))
			_, _ = conn.Write(randomPayload(1 << 14))
			open = append(open, conn)
		}
		if len(open) > 100 {
			open[0].Close()
			open = open[1:]
		}
	}
}

// floodTLS starts handshakes without a client certificate, and sends garbage if one succeeds.
func floodTLS(ctx context.Context, from *fleet.Node, to, protocol string) {
	for sleepCtx(ctx, 50*time.Millisecond) {
		conn, err := from.DialContext(ctx, "tcp", to)
		if err != nil {
			continue
		}
		_ = conn.SetDeadline(time.Now().Add(time.Second))
		anonymous := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}})
		_, _ = anonymous.Write(randomPayload(1 << 12))
		_, _ = anonymous.Read(make([]byte, 1<<12))
		conn.Close()
	}
}

// sleepCtx waits for d. It returns false if ctx is cancelled first.
func sleepCtx(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
