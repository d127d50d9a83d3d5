package netlinktest

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Deny calls f on a thread on which opening a socket of the protocol fails for the given reason.
// Processes that f starts inherit the restriction; goroutines do not. It returns the error of f.
func Deny(protocol Protocol, reason syscall.Errno, f func() error) error {
	result := make(chan error)
	go func() {
		var err error
		defer func() { result <- err }() // f may call t.Fatal
		runtime.LockOSThread()           // never unlocked, so the thread exits with the goroutine
		if unix.Gettid() == unix.Getpid() {
			defer runtime.UnlockOSThread()
			err = Deny(protocol, reason, f) // the main thread never exits, so use another one
		} else if err = installFilter(protocol, reason); err == nil {
			err = f()
		}
	}()
	return <-result
}

// installFilter installs a seccomp filter on the calling thread.
func installFilter(protocol Protocol, reason syscall.Errno) error {
	const syscallAt, familyAt, protocolAt = 0, 16, 32 // offsets in struct seccomp_data; low halves of the arguments
	load := func(at uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: at}
	}
	skipUnless := func(value uint32, count uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jf: count}
	}
	filter := []unix.SockFilter{
		load(syscallAt), skipUnless(unix.SYS_SOCKET, 5),
		load(familyAt), skipUnless(unix.AF_NETLINK, 3),
		load(protocolAt), skipUnless(uint32(protocol), 1),
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(reason)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if os.Geteuid() != 0 { // other users may install a filter only after this
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return fmt.Errorf("set no_new_privs: %w", err)
		}
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)), 0, 0); err != nil {
		return fmt.Errorf("install seccomp filter: %w", err)
	}
	return nil
}
