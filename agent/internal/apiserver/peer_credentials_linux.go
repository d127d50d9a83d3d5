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

// operatorGroup is the group whose members look after the machine's agent, where it is there. The Debian package makes it.
const operatorGroup = "cluster"

// peerCred is who opened a connection, as the kernel and the machine's files have it.
type peerCred struct {
	uid           int
	name          string
	privileged    bool   // the agent's own user, or in the group of operators
	confined      string // what the process is in, see supervise.Confined
	hiddenProcess bool   // nobody can tell which process it is, or what that is in
}

// mayBeOperator reports whether the user is one who may be an operator. Of others the process does not matter.
func (p peerCred) mayBeOperator() bool { return p.uid == 0 || p.privileged }

// visitor is what that makes of who asks: root, the agent's user and the group are operators, unless from within a task or a container.
func (cred peerCred) visitor() web.Visitor {
	visitor := web.Visitor{Standing: web.User, Name: cmp.Or(cred.name, strconv.Itoa(cred.uid))}
	switch {
	case !cred.mayBeOperator():
	case cred.hiddenProcess:
		visitor.Name += ", whose process is not visible,"
	case cred.confined != "":
		visitor.Name += " in " + cred.confined
	default:
		visitor.Standing = web.Operator
	}
	return visitor
}

// connContext makes the requests of a connection come from who opened it.
func (s *Server) connContext(ctx context.Context, conn net.Conn) context.Context {
	if ac, ok := conn.(*apiConn); ok {
		ctx, conn = context.WithValue(ctx, connKey{}, ac), ac.Conn
	}
	return web.AsVisitor(ctx, func() web.Visitor { return s.identify(conn) })
}

// identify is who has opened the connection. It looks for the process only where the user could be an operator.
func (s *Server) identify(conn net.Conn) web.Visitor {
	var cred peerCred
	var findPID func() int
	var err error
	switch conn := conn.(type) {
	case *net.UnixConn:
		cred.uid, findPID, err = unixPeer(conn)
	case *net.TCPConn:
		local, remote := conn.LocalAddr().(*net.TCPAddr), conn.RemoteAddr().(*net.TCPAddr)
		if !remote.IP.IsLoopback() {
			return web.RemoteVisitor(remote.String())
		}
		cred.uid, findPID, err = tcpPeer(remote, local)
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
	cred.name, cred.privileged = lookupUser(cred.uid)
	if cred.mayBeOperator() {
		pid := findPID()
		cred.confined, err = supervise.Confined(pid, s.cfg.SupervisorPID)
		cred.hiddenProcess = pid <= 0 || err != nil
	}
	return cred.visitor()
}

// lookupUser is the user's name, and whether it is the agent's own user or in the group of operators.
func lookupUser(uid int) (name string, privileged bool) {
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return "", uid == os.Geteuid()
	}
	gid, ok := operatorGID()
	if !ok || uid == os.Geteuid() {
		return u.Username, uid == os.Geteuid()
	}
	groups, err := u.GroupIds()
	return u.Username, err == nil && slices.Contains(groups, strconv.Itoa(gid))
}

// operatorGID is the number of the group of operators, if there is one. An agent that runs as some user, for himself, has none that he
// is not in.
func operatorGID() (gid int, ok bool) {
	g, err := user.LookupGroup(operatorGroup)
	if err != nil {
		return 0, false
	}
	if gid, err = strconv.Atoi(g.Gid); err != nil {
		return 0, false
	}
	groups, _ := os.Getgroups()
	return gid, os.Geteuid() == 0 || gid == os.Getegid() || slices.Contains(groups, gid)
}

// unixPeer is who has opened a connection to a unix socket.
func unixPeer(conn *net.UnixConn) (uid int, findPID func() int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, nil, err
	}
	var peer *unix.Ucred
	var sockErr error
	err = raw.Control(func(fd uintptr) { peer, sockErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, sockErr); err != nil {
		return 0, nil, fmt.Errorf("get Unix socket peer credentials: %w", err)
	}
	return int(peer.Uid), func() int { return int(peer.Pid) }, nil
}

// tcpPeer is who has the other end of a connection over loopback: the socket at address there, which is connected to here.
func tcpPeer(remote, local *net.TCPAddr) (uid int, findPID func() int, err error) {
	uid, inode, err := socketOwner(remote, local)
	return uid, func() int { return socketPID(inode) }, err
}

// What sock_diag(7) is asked and answers, in bytes: the headers, and where things are.
const (
	diagHeader, diagRequest, diagResponse = unix.SizeofNlMsghdr, 56, 72
	diagTimeout                           = time.Second
)

// socketOwner asks the kernel for the one socket of this network namespace that has these ends. A dump of all with a filter, as
// libraries have it, takes time with each socket of the machine.
func socketOwner(local, remote *net.TCPAddr) (uid int, inode uint32, err error) {
	family, from, to := unix.AF_INET, local.IP.To4(), remote.IP.To4()
	if from == nil || to == nil {
		family, from, to = unix.AF_INET6, local.IP.To16(), remote.IP.To16()
	}
	req := make([]byte, diagHeader+diagRequest)
	binary.NativeEndian.PutUint32(req, uint32(len(req)))
	binary.NativeEndian.PutUint16(req[4:], unix.SOCK_DIAG_BY_FAMILY)
	binary.NativeEndian.PutUint16(req[6:], unix.NLM_F_REQUEST)
	payload := req[diagHeader:]
	payload[0], payload[1] = byte(family), unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(payload[4:], ^uint32(0)) // in any state
	binary.BigEndian.PutUint16(payload[8:], uint16(local.Port))
	binary.BigEndian.PutUint16(payload[10:], uint16(remote.Port))
	copy(payload[12:28], from)
	copy(payload[28:44], to)
	binary.NativeEndian.PutUint64(payload[48:], ^uint64(0)) // whatever its cookie

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_INET_DIAG)
	if err != nil {
		return 0, 0, fmt.Errorf("query socket owner: %w", err)
	}
	defer unix.Close(fd)
	timeout := unix.NsecToTimeval(int64(diagTimeout))
	resp := make([]byte, 4096)
	n := 0
	if err = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &timeout); err == nil {
		err = unix.Sendto(fd, req, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	}
	if err == nil {
		n, _, err = unix.Recvfrom(fd, resp, 0)
	}
	if err == nil && n >= diagHeader+4 && binary.NativeEndian.Uint16(resp[4:]) == unix.NLMSG_ERROR {
		err = unix.Errno(-int32(binary.NativeEndian.Uint32(resp[diagHeader:])))
	}
	msg := resp[diagHeader:]
	if err == nil && (n < diagHeader+diagResponse || binary.BigEndian.Uint16(msg[6:]) != uint16(remote.Port)) { // one that listens there has no other end
		err = unix.ENOENT
	}
	if err != nil {
		return 0, 0, fmt.Errorf("query the owner of the socket at %s: %w", local, err)
	}
	return int(binary.NativeEndian.Uint32(msg[64:])), binary.NativeEndian.Uint32(msg[68:]), nil
}

// socketPID is a process that has the socket open, 0 if none can be seen. The youngest are looked at first: who asks has often just begun.
func socketPID(inode uint32) int {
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
		if hasOpenFile(pid, socket) {
			return pid
		}
	}
	return 0
}

// hasOpenFile reports whether the process has a file open that is called so. It is asked of many processes with many files.
func hasOpenFile(pid int, file []byte) bool {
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
