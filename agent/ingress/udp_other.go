//go:build !linux

package ingress

import "net"

// readDatagram waits for a datagram and passes it to take.
func readDatagram(c *net.UDPConn, take func([]byte)) error {
	b := datagramBuffers.Get().(*[maxDatagramSize]byte)
	defer datagramBuffers.Put(b)
	n, err := c.Read(b[:])
	if err == nil {
		take(b[:n])
	}
	return err
}
