// This file encodes DNS responses.

package dns

import (
	"encoding/binary"
	"net/netip"

	"github.com/miekg/dns"
)

// maxUDPSize limits our UDP responses, whatever the client advertises. This size avoids
// fragmentation.
const maxUDPSize = 1232

// optRecordSize is the length of an OPT record without options.
const optRecordSize = 11

// packedAnswer is the immutable, encoded answer to a question. Its records point to the name in the
// question section, which preserves the client's letter case.
type packedAnswer struct {
	rcode     int
	numLocal  int // number of leading answer records for endpoints on this node
	answers   section
	authority section
	extra     section // omitted without setting TC if it does not fit
	target    string  // if set, the answer is incomplete: the name is an alias for this one
}

// section is a sequence of encoded records.
type section struct {
	data []byte
	ends []int // end offset of each record
}

func (s *section) offset(i int) int {
	if i == 0 {
		return 0
	}
	return s.ends[i-1]
}

// beginRecord starts a record after its owner name has been written. finishRecord completes it.
func (s *section) beginRecord(qtype uint16, ttl uint32) {
	s.data = binary.BigEndian.AppendUint16(s.data, qtype)
	s.data = binary.BigEndian.AppendUint16(s.data, dns.ClassINET)
	s.data = binary.BigEndian.AppendUint32(s.data, ttl)
	s.data = append(s.data, 0, 0)
}

// finishRecord completes the record whose data starts at the offset content.
func (s *section) finishRecord(content int) {
	binary.BigEndian.PutUint16(s.data[content-2:], uint16(len(s.data)-content))
	s.ends = append(s.ends, len(s.data))
}

// appendOwner appends a compression pointer to the question's name.
func (s *section) appendOwner() { s.data = append(s.data, 0xc0, headerSize) }

// add appends a record for the question's name.
func (s *section) add(qtype uint16, ttl uint32, content ...byte) {
	s.appendOwner()
	s.addAfterOwner(qtype, ttl, content)
}

// addAfterOwner appends a record whose owner name has already been written.
func (s *section) addAfterOwner(qtype uint16, ttl uint32, content []byte) {
	s.beginRecord(qtype, ttl)
	at := len(s.data)
	s.data = append(s.data, content...)
	s.finishRecord(at)
}

// addressType returns the record type for an address: A or AAAA.
func addressType(a netip.Addr) uint16 {
	if a.Is4() {
		return dns.TypeA
	}
	return dns.TypeAAAA
}

// writeOptions holds the per-response parameters of packedAnswer.write.
type writeOptions struct {
	limit     int    // maximum packet length
	rotation  uint32 // selects the first record
	recursion bool   // the client may query external names
}

// write appends the response to q. Records that do not fit are omitted, and the TC bit is set.
func (a *packedAnswer) write(out []byte, q *query, w writeOptions) []byte {
	start := len(out)
	flags := bitResponse | bitAuthoritative | q.flags&(bitRecursionDesired|bitCheckingDisabled) | uint16(a.rcode)
	if w.recursion {
		flags |= bitRecursionAvailable
	}
	out = appendHeader(out, q, flags)
	end := start + w.limit
	if q.edns {
		end -= optRecordSize
	}
	own := min(a.numLocal, len(a.answers.ends))
	out, n := a.answers.appendRotated(out, end, 0, own, w.rotation)
	out, m := a.answers.appendRotated(out, end, own, len(a.answers.ends), w.rotation)
	count := n + m
	truncated := count < len(a.answers.ends)
	authority, extra := 0, 0
	if !truncated {
		out, authority = a.authority.appendRotated(out, end, 0, len(a.authority.ends), 0)
		truncated = authority < len(a.authority.ends)
		out, extra = a.extra.appendRotated(out, end, 0, len(a.extra.ends), 0)
	}
	if truncated {
		out[start+2] |= bitTruncated >> 8
	}
	if q.edns {
		out = q.appendOPT(out, 0)
		extra++
	}
	binary.BigEndian.PutUint16(out[start+6:], uint16(count))
	binary.BigEndian.PutUint16(out[start+8:], uint16(authority))
	binary.BigEndian.PutUint16(out[start+10:], uint16(extra))
	return out
}

// appendRotated appends records lo to hi, rotated by rotation, without growing out beyond end. It
// also returns the number appended.
func (s *section) appendRotated(out []byte, end, lo, hi int, rotation uint32) ([]byte, int) {
	n := hi - lo
	if n <= 0 {
		return out, 0
	}
	first := lo + int(rotation%uint32(n))
	from, middle, to := s.offset(lo), s.offset(first), s.offset(hi)
	if len(out)+to-from <= end {
		out = append(out, s.data[middle:to]...)
		return append(out, s.data[from:middle]...), n
	}
	for i := range n {
		at := lo + (first-lo+i)%n
		record := s.data[s.offset(at):s.ends[at]]
		if len(out)+len(record) > end {
			return out, i
		}
		out = append(out, record...)
	}
	return out, n
}

// appendHeader appends the header and the question, if there is one.
func appendHeader(out []byte, q *query, flags uint16) []byte {
	out = binary.BigEndian.AppendUint16(out, q.id)
	out = binary.BigEndian.AppendUint16(out, flags)
	if len(q.name) == 0 {
		return append(out, 0, 0, 0, 0, 0, 0, 0, 0)
	}
	out = append(out, 0, 1, 0, 0, 0, 0, 0, 0)
	out = append(out, q.name...)
	out = binary.BigEndian.AppendUint16(out, q.qtype)
	return binary.BigEndian.AppendUint16(out, q.class)
}

// appendOPT appends our OPT record. high holds the upper bits of the extended rcode.
func (q *query) appendOPT(out []byte, high uint8) []byte {
	out = append(out, 0, 0, byte(dns.TypeOPT), maxUDPSize>>8, maxUDPSize&0xff, high, 0)
	if q.dnssec {
		return append(out, 0x80, 0, 0, 0)
	}
	return append(out, 0, 0, 0, 0)
}

// appendError appends a response with an rcode and no records.
func appendError(out []byte, q *query, rcode int) []byte {
	start := len(out)
	out = appendHeader(out, q, bitResponse|q.flags&(bitRecursionDesired|bitCheckingDisabled|opcodeMask)|uint16(rcode&0xf))
	if q.edns {
		out = q.appendOPT(out, uint8(rcode>>4))
		out[start+11] = 1
	}
	return out
}
