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

// engineRoot is the root directory of whoever serves a socket, as this process reaches it; "" if that cannot be told.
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
	if pid == 0 { // of another PID namespace
		return ""
	}
	return filepath.Join("/proc", strconv.Itoa(int(pid)), "root")
}

// differsUnderRoot reports whether who has that root directory finds another folder at the path than this process: what one of them has
// mounted, the other may not see.
func differsUnderRoot(root, path string) bool {
	own, err := os.Stat(path)
	if err != nil || root == "" {
		return false
	}
	other, err := os.Stat(filepath.Join(root, path))
	return err == nil && !os.SameFile(own, other)
}
