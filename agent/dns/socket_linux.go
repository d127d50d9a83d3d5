// This file implements batched UDP sockets for Linux.

package dns

import (
	"context"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/rawfd"
)

// receiveBuffer is the kernel buffer size per socket. It holds a few thousand queries, or a
// fraction of a second.
const receiveBuffer = 2 << 20

// listenPackets opens several sockets on one address with SO_REUSEPORT. The kernel spreads clients
// across them.
func listenPackets(address string, readers int) ([]net.PacketConn, error) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return rawfd.Control(c, func(fd int) error {
			err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)
			// Queries wait in this buffer while the host is busy. Without privileges, the system
			// limit applies.
			if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, receiveBuffer) != nil {
				_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, receiveBuffer)
			}
			return err
		})
	}}
	var all []net.PacketConn
	for range readers {
		conn, err := config.ListenPacket(context.Background(), "udp", address)
		if err != nil {
			for _, open := range all {
				open.Close()
			}
			return nil, err
		}
		all = append(all, conn)
	}
	return all, nil
}

// batchUDP is a UDP socket that uses recvmmsg and sendmmsg.
type batchUDP struct {
	conn  *net.UDPConn
	batch interface {
		ReadBatch(ms []message, flags int) (int, error)
		WriteBatch(ms []message, flags int) (int, error)
	}
}

func (b batchUDP) read(ms []message) (int, error)  { return b.batch.ReadBatch(ms, 0) }
func (b batchUDP) write(ms []message) (int, error) { return b.batch.WriteBatch(ms, 0) }
func (b batchUDP) stopReading()                    { plainConn{b.conn}.stopReading() }
func (b batchUDP) close() error                    { return b.conn.Close() }

func (b batchUDP) writeOne(m message) error {
	_, _, err := b.conn.WriteMsgUDP(m.Buffers[0], m.OOB, m.Addr.(*net.UDPAddr))
	return err
}

// newBatchConn wraps a socket. A wildcard socket is set to report each packet's destination
// address, because the response must come from it.
func newBatchConn(conn net.PacketConn) batchConn {
	udp, ok := conn.(*net.UDPConn)
	if !ok {
		return plainConn{conn}
	}
	at := udp.LocalAddr().(*net.UDPAddr).AddrPort().Addr()
	if at.Unmap().Is4() {
		c := ipv4.NewPacketConn(udp)
		if at.IsUnspecified() {
			_ = c.SetControlMessage(ipv4.FlagDst, true)
		}
		return batchUDP{udp, c}
	}
	c := ipv6.NewPacketConn(udp)
	if at.IsUnspecified() {
		_ = c.SetControlMessage(ipv6.FlagDst, true)
	}
	return batchUDP{udp, c}
}

// replyControlMessage converts a received control message, in place, into one that sends the
// response from the address that the query arrived at. Routing picks the interface, except for
// link-local addresses.
func replyControlMessage(oob []byte) []byte {
	data := unix.CmsgLen(0)
	if len(oob) < data {
		return nil
	}
	header, content, _, err := unix.ParseOneSocketControlMessage(oob)
	switch {
	case err != nil:
		return nil
	case header.Level == unix.IPPROTO_IP && header.Type == unix.IP_PKTINFO && len(content) == unix.SizeofInet4Pktinfo:
		clear(content[:4])
		return oob[:data+len(content)]
	case header.Level == unix.IPPROTO_IPV6 && header.Type == unix.IPV6_PKTINFO && len(content) == unix.SizeofInet6Pktinfo:
		if a, _ := netip.AddrFromSlice(content[:16]); !a.IsLinkLocalUnicast() {
			clear(content[16:])
		}
		return oob[:data+len(content)]
	}
	return nil
}
