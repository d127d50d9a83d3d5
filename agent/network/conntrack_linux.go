package network

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// conntrackFilter restricts what the kernel tells of the connections that it remembers, which may be hundreds of thousands: to a family, and there by one thing
// at most. Old kernels tell the whole family whatever is asked. By addresses of IPv6 it cannot be asked: many kernels then tell all but those.
type conntrackFilter struct {
	family            uint8
	origSrc, replySrc netip.Addr // of IPv4: who sent the first packet; who answers it
	udpDstPort        uint16     // to which datagrams went
}

// Attributes of messages about connections, and of their filter.
const (
	ctaFilter, ctaFilterOrig, ctaFilterReply    = 25, 1, 2
	filterSource, filterProtocol, filterDstPort = 1 << 0, 1 << 3, 1 << 5
)

// conntrackEntry is a connection, or datagrams between two ports, as the kernel remembers it.
type conntrackEntry struct {
	conntrackFlow
	established bool   // a connection that was accepted, and not closed: what is closed may begin anew, and goes the old way then
	keyAttrs    []byte // attributes by which the kernel finds it
}

// dumpConntrack calls f for all that are selected.
func dumpConntrack(s conntrackFilter, fn func(conntrackEntry)) error {
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: s.family, Version: nl.NFNETLINK_V0})
	filter, err := s.encode()
	if err != nil {
		return err
	}
	request.AddRawData(filter)
	var parseErr error
	err = request.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(message []byte) bool {
		entry, err := parseConntrackEntry(message)
		if err != nil {
			parseErr = err
			return false
		}
		fn(entry)
		return true
	})
	if err == nil {
		err = parseErr
	}
	return err
}

// delete has the kernel forget one. One that has gone by itself is no error.
func (e conntrackEntry) delete(family uint8) error {
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
	request.AddRawData(e.keyAttrs)
	if _, err := request.Execute(unix.NETLINK_NETFILTER, 0); err != nil && err != unix.ENOENT {
		return err
	}
	return nil
}

func (f conntrackFilter) encode() ([]byte, error) {
	e := netlink.NewAttributeEncoder()
	e.ByteOrder = binary.BigEndian
	source := func(a netip.Addr) func(*netlink.AttributeEncoder) error {
		return func(e *netlink.AttributeEncoder) error {
			e.Nested(nl.CTA_TUPLE_IP, func(e *netlink.AttributeEncoder) error { e.Bytes(nl.CTA_IP_V4_SRC, a.AsSlice()); return nil })
			return nil
		}
	}
	orig, reply := uint32(0), uint32(0)
	switch {
	case f.origSrc.IsValid():
		orig = filterSource
		e.Nested(nl.CTA_TUPLE_ORIG, source(f.origSrc))
	case f.replySrc.IsValid():
		reply = filterSource
		e.Nested(nl.CTA_TUPLE_REPLY, source(f.replySrc))
	case f.udpDstPort == 0:
		return nil, nil
	default:
		orig = filterProtocol | filterDstPort
		e.Nested(nl.CTA_TUPLE_ORIG, func(e *netlink.AttributeEncoder) error {
			e.Nested(nl.CTA_TUPLE_PROTO, func(e *netlink.AttributeEncoder) error {
				e.ByteOrder = binary.BigEndian
				e.Uint8(nl.CTA_PROTO_NUM, unix.IPPROTO_UDP)
				e.Uint16(nl.CTA_PROTO_DST_PORT, f.udpDstPort)
				return nil
			})
			return nil
		})
	}
	e.Nested(ctaFilter, func(e *netlink.AttributeEncoder) error {
		e.ByteOrder = binary.NativeEndian
		e.Uint32(ctaFilterOrig, orig)
		e.Uint32(ctaFilterReply, reply)
		return nil
	})
	return e.Encode()
}

// parseConntrackEntry reads a message of the kernel about a connection.
func parseConntrackEntry(message []byte) (r conntrackEntry, err error) {
	if len(message) < 4 {
		return r, fmt.Errorf("read conntrack entry: %d bytes", len(message))
	}
	all, err := netlink.UnmarshalAttributes(message[4:])
	if err != nil {
		return r, fmt.Errorf("read conntrack entry: %w", err)
	}
	var names []netlink.Attribute
	for _, a := range all {
		switch a.Type &^ (unix.NLA_F_NESTED | unix.NLA_F_NET_BYTEORDER) {
		case nl.CTA_TUPLE_ORIG:
			r.protocol, r.from, r.to, err = parseTuple(a.Data)
		case nl.CTA_TUPLE_REPLY:
			// It is named by who answers. When a caller uses the same port again, the new connection has the old one's first packet, and often its ID,
			// which is made of that and of a place in memory.
			_, r.replySrc, _, err = parseTuple(a.Data)
			names = append(names, a)
		case nl.CTA_ID, nl.CTA_ZONE:
			names = append(names, a)
		case nl.CTA_PROTOINFO: // of TCP: the state is the first of its attributes
			if len(a.Data) > 8 {
				r.established = a.Data[8] >= nl.TCP_CONNTRACK_SYN_RECV && a.Data[8] <= nl.TCP_CONNTRACK_LAST_ACK
			}
		}
		if err != nil {
			return r, fmt.Errorf("read conntrack entry: %w", err)
		}
	}
	r.keyAttrs, err = netlink.MarshalAttributes(names)
	return r, err
}

// parseTuple are the two of a connection in one direction.
func parseTuple(tuple []byte) (protocol uint8, from, to netip.AddrPort, err error) {
	var addresses [2]netip.Addr
	var ports [2]uint16
	parts, err := netlink.UnmarshalAttributes(tuple)
	for _, part := range parts {
		kind := part.Type &^ unix.NLA_F_NESTED
		inner, parseErr := netlink.UnmarshalAttributes(part.Data)
		if parseErr != nil {
			return 0, from, to, parseErr
		}
		for _, a := range inner {
			switch {
			case kind == nl.CTA_TUPLE_IP && (a.Type == nl.CTA_IP_V4_SRC || a.Type == nl.CTA_IP_V6_SRC):
				addresses[0], _ = netip.AddrFromSlice(a.Data)
			case kind == nl.CTA_TUPLE_IP:
				addresses[1], _ = netip.AddrFromSlice(a.Data)
			case kind == nl.CTA_TUPLE_PROTO && a.Type == nl.CTA_PROTO_NUM && len(a.Data) == 1:
				protocol = a.Data[0]
			case kind == nl.CTA_TUPLE_PROTO && a.Type == nl.CTA_PROTO_SRC_PORT && len(a.Data) == 2:
				ports[0] = binary.BigEndian.Uint16(a.Data)
			case kind == nl.CTA_TUPLE_PROTO && a.Type == nl.CTA_PROTO_DST_PORT && len(a.Data) == 2:
				ports[1] = binary.BigEndian.Uint16(a.Data)
			}
		}
	}
	return protocol, netip.AddrPortFrom(addresses[0], ports[0]), netip.AddrPortFrom(addresses[1], ports[1]), err
}
