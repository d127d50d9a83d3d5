// This file implements the text encoding of join and login tokens.

package link

import (
	"encoding/base32"
	"encoding/binary"
	"hash/crc32"
	"net"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// tokenCodec encodes a secret that users copy as a single word with an identifying prefix. The
// encoded data is the total length (2 bytes), the body, and the CRC-32C of both (4 bytes).
type tokenCodec struct {
	prefix string // kind, version and an underscore
	name   string // name of the kind, for messages
	source string // the command that creates such a token
}

// maxTokenLength limits the length of the input.
const maxTokenLength = 4096

// tokenEncoding uses only digits and letters of one case, so that a double click selects the whole
// token.
var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (c tokenCodec) encode(body []byte) string {
	all := binary.BigEndian.AppendUint16(nil, uint16(2+len(body)+4))
	all = append(all, body...)
	return c.prefix + tokenEncoding.EncodeToString(binary.BigEndian.AppendUint32(all, crc32.Checksum(all, castagnoli)))
}

func (c tokenCodec) invalidError(why string) error {
	return cluster.Errorf(cluster.CodeInvalid, "read %s: %s", c.name, why)
}

// corruptError returns the error for a body that has a valid checksum but invalid content.
func (c tokenCodec) corruptError() error { return c.invalidError("it is corrupt: create a new one") }

// decode returns the body of a token, which has at least minSize bytes. The body may still be
// forged.
func (c tokenCodec) decode(text string, minSize int) ([]byte, error) {
	if len(text) > maxTokenLength {
		return nil, c.invalidError("it is too long: copy it again")
	}
	text = strings.ToLower(strings.Join(strings.Fields(text), ""))
	kind := strings.TrimRight(c.prefix, "0123456789_")
	switch {
	case text == "":
		return nil, c.invalidError("it is empty: create one with " + c.source)
	case strings.HasPrefix(c.prefix, text):
		return nil, c.invalidError("it is truncated: copy all of it")
	case !strings.HasPrefix(text, kind):
		return nil, c.invalidError("invalid format: it must start with " + c.prefix + " and is created with " + c.source)
	case !strings.HasPrefix(text, c.prefix):
		return nil, c.invalidError("it was created by a different version: use the same version as the servers")
	}
	text = text[len(c.prefix):]
	whole := len(text) - map[int]int{1: 1, 3: 1, 6: 1}[len(text)%8] // truncation may leave bits that do not form a byte
	all, err := tokenEncoding.DecodeString(text[:whole])
	if err != nil {
		return nil, c.invalidError("it contains a wrong character: copy it again")
	}
	if len(all) < 2 || len(all) < int(binary.BigEndian.Uint16(all)) {
		return nil, c.invalidError("it is truncated: copy all of it")
	}
	sum := len(all) - 4
	if len(all) != int(binary.BigEndian.Uint16(all)) || sum < 2+minSize || crc32.Checksum(all[:sum], castagnoli) != binary.BigEndian.Uint32(all[sum:]) {
		return nil, c.invalidError("it contains a wrong or extra character: copy it again")
	}
	return all[2:sum], nil
}

// appendAddresses appends a count and at most maxAddresses length-prefixed addresses.
func appendAddresses(body []byte, addresses []string) []byte {
	addresses = addresses[:min(len(addresses), maxAddresses)]
	body = append(body, byte(len(addresses)))
	for _, address := range addresses {
		body = append(append(body, byte(len(address))), address...)
	}
	return body
}

// cutAddresses parses the output of appendAddresses, which must have at least one address, and
// returns the rest.
func cutAddresses(body []byte) (addresses []string, rest []byte, ok bool) {
	if len(body) == 0 || body[0] == 0 || body[0] > maxAddresses {
		return nil, nil, false
	}
	rest = body[1:]
	for range body[0] {
		if len(rest) == 0 || len(rest) <= int(rest[0]) {
			return nil, nil, false
		}
		address := string(rest[1 : 1+rest[0]])
		if _, _, err := net.SplitHostPort(address); err != nil {
			return nil, nil, false
		}
		addresses, rest = append(addresses, address), rest[1+rest[0]:]
	}
	return addresses, rest, true
}
