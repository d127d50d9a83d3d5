//go:build linux

// This file controls a guest on a simulated LAN, and injects its faults.

package vm

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// ControlAddress is every LANHost's address on its eth1. Only its own Link reaches it, and no
	// fault of the LAN affects it.
	ControlAddress = "192.0.2.2"
	// SpareDevice is a blank block device of 128 MiB.
	SpareDevice = "/dev/dm-1"
)

// LANHost is the Debian system of .ci/host-disk on a simulated LAN. It has a separate disk at
// /var/lib/cluster/volumes. Run can be called concurrently, but not with the other methods.
type LANHost struct {
	// Link is the network namespace that connects the guest to the LAN. The guest has its address.
	Link *lan.Machine

	image   Image
	dir     string
	console string
	pid     int           // of the kernel or emulator
	exited  chan struct{} // nil while powered off
	client  *ssh.Client
}

// NewLANHost returns a powered-off host, and removes it when the test ends. Its kernel log is
// appended to the file console. The LAN's first network must be an IPv4 /24.
func NewLANHost(t testing.TB, image Image, network *lan.LAN, name, console string) *LANHost {
	t.Helper()
	link, err := network.Machine(name)
	if err != nil {
		t.Fatal(err)
	}
	h := &LANHost{Link: link, image: image, dir: t.TempDir(), console: console}
	image.createDisks(t, h.dir)
	t.Cleanup(func() {
		if err := h.PowerCut(); err != nil {
			t.Error(err)
		}
	})
	return h
}

// linkSetup bridges the namespace's interface to the guest, which takes over its addresses.
const linkSetup = `address flush dev eth0
link set eth0 address 02:00:00:00:00:01 arp off
link add switch up arp off type bridge
tuntap add lan mode tap
tuntap add control mode tap
link set eth0 master switch
link set lan master switch up
address add 192.0.2.1/30 dev control
link set control up
`

// connectLink creates the guest's interfaces, and returns its Ethernet address on the LAN.
func (h *LANHost) connectLink(ctx context.Context) (net.HardwareAddr, error) {
	if err := h.Link.Boot(); err != nil {
		return nil, err
	}
	var eth0 *net.Interface
	if err := h.Link.Do(func() (err error) { eth0, err = net.InterfaceByName("eth0"); return err }); err != nil {
		return nil, err
	}
	cmd := h.Link.Command(ctx, "ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(linkSetup)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("connect %s: %w: %s", h.Link.Name, err, out)
	}
	return eth0.HardwareAddr, nil
}

// On reports whether the host is powered on.
func (h *LANHost) On() bool { return h.exited != nil }

// HasShutDown reports whether the kernel of a host that is powered on has exited.
func (h *LANHost) HasShutDown() bool {
	select {
	case <-h.exited:
		return true
	default:
		return false
	}
}

