package fleet

import (
	"fmt"
	"os/exec"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// WithoutNftables gives the machine a kernel that has no nftables, for agents that start later and all that they start.
func (n *Node) WithoutNftables() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noNftables = true
}

// startWithoutNftables starts the command under a filter that answers as such a kernel does when somebody asks for a socket to its rules for
// packets. The filter is that of one thread, which ends, and of the processes that it began.
func startWithoutNftables(cmd *exec.Cmd) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked: nobody else gets the thread
		err := refuseNetfilter()
		if err == nil {
			err = cmd.Start()
		}
		result <- err
	}()
	return <-result
}

// refuseNetfilter has the kernel refuse socket(AF_NETLINK, …, NETLINK_NETFILTER) to this thread.
func refuseNetfilter() error {
	const number, family, protocol = 0, 16, 32 // where they are in struct seccomp_data; the lower halves of arguments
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
		return fmt.Errorf("take nftables away: %w", err)
	}
	return nil
}
