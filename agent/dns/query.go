// This file parses DNS queries.

package dns

import (
	"context"
	"encoding/binary"

	"github.com/miekg/dns"
)

const (
	headerSize = 12
	maxName    = 255 // in wire form (RFC 1035)
	maxLabel   = 63

	bitResponse           = 1 << 15
	bitAuthoritative      = 1 << 10
	bitTruncated          = 1 << 9
	bitRecursionDesired   = 1 << 8
	bitRecursionAvailable = 1 << 7
	bitCheckingDisabled   = 1 << 4
	opcodeMask            = 0xf << 11

	bitDNSSEC = 1 << 15 // in the TTL field of an OPT record

	// maxAdditionalRecords limits the additional records in a query.
	maxAdditionalRecords = 8
)

// query is a parsed DNS query with one question.
type query struct {
	id      uint16
	flags   uint16 // as received
	name    []byte // in wire form with the original case; aliases the packet
	qtype   uint16
	class   uint16
	edns    bool
	dnssec  bool
	version uint8  // EDNS version
	size    uint16 // the client's maximum UDP size; 512 without EDNS

	wait   func(context.Context) // set if the answer must wait; see NamespaceFunc
	target string                // set if the name is an alias for this one
}

// parseQuery parses a packet. A nonzero rcode must be returned as an error response. ok is false if
// the packet is not a query and must be dropped, because responding could cause a loop.
func parseQuery(packet []byte) (q query, rcode int, ok bool) {
	if len(packet) < headerSize {
		return q, 0, false
	}
	q.id = binary.BigEndian.Uint16(packet)
	q.flags = binary.BigEndian.Uint16(packet[2:])
	q.size = dns.MinMsgSize
	if q.flags&bitResponse != 0 {
		return q, 0, false
	}
	if q.flags&opcodeMask != 0 {
		return q, dns.RcodeNotImplemented, true
	}
	answers, authority, extra := binary.BigEndian.Uint16(packet[6:]), binary.BigEndian.Uint16(packet[8:]), binary.BigEndian.Uint16(packet[10:])
	if binary.BigEndian.Uint16(packet[4:]) != 1 || answers != 0 || authority != 0 || extra > maxAdditionalRecords {
		return q, dns.RcodeFormatError, true
	}
	end := nameEnd(packet, headerSize)
	if end < 0 || len(packet) < end+4 {
		return q, dns.RcodeFormatError, true
	}
	q.name = packet[headerSize:end]
	q.qtype = binary.BigEndian.Uint16(packet[end:])
	q.class = binary.BigEndian.Uint16(packet[end+2:])
	rest := packet[end+4:]
	for range extra {
		if rest = q.parseAdditional(rest); rest == nil {
			return q, dns.RcodeFormatError, true
		}
	}
	return q, 0, true
}

// nameEnd returns the end offset of the name that starts at the given offset, or -1 if it is
// invalid. Questions cannot contain compression pointers.
func nameEnd(packet []byte, at int) int {
	from := at
	for at < len(packet) && at-from < maxName {
		n := int(packet[at])
		at++
		if n == 0 {
			return at
		}
		if n > maxLabel {
			return -1
		}
		at += n
	}
	return -1
}

// parseAdditional parses one additional record and returns the remaining data. It returns nil for
// an invalid record or a second OPT record.
func (q *query) parseAdditional(data []byte) []byte {
	at := 0
	if len(data) > 1 && data[0]&0xc0 == 0xc0 {
		at = 2
	} else if at = nameEnd(data, 0); at < 0 {
		return nil
	}
	if len(data) < at+10 {
		return nil
	}
	end := at + 10 + int(binary.BigEndian.Uint16(data[at+8:]))
	if len(data) < end {
		return nil
	}
	if binary.BigEndian.Uint16(data[at:]) == dns.TypeOPT {
		if q.edns || at != 1 {
			return nil
		}
		q.edns = true
		q.size = max(dns.MinMsgSize, binary.BigEndian.Uint16(data[at+2:]))
		q.version = data[at+5]
		q.dnssec = binary.BigEndian.Uint16(data[at+6:])&bitDNSSEC != 0
	}
	return data[end:len(data):len(data)]
}

// appendLower appends the name with ASCII letters in lower case. Label lengths are below 'A' and so
// stay unchanged.
func appendLower(to, name []byte) []byte {
	for _, c := range name {
		if c-'A' < 26 {
			c += 'a' - 'A'
		}
		to = append(to, c)
	}
	return to
}

// splitLabels splits a valid name in wire form into its labels.
func splitLabels(name []byte) []string {
	var all []string
	for len(name) > 0 && name[0] != 0 {
		n := int(name[0])
		all = append(all, string(name[1:1+n]))
		name = name[1+n:]
	}
	return all
}

// appendName appends the labels in wire form, without the terminating zero. It returns false if
// they do not form a valid name.
func appendName(to []byte, all ...string) ([]byte, bool) {
	size := 1
	for _, label := range all {
		size += 1 + len(label)
		if len(label) == 0 || len(label) > maxLabel || size > maxName {
			return to, false
		}
	}
	for _, label := range all {
		to = append(to, byte(len(label)))
		to = append(to, label...)
	}
	return to, true
}
