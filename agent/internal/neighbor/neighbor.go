// Package neighbor builds and parses ARP and IPv6 neighbor discovery (NDP) frames.
package neighbor

import (
	"encoding/binary"
	"net/netip"
)

// Constants for Ethernet, ARP (RFC 826) and neighbor discovery (RFC 4861).
const (
	EtherARP, EtherIPv6           = 0x0806, 0x86dd
	arpRequest, arpReply          = 1, 2
	ICMPv6                        = 58
	Solicitation, Advertisement   = 135, 136
	EtherHeaderLen, IPv6HeaderLen = 14, 40
)

var broadcastMAC = [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// ProbeFrame returns a probe for the address with an unspecified sender, so that it updates no
// neighbor cache. An IPv4 probe is unicast to the MAC address to, unless that is zero.
func ProbeFrame(address netip.Addr, own, to [6]byte) []byte {
	if address.Is4() {
		if to == ([6]byte{}) {
			to = broadcastMAC
		}
		return arpFrame(arpRequest, to, own, netip.IPv4Unspecified(), [6]byte{}, address)
	}
	target := address.As16()
	group := netip.AddrFrom16([16]byte{0xff, 0x02, 11: 1, 12: 0xff, 13: target[13], 14: target[14], 15: target[15]})
	return ndpFrame(own, netip.IPv6Unspecified(), group, append([]byte{Solicitation, 0, 0, 0, 0, 0, 0, 0}, target[:]...))
}

// AnnounceFrame returns a gratuitous ARP or unsolicited neighbor advertisement that maps the
// address to own.
func AnnounceFrame(address netip.Addr, own [6]byte) []byte {
	if address.Is4() {
		return arpFrame(arpRequest, broadcastMAC, own, address, [6]byte{}, address)
	}
	target := address.As16()
	body := append([]byte{Advertisement, 0, 0, 0, 0x20, 0, 0, 0}, target[:]...) // 0x20 is the override flag
	body = append(append(body, 2, 1), own[:]...)
	return ndpFrame(own, address, netip.IPv6LinkLocalAllNodes(), body)
}

func arpFrame(operation uint16, to, from [6]byte, sender netip.Addr, target [6]byte, asked netip.Addr) []byte {
	b := append(append(make([]byte, 0, 60), to[:]...), from[:]...)
	b = binary.BigEndian.AppendUint16(b, EtherARP)
	b = append(b, 0, 1, 8, 0, 6, 4)
	b = binary.BigEndian.AppendUint16(b, operation)
	b = append(append(b, from[:]...), sender.AsSlice()...)
	b = append(append(b, target[:]...), asked.AsSlice()...)
	return b[:60] // pad to the minimum frame size
}

func ndpFrame(own [6]byte, from, to netip.Addr, body []byte) []byte {
	group := to.As16()
	b := append(append(make([]byte, 0, 90), 0x33, 0x33), group[12:]...)
	b = append(b, own[:]...)
	b = binary.BigEndian.AppendUint16(b, EtherIPv6)
	b = append(b, 0x60, 0, 0, 0)
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	b = append(b, ICMPv6, 255)
	b = append(append(b, from.AsSlice()...), to.AsSlice()...)
	b = append(b, body...)
	sum := uint32(len(body)) + ICMPv6
	for i := EtherHeaderLen + 8; i < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum>>16 > 0 {
		sum = sum&0xffff + sum>>16
	}
	binary.BigEndian.PutUint16(b[EtherHeaderLen+IPv6HeaderLen+2:], ^uint16(sum))
	return b
}

// ParseClaim returns the MAC address that claims the address in a frame, or zero if the frame makes
// no such claim.
func ParseClaim(frame []byte, address netip.Addr) (from [6]byte) {
	if len(frame) < EtherHeaderLen+28 {
		return [6]byte{}
	}
	kind, rest := binary.BigEndian.Uint16(frame[12:]), frame[EtherHeaderLen:]
	if address.Is4() {
		if kind == EtherARP && binary.BigEndian.Uint16(rest) == 1 && binary.BigEndian.Uint16(rest[2:]) == 0x0800 && netip.AddrFrom4([4]byte(rest[14:])) == address {
			return [6]byte(rest[8:])
		}
		return [6]byte{}
	}
	if kind != EtherIPv6 || len(rest) < IPv6HeaderLen+24 || rest[6] != ICMPv6 || rest[7] != 255 {
		return [6]byte{}
	}
	body := rest[IPv6HeaderLen:]
	if body[0] == Advertisement && netip.AddrFrom16([16]byte(body[8:])) == address || body[0] == Solicitation && netip.AddrFrom16([16]byte(rest[8:])) == address {
		return [6]byte(frame[6:])
	}
	return [6]byte{}
}
