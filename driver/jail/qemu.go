// This file builds the QEMU command line for the qemu driver.

package jail

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/files/fstree"
)

// qemuConfig is the `config` block of a qemu task, which boots a virtual machine from a disk image.
type qemuConfig struct {
	ImagePath        string            `config:"image_path,required"`
	Emulator         string            `config:"emulator"`
	MachineType      string            `config:"machine_type"`
	DriveInterface   string            `config:"drive_interface"`
	Accelerator      string            `config:"accelerator"`
	GracefulShutdown bool              `config:"graceful_shutdown"` // ask the guest to power off before killing it
	GuestAgent       bool              `config:"guest_agent"`
	PortMap          map[string]string `config:"port_map"` // guest port by port label
	Args             []string          `config:"args"`
}

func defaultQemu() qemuConfig {
	return qemuConfig{Emulator: "qemu-system-x86_64", MachineType: "pc", DriveInterface: "ide", Accelerator: "tcg"}
}

var (
	accelerators    = []string{"tcg", "kvm"}
	driveInterfaces = []string{"ide", "scsi", "sd", "mtd", "floppy", "pflash", "virtio", "none"}
)

func (c *qemuConfig) validate(report func(option, format string, args ...any)) {
	for _, one := range []struct {
		option, value string
		known         []string
	}{{"accelerator", c.Accelerator, accelerators}, {"drive_interface", c.DriveInterface, driveInterfaces}} {
		if !slices.Contains(one.known, one.value) && !strings.Contains(one.value, "${") {
			report(one.option, "must be one of %s, not %q", strings.Join(one.known, ", "), one.value)
		}
	}
	for _, label := range slices.Sorted(maps.Keys(c.PortMap)) {
		if _, err := parseGuestPort(c.PortMap[label]); err != nil && !strings.Contains(c.PortMap[label], "${") {
			report("port_map", "is invalid: %s: %v", label, err)
		}
	}
}

func parseGuestPort(port string) (uint64, error) {
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%q is not a valid port", port)
	}
	return n, nil
}

// checkQemuAllowlists rejects emulators and arguments that the node does not allow.
func (o Options) checkQemuAllowlists(c *qemuConfig) error {
	if allowed := o.EmulatorsAllowlist; len(allowed) > 0 && !slices.Contains(allowed, c.Emulator) {
		return fmt.Errorf(`option "emulator": %q is not allowed on this node: its qemu plugin config allows %s`, c.Emulator, strings.Join(allowed, " "))
	}
	for _, arg := range c.Args {
		if allowed := o.ArgsAllowlist; strings.HasPrefix(arg, "-") && len(allowed) > 0 && !slices.Contains(allowed, arg) {
			return fmt.Errorf(`option "args": %q is not allowed on this node: its qemu plugin config allows %s`, arg, strings.Join(allowed, " "))
		}
	}
	return nil
}

// pinEmulator makes the process run the host's emulator instead of a task file with the same name.
// It also keeps the task's environment and volumes from injecting other code.
func (c *qemuConfig) pinEmulator(t driver.Task, p *rawexec.Process) error {
	p.Env = []string{"PATH=" + defaultPath}
	for _, v := range t.Volumes {
		if slices.ContainsFunc(systemDirs, func(dir string) bool { return fstree.IsWithin(v.Target, dir) || fstree.IsWithin(dir, v.Target) }) {
			return fmt.Errorf(`option "emulator": this node allows only its own emulators, and a volume at %s would replace their binaries: mount it elsewhere`, v.Target)
		}
	}
	if strings.Contains(c.Emulator, "/") { // the allow list contains a path
		return nil
	}
	for _, dir := range filepath.SplitList(defaultPath) {
		file := path.Join(dir, c.Emulator)
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
			p.Command = file
			return nil
		}
	}
	return fmt.Errorf(`option "emulator": %s not found in %s on this node: install it there, or add its path to emulators_allowlist in the node's qemu plugin config`, c.Emulator, defaultPath)
}

// emulatorOverhead is the memory that QEMU may use beyond the guest's, mostly for translated code.
const emulatorOverhead = 1 << 30