// Boot powers the host on, and returns when commands can run.
func (h *LANHost) Boot(ctx context.Context) error {
	if h.On() {
		return fmt.Errorf("boot %s: it is already running", h.Link.Name)
	}
	mac, err := h.connectLink(ctx)
	if err != nil {
		return err
	}
	console, err := os.OpenFile(h.console, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer console.Close()
	fmt.Fprintln(console, "powered on at", time.Now().Format(time.StampMilli))
	args := h.image.commandLine(h.Link.Name, h.Link.Address().String()+"/24", mac)
	cmd := h.Link.Command(context.Background(), args[0], args[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = h.dir, console, console
	cmd.Env = append(os.Environ(), "TMPDIR=/dev/shm") // User-mode Linux keeps its memory there
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("boot %s: %w", h.Link.Name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	exited := make(chan struct{})
	h.pid, h.exited = cmd.Process.Pid, exited
	go func() {
		defer close(exited)
		cmd.Wait()
		cancel()
	}()
	for timeutil.Sleep(ctx, 100*time.Millisecond) {
		if h.client, err = h.dialSSH(ctx); err == nil {
			return nil
		}
	}
	log, _ := os.ReadFile(h.console)
	return fmt.Errorf("boot %s with %s: it exited or hangs (%v); its console ends with:\n%s", h.Link.Name, filepath.Base(args[0]), err, tail(string(log)))
}

// DialControl connects to a TCP port at ControlAddress. It can be called concurrently with all methods.
func (h *LANHost) DialControl(ctx context.Context, port uint16) (conn net.Conn, err error) {
	// While the host boots, Link briefly has a default route to the LAN, where another guest would respond.
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		var bindErr error
		err := raw.Control(func(fd uintptr) { bindErr = syscall.BindToDevice(int(fd), "control") })
		return errors.Join(err, bindErr)
	}}
	err = h.Link.Do(func() error {
		conn, err = dialer.DialContext(ctx, "tcp", fmt.Sprintf("%s:%d", ControlAddress, port))
		return err
	})
	return conn, err
}

func (h *LANHost) dialSSH(ctx context.Context) (*ssh.Client, error) {
	conn, err := h.DialControl(ctx, 22)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return logIn(conn)
}

// PowerCut stops the host at once, like [Host.PowerCut]. It also ends its disk faults.
func (h *LANHost) PowerCut() error {
	if !h.On() {
		return nil
	}
	h.Freeze() // or User-mode Linux could see its processes die; fails if it has exited
	err := h.Link.Kill()
	<-h.exited
	if h.client != nil {
		h.client.Close()
	}
	h.exited, h.client = nil, nil
	return err
}

// Freeze pauses the host, while its clock keeps running.
func (h *LANHost) Freeze() error { return h.signal(syscall.SIGSTOP) }

// Thaw ends Freeze.
func (h *LANHost) Thaw() error { return h.signal(syscall.SIGCONT) }

func (h *LANHost) signal(signal syscall.Signal) error {
	select {
	case <-h.exited:
	default:
		if h.On() {
			return syscall.Kill(h.pid, signal)
		}
	}
	return fmt.Errorf("signal %s: it is not running", h.Link.Name)
}

// Shutdown reboots a host with systemd, and leaves it powered off when its kernel resets.
func (h *LANHost) Shutdown(ctx context.Context) error {
	_, err := h.Run(ctx, "systemctl reboot") // the shutdown can end the session first
	select {
	case <-h.exited:
		return h.PowerCut()
	case <-ctx.Done():
		return fmt.Errorf("shut down %s: %w", h.Link.Name, errors.Join(ctx.Err(), err))
	}
}

// Run runs a shell script as root until a command fails, and returns its standard output. If ctx
// ends first, the script keeps running.
func (h *LANHost) Run(ctx context.Context, script string) (string, error) {
	client := h.client
	if client == nil {
		return "", fmt.Errorf("run `%s`: %s is powered off", script, h.Link.Name)
	}
	var stdout, stderr string
	var err error
	done := make(chan struct{})
	go func() { // ends with the script, or at the next power cut
		defer close(done)
		stdout, stderr, err = runSSH(client, nil, []string{"eval", "set -e; " + script})
	}()
	select {
	case <-ctx.Done():
		return "", fmt.Errorf("run `%s` on %s: %w", script, h.Link.Name, ctx.Err())
	case <-done:
	}
	if err != nil {
		return stdout, fmt.Errorf("run `%s` on %s: %w: %s", script, h.Link.Name, err, stderr)
	}
	return stdout, nil
}

// HangDisks blocks all I/O to the volumes disk and to SpareDevice, until ResumeDisks.
func (h *LANHost) HangDisks(ctx context.Context) error {
	_, err := h.Run(ctx, "dmsetup --noudevsync --nolockfs suspend volumes spare")
	return err
}

// ResumeDisks ends HangDisks. The blocked requests complete.
func (h *LANHost) ResumeDisks(ctx context.Context) error {
	_, err := h.Run(ctx, "dmsetup --noudevsync --nolockfs resume volumes spare")
	return err
}

// FailDisks makes all I/O to the volumes disk and to SpareDevice fail, until the next boot.
func (h *LANHost) FailDisks(ctx context.Context) error {
	for name, sectors := range diskSectors {
		if _, err := h.Run(ctx, fmt.Sprintf("dmsetup load %s --table '0 %d error'", name, sectors)); err != nil {
			return err
		}
	}
	return h.ResumeDisks(ctx)
}
