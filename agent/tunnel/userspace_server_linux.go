// This file implements the userspace WireGuard process.

package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.zx2c4.com/wireguard/conn"
	wireguard "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
)

// memoryLimit is the process's soft memory limit. Halving it halves the throughput.
const memoryLimit = 128 << 20

// Serve runs userspace WireGuard, for kernels without it. It serves the interface and the control
// socket in dir until the interface is removed or ctx is done.
func Serve(ctx context.Context, link, dir string) error {
	err := serve(ctx, link, dir)
	if err != nil {
		err = fmt.Errorf("serve interface %s: %w", link, err)
		os.WriteFile(filepath.Join(dir, failureFile), []byte(err.Error()+"\n"), 0o600) // best effort: the error is also returned
	}
	return err
}

func serve(ctx context.Context, link, dir string) error {
	debug.SetMemoryLimit(memoryLimit)
	if _, err := net.InterfaceByName(link); err != nil { // otherwise CreateTUN would create one that disappears with this process
		return err
	}
	packets, err := tun.CreateTUN(link, MTU) // only one process can attach
	if err != nil {
		return err
	}
	logger := wireguard.NewLogger(wireguard.LogLevelError, "tunnel: ")
	d := wireguard.NewDevice(packets, fragmentingBind{conn.NewDefaultBind()}, logger)
	defer d.Close()
	listener, err := listen(dir)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		select {
		case <-d.Wait():
		case <-ctx.Done():
		}
		cancel()
		listener.Close()
	})
	wg.Go(func() { freeMemoryWhenIdle(ctx, link) })
	for {
		client, err := listener.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		wg.Go(func() {
			defer context.AfterFunc(ctx, func() { client.Close() })()
			d.IpcHandle(client)
		})
	}
}

// listen opens the control socket, replacing that of a process that has exited.
func listen(dir string) (net.Listener, error) {
	dirFile, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer dirFile.Close()
	if err := os.Remove(filepath.Join(dir, socketName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	listener, err := net.Listen("unix", shortSocketPath(dirFile))
	if err != nil {
		return nil, err
	}
	listener.(*net.UnixListener).SetUnlinkOnClose(false) // the path is no longer valid, and a successor may own the socket
	return listener, nil
}

// freeMemoryWhenIdle returns memory to the OS after a burst of traffic. WireGuard keeps all buffers
// from its peak load.
func freeMemoryWhenIdle(ctx context.Context, link string) {
	const interval = 30 * time.Second
	const busy = 10 << 20 // bytes per interval
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	last, wasBusy := receivedBytes(link), false
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		now := receivedBytes(link)
		idle := now-last < busy
		if last = now; idle && wasBusy {
			debug.FreeOSMemory()
		}
		wasBusy = !idle
	}
}

// receivedBytes returns the interface's receive counter, or 0 if it is unavailable.
func receivedBytes(link string) uint64 {
	text, _ := os.ReadFile("/sys/class/net/" + link + "/statistics/rx_bytes")
	n, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return n
}
