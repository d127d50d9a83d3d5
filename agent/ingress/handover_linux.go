package ingress

import (
	"bytes"
	"errors"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxSockets is the kernel's limit for file descriptors in one message.
const maxSockets = 253

// sendSockets sends a line, with the sockets attached to its first bytes (SCM_RIGHTS).
func sendSockets(to *net.UnixConn, line []byte, all []socket) error {
	if len(all) > maxSockets {
		return errors.New("too many ports")
	}
	var files []int
	defer func() {
		for _, file := range files {
			unix.Close(file)
		}
	}()
	for _, s := range all {
		raw, err := s.(syscall.Conn).SyscallConn()
		if err != nil {
			return err
		}
		var file int
		var failed error
		if err := raw.Control(func(fd uintptr) { file, failed = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || failed != nil {
			return errors.Join(err, failed)
		}
		files = append(files, file)
	}
	n, _, err := to.WriteMsgUnix(line, unix.UnixRights(files...), nil)
	if err == nil && n < len(line) {
		_, err = to.Write(line[n:])
	}
	return err
}

// receiveSockets receives what sendSockets sent.
func receiveSockets(from *net.UnixConn) (line []byte, all []socket, err error) {
	b, rights := make([]byte, 64<<10), make([]byte, unix.CmsgSpace(maxSockets*4))
	for !bytes.HasSuffix(line, []byte("\n")) {
		n, oobLen, _, _, err := from.ReadMsgUnix(b, rights)
		if n == 0 || err != nil {
			return nil, nil, errors.Join(errors.New("no response"), err)
		}
		line = append(line, b[:n]...)
		messages, err := unix.ParseSocketControlMessage(rights[:oobLen])
		if err != nil {
			return nil, nil, err
		}
		for _, m := range messages {
			files, err := unix.ParseUnixRights(&m)
			if err != nil {
				return nil, nil, err
			}
			for _, file := range files {
				s, err := openSocket(file)
				if err != nil {
					return nil, nil, err
				}
				all = append(all, s)
			}
		}
	}
	return line, all, nil
}

// openSocket converts a file descriptor to a socket, and takes ownership of it.
func openSocket(file int) (socket, error) {
	unix.CloseOnExec(file)
	f := os.NewFile(uintptr(file), "ingress")
	defer f.Close()
	if kind, err := unix.GetsockoptInt(file, unix.SOL_SOCKET, unix.SO_TYPE); err != nil || kind == unix.SOCK_STREAM {
		listener, err := net.FileListener(f)
		if err != nil {
			return nil, err
		}
		return listener.(*net.TCPListener), nil
	}
	packets, err := net.FilePacketConn(f)
	if err != nil {
		return nil, err
	}
	return packets.(*net.UDPConn), nil
}
