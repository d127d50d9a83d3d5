//go:build linux

// This file captures a guest's traffic on the simulated LAN.

package hosts

import (
	"bytes"
	"encoding/binary"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
)

// capture searches the frames between a guest and the LAN for a text.
type capture struct {
	matches     atomic.Int64 // frames that contain the text
	tunnelBytes atomic.Int64 // in WireGuard's datagrams
}

// startCapture captures until the test ends.
func (c *storageCluster) startCapture(g *guest, text string) *capture {
	c.t.Helper()
	var socket *os.File
	c.check(g.Link.Do(func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		fd, err := syscall.Socket(syscall.AF_PACKET, syscall.SOCK_RAW|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		socket = os.NewFile(uintptr(fd), "capture")
		if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_RCVBUFFORCE, 64<<20); err != nil { // so that no frame is dropped
			return err
		}
		all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, syscall.ETH_P_ALL))
		return syscall.Bind(fd, &syscall.SockaddrLinklayer{Protocol: all, Ifindex: eth0.Index})
	}))
	result := new(capture)
	var reader sync.WaitGroup
	c.t.Cleanup(func() { socket.Close(); reader.Wait() })
	reader.Go(func() {
		for buffer := make([]byte, 1<<16); ; {
			n, err := socket.Read(buffer)
			if err != nil {
				return
			}
			if bytes.Contains(buffer[:n], []byte(text)) {
				result.matches.Add(1)
			}
			if isWireGuard(buffer[:n]) {
				result.tunnelBytes.Add(int64(n))
			}
		}
	})
	return result
}

// isWireGuard reports whether an Ethernet frame has an IPv4 datagram for the tunnel's port.
func isWireGuard(frame []byte) bool {
	const etherType, protocol, destinationPort, tunnelPort = 12, 23, 36, 4649
	return len(frame) > destinationPort+2 && binary.BigEndian.Uint16(frame[etherType:]) == syscall.ETH_P_IP &&
		frame[protocol] == syscall.IPPROTO_UDP && binary.BigEndian.Uint16(frame[destinationPort:]) == tunnelPort
}
