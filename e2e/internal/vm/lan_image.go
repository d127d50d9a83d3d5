//go:build linux

// This file builds the disks and the command line of a LANHost.

package vm

import (
	_ "embed"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

//go:embed lan_init.sh
var lanInit []byte

// System selects the kernel and the init system of a LANHost.
type System string

// The systems, from the fastest to the most realistic.
const (
	UserMode        System = "uml"         // the User-mode Linux of .ci/uml-kernel, without an init system
	UserModeSystemd System = "uml-systemd" // the same with systemd
	Stock           System = "qemu"        // Debian's stock kernel in QEMU, without an init system
	Systemd         System = "systemd"     // Debian's stock kernel in QEMU, with systemd
)

func (s System) isUserMode() bool { return s == UserMode || s == UserModeSystemd }

// HasSystemd reports whether systemd is the init system.
func (s System) HasSystemd() bool { return s == Systemd || s == UserModeSystemd }

// Image is what LANHosts boot from. Concurrent hosts can share it.
type Image struct {
	system                        System
	kernel, initramfs, init, root string
	tools                         string // a disk
}

// NewImage prepares a system. Hosts see the contents of toolsDir in /mnt, which is in their PATH.
func NewImage(t testing.TB, system System, toolsDir string) Image {
	t.Helper()
	write := func(content []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, content, 0o755); err != nil {
			t.Fatal(err)
		}
		return path
	}
	image := Image{system: system, init: write(lanInit), root: filepath.Join(RunTool(t, ".ci/host-disk"), "disk.img")}
	switch system {
	case UserMode, UserModeSystemd:
		dir := RunTool(t, ".ci/uml-kernel")
		RunTool(t, "cp", "-a", filepath.Join(dir, "lib/modules"), toolsDir)
		image.kernel = filepath.Join(dir, "linux")
	case Stock, Systemd:
		k := NewKernel(t, "amd64")
		image.kernel = filepath.Join(k.dir, "vmlinuz")
		image.initramfs = write(k.initramfs(t, []string{"virtio_rng", "virtio_net", "dm_mod"}, nil))
	default:
		t.Fatalf("unknown system %q: use %s, %s, %s or %s", system, UserMode, UserModeSystemd, Stock, Systemd)
	}
	image.tools = NewDisk(t, toolsDir)
	return image
}

// diskSectors is the size of the volumes disk and of the spare disk, in units of 512 bytes.
var diskSectors = map[string]int{"volumes": 8 << 20, "spare": 1 << 18}

// createDisks writes a host's own disks to dir.
func (i Image) createDisks(t testing.TB, dir string) {
	t.Helper()
	root := filepath.Join(dir, "root")
	RunTool(t, "cp", "--reflink=auto", "--sparse=always", i.root, root)
	RunTool(t, "debugfs", "-w", "-R", "rm /usr/sbin/init", root)
	RunTool(t, "debugfs", "-w", "-R", "write "+i.init+" /usr/sbin/init", root)
	for name, sectors := range diskSectors {
		RunTool(t, "truncate", "-s", fmt.Sprint(sectors*512), filepath.Join(dir, name))
	}
	RunTool(t, "mkfs.ext4", "-q", filepath.Join(dir, "volumes"))
}

// diskPrefix starts the device names of the root, tools, volumes and spare disks, a to d.
func (i Image) diskPrefix() string {
	if i.system.isUserMode() {
		return "/dev/ubd"
	}
	return "/dev/vd"
}

// commandLine returns the command that boots a host, in the directory of its disks.
func (i Image) commandLine(name, address string, mac net.HardwareAddr) []string {
	const memory = "640M"
	parameters := fmt.Sprintf("name=%s address=%s disks=%s with_systemd=%t", name, address, i.diskPrefix(), i.system.HasSystemd())
	if i.system.isUserMode() {
		return append([]string{
			i.kernel, "mem=" + memory, "uml_dir=.", "root=/dev/ubda", "rw", "con=null", "con0=null,fd:1",
			"ubd0=root", "ubd1rc=" + i.tools, "ubd2=volumes", "ubd3=spare",
			"vec0:transport=tap,ifname=lan,gro=1,mac=" + mac.String(), "vec1:transport=tap,ifname=control,gro=1",
		}, strings.Fields(parameters)...)
	}
	// The guest's clock must follow real time, which it shares with the other hosts.
	args := []string{platforms["amd64"].emulator, "-accel", "tcg", "-cpu", "qemu64"}
	if *kvm {
		args = append(args[:1], "-accel", "kvm", "-cpu", "host")
	}
	for _, disk := range []string{"root", i.tools + ",readonly=on", "volumes", "spare"} {
		args = append(args, "-drive", "format=raw,if=virtio,cache=unsafe,file="+disk)
	}
	return append(args, "-m", memory, "-nodefaults", "-display", "none", "-no-reboot", "-serial", "stdio", "-device", "virtio-rng-pci",
		"-netdev", "tap,id=lan,ifname=lan,script=no,downscript=no", "-device", "virtio-net-pci,netdev=lan,romfile=,mac="+mac.String(),
		"-netdev", "tap,id=control,ifname=control,script=no,downscript=no", "-device", "virtio-net-pci,netdev=control,romfile=",
		"-kernel", i.kernel, "-initrd", i.initramfs, "-append", "console=ttyS0 loglevel=5 "+realTimeClock()+" "+kernelParameters+parameters)
}

// realTimeClock returns the kernel parameters for a clock that follows real time. An emulated TSC runs
// at the rate of the host's, but a guest on a busy host miscalibrates it, so the rate is passed in.
// The other clocks are emulated devices, which are much slower to read.
func realTimeClock() string {
	cpuinfo, _ := os.ReadFile("/proc/cpuinfo") // without it, the rate is unknown
	match := regexp.MustCompile(`(?s)\bconstant_tsc\b.*?\nbogomips\s*: ([0-9.]+)`).FindSubmatch(cpuinfo)
	if match != nil {
		if bogomips, err := strconv.ParseFloat(string(match[1]), 64); err == nil { // twice the TSC's rate in MHz
			return fmt.Sprintf("tsc=reliable tsc_early_khz=%.0f", bogomips*500)
		}
	}
	return "tsc=unstable"
}
