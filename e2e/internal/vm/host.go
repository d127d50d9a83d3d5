//go:build linux

// This file controls a complete Debian guest, with SSH over a serial port.

package vm

import (
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
)

// hostTimeout limits a boot, a shutdown and a command. It allows for an overloaded machine.
const hostTimeout = 10 * time.Minute

// ErrCommandFailed means that a command ran, and exited with a status other than 0.
var ErrCommandFailed = errors.New("the command failed")

// Host is the Debian system of .ci/host-disk, with systemd and AppArmor. Its eth0 has the address
// 10.0.2.15 on an isolated network. It is not safe for concurrent use.
type Host struct {
	guest  *guest
	client *ssh.Client
}

// NewHost boots a host on an amd64 kernel, and removes it when the test ends. dataDisk is a result
// of NewDisk, which the host sees as the read-only /dev/vdb. Building the system's own disk needs
// root, unless it is cached.
func NewHost(t testing.TB, k Kernel, dataDisk string) *Host {
	t.Helper()
	disk := filepath.Join(RunTool(t, ".ci/host-disk"), "disk.img")
	h := &Host{guest: newGuest(t, k, disk, k.initramfs(t, []string{"virtio_rng", "virtio_net"}, nil),
		"-drive", "file="+dataDisk+",format=raw,if=virtio,readonly=on",
		"-netdev", "user,id=lan,restrict=on,ipv6=off", "-device", "virtio-net-pci,netdev=lan,romfile=")}
	if err := h.Boot(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			journal, _, _ := h.Run(nil, "journalctl", "--no-pager", "--lines=80")
			t.Logf("the guest's journal ends with:\n%s", journal)
		}
	})
	return h
}

// Boot starts a host after PowerCut. It returns when commands can run; units can still be starting.
func (h *Host) Boot() error {
	if h.guest.qemu != nil {
		return errors.New("boot the guest: it is already running")
	}
	if err := h.guest.powerOn(); err != nil {
		return err
	}
	defer h.limitTime()()
	var err error
	h.client, err = logIn(h.guest.port)
	return err
}

// logIn starts SSH on a private connection to a guest, so neither side needs authentication.
func logIn(port net.Conn) (*ssh.Client, error) {
	config := &ssh.ClientConfig{User: "root", HostKeyCallback: ssh.InsecureIgnoreHostKey()}
	conn, channels, requests, err := ssh.NewClientConn(port, "guest", config)
	if err != nil {
		return nil, fmt.Errorf("log in to the guest: %w", err)
	}
	return ssh.NewClient(conn, channels, requests), nil
}

// limitTime breaks the connection unless cancel is called within hostTimeout.
func (h *Host) limitTime() (cancel func()) {
	h.guest.port.SetDeadline(time.Now().Add(hostTimeout))
	return func() { h.guest.port.SetDeadline(time.Time{}) }
}

// PowerCut stops the host at once. It discards the guest's page cache, but does not lose or reorder
// writes that have reached the disk.
func (h *Host) PowerCut() { h.guest.powerOff() }

// Reboot shuts the host down through systemd, and boots it again.
func (h *Host) Reboot() error {
	if h.guest.qemu == nil {
		return errors.New("reboot the guest: it is powered off")
	}
	// The shutdown can end the session first, so only QEMU's exit shows success.
	_, stderr, _ := h.Run(nil, "systemctl", "reboot")
	if err := h.guest.waitForExit(hostTimeout); err != nil {
		return fmt.Errorf("%w; systemctl printed %q", err, stderr)
	}
	return h.Boot()
}

// Run runs a command as root, in /root. stdin can be nil.
func (h *Host) Run(stdin io.Reader, args ...string) (stdout, stderr string, err error) {
	defer h.limitTime()()
	return runSSH(h.client, stdin, args)
}

func runSSH(client *ssh.Client, stdin io.Reader, args []string) (stdout, stderr string, err error) {
	session, err := client.NewSession()
	if err != nil {
		return "", "", fmt.Errorf("open SSH session: %w", err)
	}
	defer session.Close()
	var out, errOut strings.Builder
	session.Stdin, session.Stdout, session.Stderr = stdin, &out, &errOut
	err = session.Run(shellQuote(args))
	if exit, ok := errors.AsType[*ssh.ExitError](err); ok {
		err = fmt.Errorf("%w with status %d", ErrCommandFailed, exit.ExitStatus())
	} else if err != nil {
		err = fmt.Errorf("run %s: the guest stopped or timed out: %w", args[0], err)
	}
	return out.String(), errOut.String(), err
}

func shellQuote(args []string) string {
	quoted := make([]string, len(args))
	for i, arg := range args {
		quoted[i] = "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	return strings.Join(quoted, " ")
}
