// This file defines signed record parts and their wire format.

package gossip

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Inline is the maximum size of a part that is guaranteed to fit into one packet together with its
// signature. Larger parts are announced and fetched.
const Inline = 1000

// Limits on records, both local and remote.
const (
	maxParts        = 1 << 14
	maxBody         = 64 << 10
	maxRecord       = 4 << 20 // total bytes of all parts
	maxSignature    = 160
	maxPacket       = 1200 // size of a message in a memberlist packet
	fixedHeaderSize = 16 + 8 + 8 + 2 + 2 + 1 + 32 + 8 + 1
	leftFlag        = 1
	signingPrefix   = "cluster gossip part 1\x00"
)

// version orders the parts of a node.
type version struct {
	registration uint64
	edition      uint64
}

func (v version) compare(o version) int {
	return cmp.Or(cmp.Compare(v.registration, o.registration), cmp.Compare(v.edition, o.edition))
}

// recordPart is one immutable part of a node's record, with its header.
type recordPart struct {
	node        cluster.ID
	version     version
	index       uint16
	count       uint16   // number of parts in the record at this version
	left        bool     // this is a leave record
	vector      [32]byte // vectorOf the record at this version
	certificate [8]byte  // fingerprint of the signing certificate
	signature   []byte
	hash        [32]byte // of the body
	body        []byte   // nil if not fetched yet
}

// compare defines a total order that ignores whether the body is present. Version and vector come
// first, because they identify the publication.
func (p recordPart) compare(o recordPart) int {
	return cmp.Or(
		p.version.compare(o.version),
		bytes.Compare(p.vector[:], o.vector[:]),
		cmp.Compare(p.count, o.count),
		lists.CompareBool(p.left, o.left),
		bytes.Compare(p.certificate[:], o.certificate[:]),
		bytes.Compare(p.hash[:], o.hash[:]),
		bytes.Compare(p.signature, o.signature),
	)
}

// digest returns the hash that the node signs.
func (p recordPart) digest(label string) [32]byte {
	h := sha256.New()
	h.Write([]byte(signingPrefix))
	h.Write(binary.BigEndian.AppendUint16(nil, uint16(len(label))))
	h.Write([]byte(label))
	h.Write(p.appendSignedFields(nil))
	h.Write(p.hash[:])
	return [32]byte(h.Sum(nil))
}

func (p recordPart) appendSignedFields(b []byte) []byte {
	b = append(b, p.node[:]...)
	b = binary.BigEndian.AppendUint64(b, p.version.registration)
	b = binary.BigEndian.AppendUint64(b, p.version.edition)
	b = binary.BigEndian.AppendUint16(b, p.index)
	b = binary.BigEndian.AppendUint16(b, p.count)
	flags := byte(0)
	if p.left {
		flags = leftFlag
	}
	b = append(b, flags)
	b = append(b, p.vector[:]...)
	return append(b, p.certificate[:]...)
}

func (p recordPart) appendHeader(b []byte) []byte {
	b = p.appendSignedFields(b)
	b = append(b, byte(len(p.signature)))
	return append(b, p.signature...)
}

// fingerprint returns the short hash that identifies a certificate in headers.
func fingerprint(certificate []byte) [8]byte {
	sum := sha256.Sum256(certificate)
	return [8]byte(sum[:])
}

// vectorOf returns the hash over the editions and body hashes of all parts of a record.
func vectorOf(parts []recordPart) [32]byte {
	h := sha256.New()
	line := make([]byte, 0, 40)
	for _, p := range parts {
		line = binary.BigEndian.AppendUint64(line[:0], p.version.edition)
		h.Write(append(line, p.hash[:]...))
	}
	return [32]byte(h.Sum(nil))
}

// The kinds of broadcast messages.
const (
	kindPart     = 1 // header, body
	kindAnnounce = 2 // announcer, hash of the body, header
)

// message is a broadcast: either a part, or an announcement that a node has it.
type message struct {
	part      recordPart
	announcer cluster.ID // zero if the body is included
}

func encodePart(p recordPart) []byte {
	b := make([]byte, 0, 1+fixedHeaderSize+len(p.signature)+len(p.body))
	return append(p.appendHeader(append(b, kindPart)), p.body...)
}

func encodeAnnounce(p recordPart, announcer cluster.ID) []byte {
	b := make([]byte, 0, 1+16+32+fixedHeaderSize+len(p.signature))
	b = append(b, kindAnnounce)
	b = append(b, announcer[:]...)
	b = append(b, p.hash[:]...)
	return p.appendHeader(b)
}

var errMalformed = errors.New("decode gossip: malformed")

// decodeMessage parses a message. The result does not share memory with b.
func decodeMessage(b []byte) (message, error) {
	if len(b) < 1 {
		return message{}, errMalformed
	}
	var m message
	switch kind := b[0]; kind {
	case kindPart:
		p, rest, err := decodeHeader(b[1:])
		if err != nil || len(rest) > maxBody {
			return message{}, errMalformed
		}
		p.body = append([]byte{}, rest...)
		p.hash = sha256.Sum256(p.body)
		m.part = p
	case kindAnnounce:
		if len(b) < 1+16+32 {
			return message{}, errMalformed
		}
		p, rest, err := decodeHeader(b[49:])
		if err != nil || len(rest) != 0 {
			return message{}, errMalformed
		}
		copy(m.announcer[:], b[1:17])
		copy(p.hash[:], b[17:49])
		if m.announcer.IsZero() {
			return message{}, errMalformed
		}
		m.part = p
	default:
		return message{}, errMalformed
	}
	return m, nil
}

// decodeHeader parses and validates a header. The caller fills in hash and body.
func decodeHeader(b []byte) (recordPart, []byte, error) {
	if len(b) < fixedHeaderSize {
		return recordPart{}, nil, errMalformed
	}
	var p recordPart
	copy(p.node[:], b)
	p.version.registration = binary.BigEndian.Uint64(b[16:])
	p.version.edition = binary.BigEndian.Uint64(b[24:])
	p.index = binary.BigEndian.Uint16(b[32:])
	p.count = binary.BigEndian.Uint16(b[34:])
	flags := b[36]
	p.left = flags == leftFlag
	copy(p.vector[:], b[37:69])
	copy(p.certificate[:], b[69:77])
	size := int(b[77])
	b = b[fixedHeaderSize:]
	ok := flags <= leftFlag && p.count > 0 && p.count <= maxParts && p.index < p.count && !p.node.IsZero() && p.version.edition > 0
	if !ok || size > maxSignature || len(b) < size {
		return recordPart{}, nil, errMalformed
	}
	p.signature = append([]byte{}, b[:size]...)
	return p, b[size:], nil
}
