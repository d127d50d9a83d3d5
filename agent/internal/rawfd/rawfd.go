// Package rawfd makes system calls on the file descriptor of an open socket or file.
package rawfd

import "syscall"

// Do calls op with the descriptor, which stays open until op returns.
func Do(conn syscall.Conn, op func(fd int) error) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	return Control(raw, op)
}

// Control is Do for a raw connection, as dialers and listeners pass it.
func Control(raw syscall.RawConn, op func(fd int) error) error {
	var opErr error
	if err := raw.Control(func(fd uintptr) { opErr = op(int(fd)) }); err != nil {
		return err
	}
	return opErr
}
