package fleet

import (
	"fmt"
	"os/exec"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// WithoutNftables simulates a kernel without nftables, for agents that start later and their
// children.
func (n *Node) WithoutNftables() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noNftables = true
}

// startWithoutNftables starts the command under a seccomp filter that refuses netfilter sockets.
// The filter applies to one short-lived thread and the processes that it starts.
func startWithoutNftables(cmd *exec.Cmd) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		err := refuseNetfilter()
		if err == nil {
			err = cmd.Start()
		}
		result <- err
	}()
	return <-result
}

// refuseNetfilter makes socket(AF_NETLINK, …, NETLINK_NETFILTER) fail on this thread.
func refuseNetfilter() error {
	const number, family, protocol = 0, 16, 32 // offsets in struct seccomp_data; low halves of the arguments
	load := func(at uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: at}
	}
	unless := func(value uint32, jump uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jf: jump}
	}
	give := func(verdict uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: verdict}
	}
	filter := []unix.SockFilter{
		load(number), unless(unix.SYS_SOCKET, 5),
		load(family), unless(unix.AF_NETLINK, 3),
		load(protocol), unless(unix.NETLINK_NETFILTER, 1),
		give(unix.SECCOMP_RET_ERRNO | uint32(unix.EPROTONOSUPPORT)),
		give(unix.SECCOMP_RET_ALLOW),
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)), 0, 0); err != nil {
		return fmt.Errorf("disable nftables: %w", err)
	}
	return nil
}
