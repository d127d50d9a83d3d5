package apiserver

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/server/web"
)

// operators is the group whose members look after the machine's agent, where it is there. The Debian package makes it.
const operators = "cluster"

// asking is who opened a connection, as the kernel and the machine's files have it.
type asking struct {
	uid      int
	name     string
	keeper   bool   // the agent's own user, or in the group of operators
	confined string // what the process is in, see supervise.Confined
	unseen   bool   // nobody can tell which process it is, or what that is in
}

// chosen reports whether the user is one who may be an operator. Of others the process does not matter.
func (a asking) chosen() bool { return a.uid == 0 || a.keeper }

// visitor is what that makes of who asks: root, the agent's user and the group are operators, unless from within a task or a container.
func (a asking) visitor() web.Visitor {
	v := web.Visitor{Standing: web.User, Name: cmp.Or(a.name, strconv.Itoa(a.uid))}
	switch {
	case !a.chosen():
	case a.unseen:
		v.Name += ", whose process is not visible,"
	case a.confined != "":
		v.Name += " in " + a.confined
	default:
		v.Standing = web.Operator
	}
	return v
}

// introduce makes the requests of a connection come from who opened it.
func (s *Server) introduce(ctx context.Context, conn net.Conn) context.Context {
	if v, ok := conn.(*arrival); ok {
		ctx, conn = context.WithValue(ctx, arrivalKey{}, v), v.Conn
	}
	return web.AsVisitor(ctx, func() web.Visitor { return s.visitor(conn) })
}

// visitor is who has opened the connection. It looks for the process only where the user could be an operator.
func (s *Server) visitor(conn net.Conn) web.Visitor {
	var a asking
	var process func() int
	var err error
	switch conn := conn.(type) {
	case *net.UnixConn:
		a.uid, process, err = atUnix(conn)
	case *net.TCPConn:
		here, there := conn.LocalAddr().(*net.TCPAddr), conn.RemoteAddr().(*net.TCPAddr)
		if !there.IP.IsLoopback() {
			return web.RemoteVisitor(there.String())
		}
		a.uid, process, err = atPort(there, here)
	default:
		if conn.RemoteAddr().Network() == "pipe" { // within this process
			return web.Visitor{Standing: web.Operator, Name: "agent"}
		}
		return web.Visitor{Standing: web.Remote}
	}
	if err != nil {
		s.cfg.Logger.Warn("cannot identify the caller; treating it as an unprivileged user", "err", err)
		return web.Visitor{Standing: web.User}
	}
	a.name, a.keeper = userOf(a.uid)
	if a.chosen() {
		pid := process()
		a.confined, err = supervise.Confined(pid, s.cfg.SupervisorPID)
		a.unseen = pid <= 0 || err != nil
	}
	return a.visitor()
}

// userOf is the user's name, and whether it is the agent's own user or in the group of operators.
func userOf(uid int) (name string, keeper bool) {
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return "", uid == os.Geteuid()
	}
	gid, there := operatorsGroup()
	if !there || uid == os.Geteuid() {
		return u.Username, uid == os.Geteuid()
	}
	groups, err := u.GroupIds()
	return u.Username, err == nil && slices.Contains(groups, strconv.Itoa(gid))
}

// operatorsGroup is the number of the group of operators, if there is one. An agent that runs as some user, for himself, has none that he
// is not in.
func operatorsGroup() (gid int, there bool) {
	g, err := user.LookupGroup(operators)
	if err != nil {
		return 0, false
	}
	if gid, err = strconv.Atoi(g.Gid); err != nil {
		return 0, false
	}
	groups, _ := os.Getgroups()
	return gid, os.Geteuid() == 0 || gid == os.Getegid() || slices.Contains(groups, gid)
}

// atUnix is who has opened a connection to a unix socket.
func atUnix(conn *net.UnixConn) (uid int, process func() int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, nil, err
	}
	var peer *unix.Ucred
	var refused error
	err = raw.Control(func(fd uintptr) { peer, refused = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, refused); err != nil {
		return 0, nil, fmt.Errorf("get Unix socket peer credentials: %w", err)
	}
	return int(peer.Uid), func() int { return int(peer.Pid) }, nil
}

