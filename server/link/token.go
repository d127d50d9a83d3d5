package link

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"time"

	"github.com/cluster/cluster/server/pki"
)

// Token lets a node join: where the servers are, by what they are recognised, and the secret by which they recognise
// it. Servers are recognised by the fingerprint of the authority's key: a joiner needs no clock, no name and no address
// to know whom it talks to.
type Token struct {
	ID        [8]byte // what the servers know it by; no secret
	Secret    [16]byte
	Role      pki.Role
	Authority [sha256.Size]byte // pki.Fingerprint of the cluster's authority
	Expires   time.Time         // by the servers' clocks, to the second
	Addresses []string          // host:port of port 4647 of servers
}

const (
	tokenPrefix  = "clusterjoin1_"
	maxAddresses = 8
)

// joinTokenCodec is how join tokens are written.
var joinTokenCodec = tokenCodec{prefix: tokenPrefix, name: "join token", source: "`cluster join-token server` (or client) on a server"}

// The body of a token is a byte for the role, when it expires (unix seconds, 8 bytes), ID, secret, fingerprint, and the addresses.
const tokenFixedSize = 1 + 8 + 8 + 16 + sha256.Size + 1

var roleLetters = map[pki.Role]byte{pki.RoleServer: 's', pki.RoleClient: 'c'}

// Name is the token's ID as text, for records and logs.
func (t Token) Name() string { return hex.EncodeToString(t.ID[:]) }

// String names the token and keeps its secret.
func (t Token) String() string { return "join token " + t.Name() }

// Text is the token as one word for people to carry. It holds the secret.
func (t Token) Text() string {
	body := []byte{roleLetters[t.Role]}
	body = binary.BigEndian.AppendUint64(body, uint64(t.Expires.Unix()))
	body = append(body, t.ID[:]...)
	body = append(body, t.Secret[:]...)
	body = append(body, t.Authority[:]...)
	return joinTokenCodec.encode(appendAddresses(body, t.Addresses))
}

// ParseToken reads what Text wrote; spaces and line ends that came in when it was copied do not matter. Its errors say what
// to do and repeat nothing of the text.
func ParseToken(text string) (Token, error) {
	body, err := joinTokenCodec.decode(text, tokenFixedSize)
	if err != nil {
		return Token{}, err
	}
	return parseTokenBody(body)
}

// parseTokenBody reads a body whose checksum is right; it may have been made by somebody else all the same.
func parseTokenBody(body []byte) (Token, error) {
	var t Token
	for role, letter := range roleLetters {
		if letter == body[0] {
			t.Role = role
		}
	}
	t.Expires = time.Unix(int64(binary.BigEndian.Uint64(body[1:])), 0).UTC()
	rest := body[9:]
	rest = rest[copy(t.ID[:], rest):]
	rest = rest[copy(t.Secret[:], rest):]
	rest = rest[copy(t.Authority[:], rest):]
	addresses, rest, ok := cutAddresses(rest)
	if t.Addresses = addresses; t.Role == "" || !ok || len(rest) > 0 {
		return Token{}, joinTokenCodec.corruptError()
	}
	return t, nil
}
