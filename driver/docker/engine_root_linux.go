// This file detects whether Docker Engine sees the agent's mounts.

package docker

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// engineRoot returns the /proc path of the root directory of the process that serves the socket, or
// "" if it is unknown.
func engineRoot(host string) string {
	path, ok := strings.CutPrefix(host, "unix://")
	if !ok {
		return ""
	}
	conn, err := net.DialTimeout("unix", path, time.Second)
	if err != nil {
		return ""
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return ""
	}
	pid := int32(0)
	_ = raw.Control(func(fd uintptr) {
		if peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			pid = peer.Pid
		}
	})
	if pid == 0 { // in another PID namespace
		return ""
	}
	return filepath.Join("/proc", strconv.Itoa(int(pid)), "root")
}

// differsUnderRoot reports whether path refers to a different directory under root than for this
// process. That happens if one does not see the other's mounts.
func differsUnderRoot(root, path string) bool {
	own, err := os.Stat(path)
	if err != nil || root == "" {
		return false
	}
	other, err := os.Stat(filepath.Join(root, path))
	return err == nil && !os.SameFile(own, other)
}