// atPort is who has the other end of a connection over loopback: the socket at address there, which is connected to here.
func atPort(there, here *net.TCPAddr) (uid int, process func() int, err error) {
	uid, inode, err := socketOwner(there, here)
	return uid, func() int { return holderOf(inode) }, err
}

// What sock_diag(7) is asked and answers, in bytes: the headers, and where things are.
const (
	diagHeader, diagRequest, diagAnswer = unix.SizeofNlMsghdr, 56, 72
	diagPatience                        = time.Second
)

// socketOwner asks the kernel for the one socket of this network namespace that has these ends. A dump of all with a filter, as
// libraries have it, takes time with each socket of the machine.
func socketOwner(local, remote *net.TCPAddr) (uid int, inode uint32, err error) {
	family, from, to := unix.AF_INET, local.IP.To4(), remote.IP.To4()
	if from == nil || to == nil {
		family, from, to = unix.AF_INET6, local.IP.To16(), remote.IP.To16()
	}
	ask := make([]byte, diagHeader+diagRequest)
	binary.NativeEndian.PutUint32(ask, uint32(len(ask)))
	binary.NativeEndian.PutUint16(ask[4:], unix.SOCK_DIAG_BY_FAMILY)
	binary.NativeEndian.PutUint16(ask[6:], unix.NLM_F_REQUEST)
	q := ask[diagHeader:]
	q[0], q[1] = byte(family), unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(q[4:], ^uint32(0)) // in any state
	binary.BigEndian.PutUint16(q[8:], uint16(local.Port))
	binary.BigEndian.PutUint16(q[10:], uint16(remote.Port))
	copy(q[12:28], from)
	copy(q[28:44], to)
	binary.NativeEndian.PutUint64(q[48:], ^uint64(0)) // whatever its cookie

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_INET_DIAG)
	if err != nil {
		return 0, 0, fmt.Errorf("query socket owner: %w", err)
	}
	defer unix.Close(fd)
	patience := unix.NsecToTimeval(int64(diagPatience))
	answer := make([]byte, 4096)
	n := 0
	if err = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &patience); err == nil {
		err = unix.Sendto(fd, ask, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	}
	if err == nil {
		n, _, err = unix.Recvfrom(fd, answer, 0)
	}
	if err == nil && n >= diagHeader+4 && binary.NativeEndian.Uint16(answer[4:]) == unix.NLMSG_ERROR {
		err = unix.Errno(-int32(binary.NativeEndian.Uint32(answer[diagHeader:])))
	}
	a := answer[diagHeader:]
	if err == nil && (n < diagHeader+diagAnswer || binary.BigEndian.Uint16(a[6:]) != uint16(remote.Port)) { // one that listens there has no other end
		err = unix.ENOENT
	}
	if err != nil {
		return 0, 0, fmt.Errorf("query the owner of the socket at %s: %w", local, err)
	}
	return int(binary.NativeEndian.Uint32(a[64:])), binary.NativeEndian.Uint32(a[68:]), nil
}

// holderOf is a process that has the socket open, 0 if none can be seen. The youngest are looked at first: who asks has often just begun.
func holderOf(inode uint32) int {
	proc, err := os.Open("/proc")
	if err != nil || inode == 0 { // it was closed
		return 0
	}
	defer proc.Close()
	names, _ := proc.Readdirnames(-1)
	pids := make([]int, 0, len(names))
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	socket := fmt.Appendf(nil, "socket:[%d]", inode)
	for _, pid := range slices.Backward(pids) {
		if holds(pid, socket) {
			return pid
		}
	}
	return 0
}

// holds reports whether the process has a file open that is called so. It is asked of many processes with many files.
func holds(pid int, file []byte) bool {
	fds, err := os.Open("/proc/" + strconv.Itoa(pid) + "/fd")
	if err != nil {
		return false
	}
	defer fds.Close()
	names, _ := fds.Readdirnames(-1)
	dir, name := int(fds.Fd()), make([]byte, len(file)+1)
	return slices.ContainsFunc(names, func(fd string) bool {
		n, err := unix.Readlinkat(dir, fd, name)
		return err == nil && bytes.Equal(name[:n], file)
	})
}
