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

// memoryLimit is what the process tries to stay below: with half of it it is half as fast.
const memoryLimit = 128 << 20

// Serve is the process that encrypts for kernels that do not. It serves the interface, and whoever asks on the socket in the folder, until the interface
// is removed or ctx ends.
func Serve(ctx context.Context, link, dir string) error {
	err := serve(ctx, link, dir)
	if err != nil {
		err = fmt.Errorf("serve interface %s: %w", link, err)
		os.WriteFile(filepath.Join(dir, failureFile), []byte(err.Error()+"\n"), 0o600) // else it is said here alone
	}
	return err
}

func serve(ctx context.Context, link, dir string) error {
	debug.SetMemoryLimit(memoryLimit)
	if _, err := net.InterfaceByName(link); err != nil { // else it would be made, and vanish with this process
		return err
	}
	packets, err := tun.CreateTUN(link, MTU) // which only one process can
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

// listen takes the place of a process that is gone.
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
	listener.(*net.UnixListener).SetUnlinkOnClose(false) // the path is gone, and the next one may have the place
	return listener, nil
}

// freeMemoryWhenIdle gives memory back after much has passed: WireGuard keeps all buffers that it needed at its busiest.
func freeMemoryWhenIdle(ctx context.Context, link string) {
	const interval = 30 * time.Second
	const busy = 10 << 20 // bytes in an interval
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

// receivedBytes is how many bytes came out of the tunnel, 0 if the kernel does not say.
func receivedBytes(link string) uint64 {
	text, _ := os.ReadFile("/sys/class/net/" + link + "/statistics/rx_bytes")
	n, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return n
}
