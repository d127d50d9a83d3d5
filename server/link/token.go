// This file implements the format of join tokens.

package link

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"time"

	"github.com/cluster/cluster/server/pki"
)

// Token is a join token: the servers' addresses, the CA fingerprint that authenticates them, and
// the secret that authenticates the node. With the fingerprint, a joining node needs no clock, name
// or address to verify a server.
type Token struct {
	ID        [8]byte // identifies the token to the servers; not secret
	Secret    [16]byte
	Role      pki.Role
	Authority [sha256.Size]byte // pki.Fingerprint of the cluster's CA
	Expires   time.Time         // by the servers' clocks, in whole seconds
	Addresses []string          // host:port of the servers' port 4647
}

const (
	tokenPrefix  = "clusterjoin1_"
	maxAddresses = 8
)

// joinTokenCodec encodes join tokens.
var joinTokenCodec = tokenCodec{prefix: tokenPrefix, name: "join token", source: "`cluster join-token server` (or client) on a server"}

// tokenFixedSize is the minimum size of a token's body: a role byte, the expiry (Unix seconds, 8
// bytes), the ID, the secret, the fingerprint and the address count. The addresses follow.
const tokenFixedSize = 1 + 8 + 8 + 16 + sha256.Size + 1

var roleLetters = map[pki.Role]byte{pki.RoleServer: 's', pki.RoleClient: 'c'}

// Name returns the token's ID as text, for records and logs.
func (t Token) Name() string { return hex.EncodeToString(t.ID[:]) }

// String identifies the token without revealing its secret.
func (t Token) String() string { return "join token " + t.Name() }

// Text returns the token as a single word that users can copy. It contains the secret.
func (t Token) Text() string {
	body := []byte{roleLetters[t.Role]}
	body = binary.BigEndian.AppendUint64(body, uint64(t.Expires.Unix()))
	body = append(body, t.ID[:]...)
	body = append(body, t.Secret[:]...)
	body = append(body, t.Authority[:]...)
	return joinTokenCodec.encode(appendAddresses(body, t.Addresses))
}

// ParseToken parses the output of Text, ignoring whitespace that copying may have added. Its errors
// give a remedy and never quote the input.
func ParseToken(text string) (Token, error) {
	body, err := joinTokenCodec.decode(text, tokenFixedSize)
	if err != nil {
		return Token{}, err
	}
	return parseTokenBody(body)
}

// parseTokenBody parses a body with a valid checksum, which may still be forged.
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
