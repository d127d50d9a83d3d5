// This file lists and deletes conntrack entries over netlink.

package network

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// conntrackFilter restricts a dump of the conntrack table, which can have hundreds of thousands of
// entries, to one address family and at most one other field. Old kernels ignore the filter and
// return the whole family. IPv6 addresses cannot be used: many kernels invert that match.
type conntrackFilter struct {
	family            uint8
	origSrc, replySrc netip.Addr // IPv4 only: source in the original and in the reply direction
	udpDstPort        uint16
}

// Netlink attributes and flags of conntrack filters.
const (
	ctaFilter, ctaFilterOrig, ctaFilterReply    = 25, 1, 2
	filterSource, filterProtocol, filterDstPort = 1 << 0, 1 << 3, 1 << 5
)

// conntrackEntry is the kernel's entry for a TCP connection or UDP flow.
type conntrackEntry struct {
	conntrackFlow
	established bool   // accepted and not closed; a closed entry can be reused, with its old NAT mapping
	keyAttrs    []byte // attributes that identify the entry to the kernel
}

// dumpConntrack calls fn for each entry that matches the filter.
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

// delete removes the entry from the kernel. An entry that is already gone is not an error.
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

// parseConntrackEntry parses a conntrack netlink message.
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
			// Identify the entry by its reply tuple. When a caller reuses a port, the new
			// connection has the same original tuple, and often the same ID, which is derived from
			// that tuple and a memory address.
			_, r.replySrc, r.replyDst, err = parseTuple(a.Data)
			names = append(names, a)
		case nl.CTA_ID, nl.CTA_ZONE:
			names = append(names, a)
		case nl.CTA_PROTOINFO: // for TCP, the state is the first nested attribute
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

// parseTuple parses the protocol, source and destination of one direction of a connection.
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
