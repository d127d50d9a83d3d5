// This file sends and receives the ICMP probes for path MTU discovery.

package tunnel

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// prober sends probes through the tunnel as ICMP echo requests. Replies stay in the socket until
// they are read. It never blocks.
type prober struct {
	socket int
	id     int // ICMP echo ID that identifies our replies
	icmpFamily
}

// icmpFamily holds the parameters that differ between IPv4 and IPv6.
type icmpFamily struct {
	family, protocol int
	request, reply   icmp.Type
	headerLen        int     // IP header length in bytes
	noFragment       sockopt // sends packets unfragmented, regardless of the route's MTU
}

// sockopt is a socket option and its value.
type sockopt struct{ level, name, value int }

var (
	icmpV4 = icmpFamily{unix.AF_INET, unix.IPPROTO_ICMP, ipv4.ICMPTypeEcho, ipv4.ICMPTypeEchoReply, ipv4.HeaderLen,
		sockopt{unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE}}
	icmpV6 = icmpFamily{unix.AF_INET6, unix.IPPROTO_ICMPV6, ipv6.ICMPTypeEchoRequest, ipv6.ICMPTypeEchoReply, ipv6.HeaderLen,
		sockopt{unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE}}
)

const (
	echoHeaderLen = 8
	// maxRepliesPerRound limits the packets read in one round. It is many times the number sent.
	maxRepliesPerRound = 1024
)

// openProber opens a prober for the address family of sample. It binds to the interface, so probes
// use the tunnel even if a host network overlaps.
func openProber(link string, sample netip.Addr) (*prober, error) {
	p := &prober{id: rand.N(1 << 16), icmpFamily: icmpV4}
	if sample.Is6() {
		p.icmpFamily = icmpV6
	}
	var err error
	if p.socket, err = unix.Socket(p.family, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, p.protocol); err != nil {
		return nil, fmt.Errorf("open ICMP socket: %w", err)
	}
	if err := errors.Join(unix.BindToDevice(p.socket, link), unix.SetsockoptInt(p.socket, p.noFragment.level, p.noFragment.name, p.noFragment.value)); err != nil {
		p.close()
		return nil, fmt.Errorf("set up ICMP socket: %w", err)
	}
	for _, buffer := range []int{unix.SO_RCVBUFFORCE, unix.SO_SNDBUFFORCE} {
		unix.SetsockoptInt(p.socket, unix.SOL_SOCKET, buffer, 1<<19) // if this is not permitted, some probes are lost and sent again
	}
	return p, nil
}

// send sends the probes. A probe that cannot be sent counts as lost.
func (p *prober) send(all []probe) {
	for _, one := range all {
		message := icmp.Message{Type: p.request, Body: &icmp.Echo{ID: p.id, Seq: one.size, Data: make([]byte, one.size-p.headerLen-echoHeaderLen)}}
		var to unix.Sockaddr = &unix.SockaddrInet6{Addr: one.peer.As16()}
		if one.peer.Is4() {
			to = &unix.SockaddrInet4{Addr: one.peer.As4()}
		}
		if packet, err := message.Marshal(nil); err == nil { // the kernel computes the ICMPv6 checksum
			unix.Sendto(p.socket, packet, 0, to)
		}
	}
}

// readReplies returns the probes that were echoed since the last call.
func (p *prober) readReplies() (all []probe) {
	buffer := make([]byte, 2*MTU)
	for range maxRepliesPerRound {
		n, from, err := unix.Recvfrom(p.socket, buffer, 0)
		if err != nil {
			break
		}
		packet, peer := buffer[:n], netip.Addr{}
		switch from := from.(type) {
		case *unix.SockaddrInet4: // includes the IP header
			packet, peer = packet[min(n, p.headerLen):], netip.AddrFrom4(from.Addr)
		case *unix.SockaddrInet6:
			peer = netip.AddrFrom16(from.Addr)
		}
		if size, is := p.parseReply(packet); is {
			all = append(all, probe{peer, size})
		}
	}
	return all
}

// parseReply returns the size of the probe that a packet answers, or false if it is not a reply to
// this prober.
func (p *prober) parseReply(packet []byte) (size int, is bool) {
	message, err := icmp.ParseMessage(p.protocol, packet)
	if err != nil || message.Type != p.reply {
		return 0, false
	}
	size = p.headerLen + len(packet)
	echo, is := message.Body.(*icmp.Echo)
	return size, is && echo.ID == p.id && echo.Seq == size && MinMTU <= size && size <= MTU && size%fineStep == 0
}

func (p *prober) close() { unix.Close(p.socket) }
