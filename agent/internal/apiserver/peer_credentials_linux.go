// This file authenticates local callers by their peer credentials.

package apiserver

import (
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

// operatorGroup is the Unix group whose members may administer the agent. The Debian package
// creates it.
const operatorGroup = "cluster"

// peerCred identifies the local process that opened a connection.
type peerCred struct {
	uid           int
	name          string
	privileged    bool   // the agent's own user, or a member of operatorGroup
	confined      string // the task or container of the process; see supervise.Confined
	hiddenProcess bool   // the process or its confinement could not be determined
}

// mayBeOperator reports whether the user qualifies as an operator. For other users, the process is
// irrelevant.
func (p peerCred) mayBeOperator() bool { return p.uid == 0 || p.privileged }

// visitor classifies the caller. Root, the agent's user and members of operatorGroup are operators,
// unless they call from a task or a container.
func (cred peerCred) visitor() web.HostIdentity {
	visitor := web.HostIdentity{Standing: web.User, Name: cmp.Or(cred.name, strconv.Itoa(cred.uid))}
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

// connContext attaches the caller's identity to a connection's context. The lookup is lazy.
func (s *Server) connContext(ctx context.Context, conn net.Conn) context.Context {
	if ac, ok := conn.(*apiConn); ok {
		ctx, conn = context.WithValue(ctx, connKey{}, ac), ac.Conn
	}
	return web.WithHostIdentity(ctx, func() web.HostIdentity { return s.identify(conn) })
}

// identify determines who opened a connection. It looks up the process only if the user may be an
// operator.
func (s *Server) identify(conn net.Conn) web.HostIdentity {
	var cred peerCred
	var confinement func() (string, error)
	var err error
	switch conn := conn.(type) {
	case *net.UnixConn:
		var pid int
		cred.uid, pid, err = unixPeer(conn)
		confinement = func() (string, error) { return s.processConfinement(pid) }
	case *net.TCPConn:
		local, remote := conn.LocalAddr().(*net.TCPAddr), conn.RemoteAddr().(*net.TCPAddr)
		if !remote.IP.IsLoopback() {
			return web.RemoteIdentity(remote.String())
		}
		var inode uint32
		cred.uid, inode, err = socketOwner(remote, local)
		confinement = func() (string, error) { return s.socketConfinement(inode) }
	default:
		if conn.RemoteAddr().Network() == "pipe" { // in-memory connection
			return web.HostIdentity{Standing: web.Operator, Name: "agent"}
		}
		return web.HostIdentity{Standing: web.Remote}
	}
	if err != nil {
		s.cfg.Logger.Warn("cannot identify the caller; treating it as an unprivileged user", "err", err)
		return web.HostIdentity{Standing: web.User}
	}
	cred.name, cred.privileged = lookupUser(cred.uid)
	if cred.mayBeOperator() {
		cred.confined, err = confinement()
		cred.hiddenProcess = err != nil
	}
	return cred.visitor()
}

var errHiddenProcess = errors.New("the caller's process is not visible")

// processConfinement returns the task or container of a process; see supervise.Confined.
func (s *Server) processConfinement(pid int) (string, error) {
	if pid <= 0 { // the process is in a PID namespace that this one cannot see
		return "", errHiddenProcess
	}
	return supervise.Confined(pid, s.cfg.SupervisorPID)
}

// socketConfinement returns the task or container of the process that holds a TCP socket.
func (s *Server) socketConfinement(inode uint32) (string, error) {
	holder, ok := s.holders.find(inode)
	if !ok {
		return "", errHiddenProcess
	}
	confined, err := s.processConfinement(holder.pid)
	if !holder.isCurrent() {
		return "", errHiddenProcess
	}
	return confined, err
}

// lookupUser returns a user's name, and whether it is the agent's own user or a member of
// operatorGroup.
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

// operatorGID returns the ID of operatorGroup, if it exists. An unprivileged agent ignores the
// group unless it is a member.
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

// unixPeer returns the user and the process at the other end of a Unix socket (SO_PEERCRED).
func unixPeer(conn *net.UnixConn) (uid, pid int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	var peer *unix.Ucred
	var sockErr error
	err = raw.Control(func(fd uintptr) { peer, sockErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, sockErr); err != nil {
		return 0, 0, fmt.Errorf("get Unix socket peer credentials: %w", err)
	}
	return int(peer.Uid), int(peer.Pid), nil
}

// The sizes of the sock_diag(7) header, request and response in bytes, and the query timeout.
const (
	diagHeader, diagRequest, diagResponse = unix.SizeofNlMsghdr, 56, 72
	diagTimeout                           = time.Second
)

// socketOwner queries the kernel for the one socket with the given addresses in this network
// namespace. Libraries offer only a filtered dump, whose cost grows with the number of sockets on
// the host.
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
	binary.NativeEndian.PutUint32(payload[4:], ^uint32(0)) // any state
	binary.BigEndian.PutUint16(payload[8:], uint16(local.Port))
	binary.BigEndian.PutUint16(payload[10:], uint16(remote.Port))
	copy(payload[12:28], from)
	copy(payload[28:44], to)
	binary.NativeEndian.PutUint64(payload[48:], ^uint64(0)) // any cookie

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
	if err == nil && (n < diagHeader+diagResponse || binary.BigEndian.Uint16(msg[6:]) != uint16(remote.Port)) { // the kernel may return a listener, which has no remote port
		err = unix.ENOENT
	}
	if err != nil {
		return 0, 0, fmt.Errorf("query the owner of the socket at %s: %w", local, err)
	}
	return int(binary.NativeEndian.Uint32(msg[64:])), binary.NativeEndian.Uint32(msg[68:]), nil
}