// configureProcess sets the QEMU arguments, mounts and devices of p. dirs are the node's
// image_paths.
func (c *qemuConfig) configureProcess(t driver.Task, p *rawexec.Process, dirs []string) error {
	for _, dir := range dirs {
		if _, err := os.Stat(dir); err == nil { // a missing directory affects only the tasks that need it
			p.Mounts = append(p.Mounts, container.Mount{Source: filepath.Clean(dir), Target: filepath.Clean(dir)})
		}
	}
	image := resolveCommand(t, c.ImagePath)
	if !path.IsAbs(image) || !isVisible(t, *p, image, true) {
		return fmt.Errorf(`option "image_path": %s is not visible to the task: fetch it with an artifact block, mount its directory as a volume, or add the directory to image_paths in the node's qemu plugin config`, c.ImagePath)
	}
	p.Args = []string{
		"-name", escapeCommas(t.Name), "-machine", "type=" + escapeCommas(c.MachineType) + ",accel=" + escapeCommas(c.Accelerator), "-m", strconv.Itoa(t.Resources.MemoryMB) + "M",
		"-drive", "file=" + escapeCommas(image) + ",if=" + escapeCommas(c.DriveInterface), "-nographic", "-monitor", "none",
	}
	if p.MemoryLimit > 0 {
		p.MemoryLimit += emulatorOverhead
	}
	if c.Accelerator == "kvm" {
		group, err := fileGID("/dev/kvm")
		if err != nil {
			return errors.New(`option "accelerator": this node has no /dev/kvm, so hardware acceleration is unavailable: use "tcg"`)
		}
		p.Box.Devices = append(p.Box.Devices, container.Device{Source: "/dev/kvm"})
		p.Box.Groups = append(p.Box.Groups, strconv.Itoa(group))
	}
	if c.GracefulShutdown {
		p.Args = append(p.Args, "-chardev", "pipe,id=switch,path=/tmp/monitor", "-mon", "chardev=switch,mode=readline")
	}
	if c.GuestAgent {
		p.Args = append(p.Args, "-chardev", "socket,path=/tmp/qa.sock,server=on,wait=off,id=qga0",
			"-device", "virtio-serial", "-device", "virtserialport,chardev=qga0,name=org.qemu.guest_agent.0")
	}
	if len(c.PortMap) > 0 {
		forwards, err := c.hostForwards(t)
		if err != nil {
			return err
		}
		p.Args = append(p.Args, "-netdev", "user,id=user.0"+forwards, "-device", "virtio-net,netdev=user.0")
	}
	p.Args = append(p.Args, c.Args...)
	return nil
}

// hostForwards returns the hostfwd options that forward the task's ports to the guest.
func (c *qemuConfig) hostForwards(t driver.Task) (all string, err error) {
	for _, label := range slices.Sorted(maps.Keys(c.PortMap)) {
		at := slices.IndexFunc(t.Ports, func(p cluster.AllocatedPort) bool { return p.Label == label })
		if at < 0 {
			return "", fmt.Errorf(`option "port_map": the group's network has no port %q`, label)
		}
		guestPort, err := parseGuestPort(c.PortMap[label])
		if err != nil {
			return "", fmt.Errorf(`option "port_map": %s: %w`, label, err)
		}
		port, address := t.Ports[at].Value, t.Ports[at].HostIP
		if t.Network.Namespace != "" { // published ports are forwarded into the namespace
			address = ""
			if to := t.Ports[at].To; to > 0 {
				port = to
			}
		}
		if ip, err := netip.ParseAddr(address); address != "" && (err != nil || !ip.Is4()) {
			return "", fmt.Errorf(`option "port_map": port %q is on %s, but the emulator listens only on IPv4 addresses: use network { mode = "bridge" } in the group`, label, address)
		}
		for _, protocol := range []string{"tcp", "udp"} {
			all += fmt.Sprintf(",hostfwd=%s:%s:%d-:%d", protocol, address, port, guestPort)
		}
	}
	return all, nil
}

// escapeCommas escapes a QEMU option value, in which a comma would start the next option.
func escapeCommas(value string) string { return strings.ReplaceAll(value, ",", ",,") }

// gracefulShutdownScript runs QEMU, and sends system_powerdown to its monitor on SIGINT or SIGTERM.
const gracefulShutdownScript = `rm -f /tmp/monitor.in /tmp/monitor.out
mkfifo -m 600 /tmp/monitor.in /tmp/monitor.out || exit
exec 3<>/tmp/monitor.in
trap 'echo system_powerdown >&3' INT TERM
"$0" "$@" 3>&- &
while :; do
	wait $!
	code=$?
	kill -0 $! 2>/dev/null || exit $code
done`
