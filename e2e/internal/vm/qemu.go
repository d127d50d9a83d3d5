//go:build linux

// This file starts and stops QEMU.

package vm

import (
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"
)

// Not detected automatically: with nested virtualization, /dev/kvm can open and still fail to boot
// a kernel.
var kvm = flag.Bool("kvm", false, "use hardware acceleration for guests of the host's architecture")

// platforms describes the emulated hardware by GOARCH.
var platforms = map[string]struct{ emulator, debianPackage, machine, cpu, console string }{
	"amd64": {"qemu-system-x86_64", "qemu-system-x86", "pc", "qemu64", "ttyS0"},
	"arm64": {"qemu-system-aarch64", "qemu-system-arm", "virt", "cortex-a72", "ttyAMA0"},
}

const kernelParameters = "panic=-1 net.ifnames=0 systemd.show_status=error " +
	"mitigations=off no_timer_check cryptomgr.notests rcupdate.rcu_expedited=1 "

// guest is a virtual machine. Its disk outlives each QEMU process.
type guest struct {
	kernel  Kernel
	dir     string   // has disk.img, initramfs and console.log
	devices []string // additional QEMU arguments
	smp     bool     // emulate two CPUs instead of one

	qemu *exec.Cmd // nil while powered off
	port net.Conn  // the guest's /dev/vport*p1
}

// newGuest returns a powered-off guest with a copy of the disk image.
func newGuest(t testing.TB, k Kernel, disk string, initramfs []byte, devices ...string) *guest {
	t.Helper()
	g := &guest{kernel: k, dir: t.TempDir(), devices: devices}
	RunTool(t, "cp", "--reflink=auto", "--sparse=always", disk, filepath.Join(g.dir, "disk.img"))
	if err := os.WriteFile(filepath.Join(g.dir, "initramfs"), initramfs, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		g.powerOff()
		if log, err := os.ReadFile(g.consolePath()); err == nil && t.Failed() {
			t.Logf("the guest's console ends with:\n%s", tail(string(log)))
		}
	})
	return g
}

func (g *guest) consolePath() string { return filepath.Join(g.dir, "console.log") }

func tail(log string) string { return log[max(0, len(log)-8000):] }

// cpuOptions returns QEMU's CPU arguments, and the kernel parameter for their clock.
func (g *guest) cpuOptions() (args []string, clock string) {
	model := platforms[g.kernel.arch].cpu
	switch {
	case *kvm && g.kernel.arch == runtime.GOARCH:
		return []string{"-accel", "kvm", "-cpu", "host", "-smp", "2"}, ""
	case g.smp:
		// On a busy host the guest miscalibrates an emulated TSC, and minutes would become hours.
		return []string{"-accel", "tcg,thread=multi", "-cpu", model, "-smp", "2"}, "tsc=unstable"
	default:
		// While the guest is busy, its clock counts instructions instead of real time. A slow or
		// overloaded host then does not make heartbeats and other timeouts expire in the guest.
		return []string{"-accel", "tcg", "-cpu", model, "-icount", "shift=1"}, "tsc=reliable"
	}
}

func (g *guest) commandLine() []string {
	p := platforms[g.kernel.arch]
	cpu, clock := g.cpuOptions()
	return slices.Concat([]string{
		p.emulator, "-machine", p.machine, "-m", "1536",
		"-nodefaults", "-nic", "none", "-display", "none", "-no-reboot", "-serial", "stdio",
		// Completed writes are in the host's page cache, so they survive powerOff.
		"-drive", "file=disk.img,format=raw,if=virtio,cache=unsafe",
		"-device", "virtio-rng-pci",
		// Synchronous notifications deliver the last output before the guest powers off.
		"-device", "virtio-serial-pci,max_ports=2,ioeventfd=off",
		"-chardev", "socket,id=port,fd=3", "-device", "virtserialport,chardev=port,nr=1",
		"-kernel", filepath.Join(g.kernel.dir, "vmlinuz"), "-initrd", "initramfs",
		"-append", "console=" + p.console + " quiet " + kernelParameters + clock,
	}, cpu, g.devices)
}

// powerOn starts QEMU without waiting for the guest to boot.
func (g *guest) powerOn() error {
	console, err := os.OpenFile(g.consolePath(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer console.Close()
	port, guestEnd, err := socketPair()
	if err != nil {
		return err
	}
	defer guestEnd.Close()

	args := g.commandLine()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = g.dir, console, console, []*os.File{guestEnd}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test timeout skips cleanups
	if err := cmd.Start(); err != nil {
		port.Close()
		return fmt.Errorf("start QEMU: %w", err)
	}
	g.port, g.qemu = port, cmd
	return nil
}

// powerOff kills QEMU if it is running. The guest loses whatever it has not written to its disk.
func (g *guest) powerOff() {
	if g.qemu == nil {
		return
	}
	g.qemu.Process.Kill()
	g.qemu.Wait()
	g.port.Close()
	g.qemu = nil
}

// waitForExit waits until the guest powers off or reboots. After the timeout, it kills QEMU.
func (g *guest) waitForExit(timeout time.Duration) error {
	defer g.powerOff()
	process := g.qemu.Process
	defer time.AfterFunc(timeout, func() { process.Kill() }).Stop()
	if err := g.qemu.Wait(); err != nil {
		return fmt.Errorf("wait up to %v for the guest to shut down: %w", timeout, err)
	}
	return nil
}

// socketPair returns a connection, and its other end as a file for a child process.
func socketPair() (net.Conn, *os.File, error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("create socket pair: %w", err)
	}
	local, remote := os.NewFile(uintptr(fds[0]), "local"), os.NewFile(uintptr(fds[1]), "remote")
	defer local.Close()
	conn, err := net.FileConn(local)
	if err != nil {
		remote.Close()
		return nil, nil, err
	}
	return conn, remote, nil
}
