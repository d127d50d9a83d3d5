package ingress

import (
	"net"
	"syscall"
)

// readDatagram waits for a datagram and passes it to take. It holds no buffer while it waits.
func readDatagram(c *net.UDPConn, take func([]byte)) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Read(func(fd uintptr) (done bool) {
		b := datagramBuffers.Get().(*[maxDatagramSize]byte)
		defer datagramBuffers.Put(b)
		n, err := syscall.Read(int(fd), b[:])
		switch err {
		case syscall.EAGAIN, syscall.EINTR:
			return false
		case nil:
			take(b[:n])
		}
		failed = err
		return true
	})
	if err != nil {
		return err
	}
	return failed
}
