// This file defines the wire format of push/pull summaries and of fetch requests and responses.

package gossip

import (
	"encoding/binary"

	"github.com/cluster/cluster/cluster"
)

// Limits and formats of summaries, requests and responses.
const (
	maxDigests        = 1 << 15
	maxItems          = 256     // nodes per request
	responseSizeLimit = 4 << 20 // bytes; a larger response needs a follow-up request

	summaryFormat  = 1
	requestFormat  = 1
	responseFormat = 1
	digestSize     = 16 + 8 + 8 + 8
	itemSize       = 16 + 8 + 8 + 2
)

// MaxRequest and MaxAnswer are the maximum sizes in bytes of a fetch request and response. The
// transport need not accept more.
const (
	MaxRequest = 3 + maxItems*itemSize
	MaxAnswer  = responseSizeLimit + 2*maxBody
)

// recordDigest identifies, in push/pull, the complete publication that the sender has for one node.
type recordDigest struct {
	node    cluster.ID
	version version
	vector  [8]byte // prefix of the vector hash
}

// summary is the payload of a push/pull.
type summary struct {
	sender  cluster.ID
	digests []recordDigest
}

func (s summary) encode() []byte {
	b := make([]byte, 0, 1+16+len(s.digests)*digestSize)
	b = append(append(b, summaryFormat), s.sender[:]...)
	for _, d := range s.digests {
		b = append(b, d.node[:]...)
		b = binary.BigEndian.AppendUint64(b, d.version.registration)
		b = binary.BigEndian.AppendUint64(b, d.version.edition)
		b = append(b, d.vector[:]...)
	}
	return b
}

func decodeSummary(b []byte) (summary, error) {
	if len(b) < 17 || b[0] != summaryFormat || (len(b)-17)%digestSize != 0 || (len(b)-17)/digestSize > maxDigests {
		return summary{}, errMalformed
	}
	s := summary{sender: cluster.ID(b[1:17])}
	for b = b[17:]; len(b) > 0; b = b[digestSize:] {
		d := recordDigest{node: cluster.ID(b[:16]), vector: [8]byte(b[32:40])}
		d.version = version{binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])}
		s.digests = append(s.digests, d)
	}
	return s, nil
}

// fetchItem requests the parts of one node's record that are newer than have, starting at index
// from.
type fetchItem struct {
	node cluster.ID
	have version
	from uint16
}

func encodeRequest(items []fetchItem) []byte {
	b := make([]byte, 0, 3+len(items)*itemSize)
	b = binary.BigEndian.AppendUint16(append(b, requestFormat), uint16(len(items)))
	for _, i := range items {
		b = append(b, i.node[:]...)
		b = binary.BigEndian.AppendUint64(b, i.have.registration)
		b = binary.BigEndian.AppendUint64(b, i.have.edition)
		b = binary.BigEndian.AppendUint16(b, i.from)
	}
	return b
}

func decodeRequest(b []byte) ([]fetchItem, error) {
	if len(b) < 3 || b[0] != requestFormat {
		return nil, errMalformed
	}
	n := int(binary.BigEndian.Uint16(b[1:]))
	if n > maxItems || len(b) != 3+n*itemSize {
		return nil, errMalformed
	}
	items := make([]fetchItem, 0, n)
	for b = b[3:]; len(b) > 0; b = b[itemSize:] {
		have := version{binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])}
		items = append(items, fetchItem{cluster.ID(b[:16]), have, binary.BigEndian.Uint16(b[32:])})
	}
	return items, nil
}

// fetchResponse holds the requested parts, in request order. If more is set, the items before next
// are complete, and item next continues at index from.
type fetchResponse struct {
	parts []recordPart
	more  bool
	next  uint16
	from  uint16
}

// remaining returns the items for the follow-up request, or nil if the response is complete.
func (r fetchResponse) remaining(items []fetchItem) []fetchItem {
	if !r.more || int(r.next) >= len(items) {
		return nil
	}
	rest := append([]fetchItem{}, items[r.next:]...)
	rest[0].from = r.from
	return rest
}

// buildResponse answers a request from the records. It includes at least one part if any matches.
func buildResponse(items []fetchItem, lookup func(cluster.ID) nodeRecord) fetchResponse {
	var a fetchResponse
	size := 0
	for i, it := range items {
		for _, p := range lookup(it.node).partsSince(it.have) {
			if p.index < it.from {
				continue
			}
			if size > responseSizeLimit {
				a.more, a.next, a.from = true, uint16(i), p.index
				return a
			}
			a.parts = append(a.parts, p)
			size += 5 + fixedHeaderSize + len(p.signature) + len(p.body)
		}
	}
	return a
}

func (r fetchResponse) encode() []byte {
	b := []byte{responseFormat, 0}
	if r.more {
		b[1] = 1
	}
	b = binary.BigEndian.AppendUint16(b, r.next)
	b = binary.BigEndian.AppendUint16(b, r.from)
	for _, p := range r.parts {
		at := len(b)
		b = append(b, 0, 0, 0, 0, kindPart)
		b = append(p.appendHeader(b), p.body...)
		binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	}
	return b
}

func decodeResponse(b []byte) (fetchResponse, error) {
	if len(b) < 6 || len(b) > MaxAnswer || b[0] != responseFormat || b[1] > 1 {
		return fetchResponse{}, errMalformed
	}
	a := fetchResponse{more: b[1] == 1, next: binary.BigEndian.Uint16(b[2:]), from: binary.BigEndian.Uint16(b[4:])}
	for b = b[6:]; len(b) > 0; {
		if len(b) < 4 {
			return fetchResponse{}, errMalformed
		}
		n := binary.BigEndian.Uint32(b)
		if uint64(n) > uint64(len(b)-4) {
			return fetchResponse{}, errMalformed
		}
		m, err := decodeMessage(b[4 : 4+n])
		if err != nil || !m.announcer.IsZero() {
			return fetchResponse{}, errMalformed
		}
		a.parts = append(a.parts, m.part)
		b = b[4+n:]
	}
	return a, nil
}
