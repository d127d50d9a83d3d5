// This file restricts the devices of a cgroup: with a BPF filter in v2, or the devices controller of
// v1.

package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// AllowDevices denies all devices that the rules do not allow, for as long as the cgroup exists and
// also in its children. Call it before a process enters. After an error, as for a nil Group or in a
// user namespace, nothing is denied.
func (g *Group) AllowDevices(rules []container.DeviceRule) error {
	err := errors.New("this host has no cgroup that can restrict devices")
	if g == nil {
		return err
	}
	if g.manager.unified != "" {
		if err = attachDeviceFilter(g.UnifiedDir(), deviceFilter(rules)); err == nil {
			return nil
		}
	}
	if g.devicesDir() != "" {
		if err = g.allowV1Devices(rules); err != nil {
			unix.Rmdir(g.devicesDir())
		}
	}
	return err
}

// devicesDir returns the cgroup's directory in the v1 devices hierarchy, or "". It exists only if
// AllowDevices needed it.
func (g *Group) devicesDir() string {
	if g.manager.devices.parent == "" {
		return ""
	}
	return filepath.Join(g.manager.devices.parent, g.name)
}

// hasV1DeviceRules reports whether processes must enter devicesDir.
func (g *Group) hasV1DeviceRules() bool {
	_, err := os.Stat(g.devicesDir())
	return !errors.Is(err, os.ErrNotExist)
}

func (g *Group) allowV1Devices(rules []container.DeviceRule) error {
	if err := os.MkdirAll(g.devicesDir(), 0o755); err != nil {
		return err
	}
	if err := g.manager.write(filepath.Join(g.devicesDir(), "devices.deny"), "a"); err != nil {
		return err
	}
	number := func(n int) string {
		if n == container.AnyDevice {
			return "*"
		}
		return strconv.Itoa(n)
	}
	for _, r := range rules {
		line := fmt.Sprintf("%c %s:%s %s\n", r.Type, number(r.Major), number(r.Minor), r.Access)
		if err := g.manager.write(filepath.Join(g.devicesDir(), "devices.allow"), line); err != nil {
			return err
		}
	}
	return nil
}

// These are the kernel's BPF_DEVCG_DEV_* and BPF_DEVCG_ACC_* values.
var (
	bpfDeviceTypes  = map[byte]int32{'b': 1, 'c': 2}
	bpfDeviceAccess = map[string]int32{"m": 1, "r": 2, "w": 4}
)

// bpfInstruction is an eBPF instruction.
type bpfInstruction struct {
	code      uint8
	registers uint8 // destination in the low four bits, source in the high four
	jump      int16
	value     int32
}

// deviceFilter returns an eBPF program that returns 1 for allowed accesses and 0 for all others. Its
// argument points to three numbers: type and access, major, and minor.
func deviceFilter(rules []container.DeviceRule) []bpfInstruction {
	const (
		load    = unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W
		move    = 0x07 | 0xb0 // 64-bit
		copied  = move | unix.BPF_X
		and     = 0x07 | unix.BPF_AND
		shift   = 0x07 | unix.BPF_RSH
		differs = unix.BPF_JMP | 0x50
		has     = unix.BPF_JMP | unix.BPF_JSET
		exit    = unix.BPF_JMP | 0x90

		result, given, access, kind, major, minor = 0, 1, 2, 3, 4, 5
	)
	from := func(target, source uint8) uint8 { return target | source<<4 }
	all := []bpfInstruction{
		{load, from(access, given), 0, 0}, {copied, from(kind, access), 0, 0}, {and, kind, 0, 0xffff}, {shift, access, 0, 16},
		{load, from(major, given), 4, 0}, {load, from(minor, given), 8, 0},
	}
	for _, r := range rules {
		denied := int32(0)
		for letter, bit := range bpfDeviceAccess {
			if !strings.Contains(r.Access, letter) {
				denied |= bit
			}
		}
		tests := []bpfInstruction{{differs, kind, 0, bpfDeviceTypes[r.Type]}, {has, access, 0, denied}}
		if r.Major != container.AnyDevice {
			tests = append(tests, bpfInstruction{differs, major, 0, int32(r.Major)})
		}
		if r.Minor != container.AnyDevice {
			tests = append(tests, bpfInstruction{differs, minor, 0, int32(r.Minor)})
		}
		for i := range tests {
			tests[i].jump = int16(len(tests) - i + 1) // to the next rule
		}
		all = append(append(all, tests...), bpfInstruction{move, result, 0, 1}, bpfInstruction{exit, 0, 0, 0})
	}
	return append(all, bpfInstruction{move, result, 0, 0}, bpfInstruction{exit, 0, 0, 0})
}

// bpfLicense is the license string that the kernel requires. It is global because a stack may move
// while the kernel has its address.
var bpfLicense = []byte("GPL\x00")

// attachDeviceFilter attaches the program to a cgroup. The kernel runs it whenever a process there
// opens or creates a device.
func attachDeviceFilter(group string, program []bpfInstruction) error {
	attr := struct {
		kind, count           uint32
		instructions, licence uint64
		rest                  [12]uint64
	}{kind: unix.BPF_PROG_TYPE_CGROUP_DEVICE, count: uint32(len(program)),
		instructions: uint64(uintptr(unsafe.Pointer(&program[0]))), licence: uint64(uintptr(unsafe.Pointer(&bpfLicense[0])))}
	loaded, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_LOAD, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr))
	runtime.KeepAlive(program)
	if errno != 0 {
		return fmt.Errorf("load the cgroup's BPF device filter: %w", errno)
	}
	defer unix.Close(int(loaded))
	fd, err := unix.Open(group, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	to := struct{ group, program, kind, flags uint32 }{uint32(fd), uint32(loaded), unix.BPF_CGROUP_DEVICE, unix.BPF_F_ALLOW_MULTI}
	if _, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_ATTACH, uintptr(unsafe.Pointer(&to)), unsafe.Sizeof(to)); errno != 0 {
		return fmt.Errorf("attach the cgroup's BPF device filter: %w", errno)
	}
	return nil
}
