package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// DeviceRule denies certain kinds of access to a device.
type DeviceRule struct{ kind, major, minor, denied uint32 }

// These are the kernel's BPF_DEVCG_DEV_* and BPF_DEVCG_ACC_* values.
const (
	blockDevice, characterDevice         = 1, 2
	accessMknod, accessRead, accessWrite = 1, 2, 4
)

// DenyDevices enforces the rules for as long as the cgroup exists, also in its children. It needs
// cgroup v2, and fails for a nil Group.
func (g *Group) DenyDevices(rules []DeviceRule) error {
	if g == nil || g.manager.unified == "" {
		return errors.New("this host does not have cgroup v2")
	}
	return attachDeviceFilter(g.UnifiedDir(), deviceFilter(rules))
}

// DeviceRules returns the deny rules for a device, or for all devices in a directory.
func DeviceRules(d container.Device) (all []DeviceRule, err error) {
	access := uint32(0)
	for letter, bit := range map[string]uint32{"r": accessRead, "w": accessWrite, "m": accessMknod} {
		if d.Access != "" && !strings.Contains(d.Access, letter) {
			access |= bit
		}
	}
	if access == 0 {
		return nil, nil
	}
	source, err := filepath.EvalSymlinks(d.Source)
	if errors.Is(err, fs.ErrNotExist) { // container setup reports this with a better message
		return nil, nil
	}
	if err == nil {
		err = filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
			var st unix.Stat_t
			if err == nil {
				err = unix.Lstat(path, &st)
			}
			kind := map[uint32]uint32{unix.S_IFBLK: blockDevice, unix.S_IFCHR: characterDevice}[st.Mode&unix.S_IFMT]
			if err == nil && kind != 0 && !isDefaultDevice(st) {
				all = append(all, DeviceRule{kind, unix.Major(uint64(st.Rdev)), unix.Minor(uint64(st.Rdev)), access})
			}
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("find device %s: %w", d.Source, err)
	}
	return all, nil
}

// isDefaultDevice reports whether every container has the device, such as /dev/null. As in Docker,
// these cannot be restricted.
func isDefaultDevice(st unix.Stat_t) bool {
	const memory = 1
	number := uint64(st.Rdev)
	return st.Mode&unix.S_IFMT == unix.S_IFCHR && unix.Major(number) == memory && slices.Contains([]uint32{3, 5, 7, 8, 9}, unix.Minor(number))
}

// bpfInstruction is an eBPF instruction.
type bpfInstruction struct {
	code      uint8
	registers uint8 // destination in the low four bits, source in the high four
	jump      int16
	value     int32
}

// deviceFilter returns an eBPF program that returns 0 for denied accesses and 1 for all others. Its
// argument points to three numbers: type and access, major, and minor.
func deviceFilter(rules []DeviceRule) []bpfInstruction {
	const (
		load    = unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W
		move    = 0x07 | 0xb0 // 64-bit
		copied  = move | unix.BPF_X
		and     = 0x07 | unix.BPF_AND
		shift   = 0x07 | unix.BPF_RSH
		differs = unix.BPF_JMP | 0x50
		has     = unix.BPF_JMP | unix.BPF_JSET
		always  = unix.BPF_JMP | unix.BPF_JA
		exit    = unix.BPF_JMP | 0x90

		result, given, access, kind, major, minor = 0, 1, 2, 3, 4, 5
	)
	from := func(target, source uint8) uint8 { return target | source<<4 }
	all := []bpfInstruction{
		{load, from(access, given), 0, 0}, {copied, from(kind, access), 0, 0}, {and, kind, 0, 0xffff}, {shift, access, 0, 16},
		{load, from(major, given), 4, 0}, {load, from(minor, given), 8, 0},
	}
	for _, d := range rules {
		all = append(all,
			bpfInstruction{differs, kind, 6, int32(d.kind)}, bpfInstruction{differs, major, 5, int32(d.major)}, bpfInstruction{differs, minor, 4, int32(d.minor)},
			bpfInstruction{has, access, 1, int32(d.denied)}, bpfInstruction{always, 0, 2, 0},
			bpfInstruction{move, result, 0, 0}, bpfInstruction{exit, 0, 0, 0})
	}
	return append(all, bpfInstruction{move, result, 0, 1}, bpfInstruction{exit, 0, 0, 0})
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
