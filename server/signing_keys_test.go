package server

import (
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"math/big"
	"slices"
	"testing"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// signingKeys waits until the cluster has n signing keys.
func (s *testServer) signingKeys(n int) []signingKey {
	s.t.Helper()
	var keys *[]signingKey
	s.eventually("a token signing key", func(sn *state.Snapshot) (found bool) {
		var err error
		keys, _, err = readMeta[[]signingKey](sn, metakey.SigningKeys)
		return err == nil && keys != nil && len(*keys) == n
	})
	return *keys
}

// publicKeys returns the published keys.
func (s *testServer) publicKeys() []api.PublicKey {
	s.t.Helper()
	keys, err := PublicKeys(s.Snapshot())
	s.must(err)
	return keys
}

func TestSigningKeySurvivesRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := startServer(t, dir)
	first := l.signingKeys(1)[0]
	authority, err := l.ca.keys.open()
	l.must(err)
	private, err := first.decrypt(authority)
	l.must(err)
	published := l.publicKeys()
	if len(published) != 1 || published[0].ID != first.ID || published[0].Algorithm != "RS256" || published[0].Type != "RSA" || published[0].Use != "sig" {
		t.Fatalf("published: %+v, want only the RS256 signing key", published)
	}
	n, err := base64.RawURLEncoding.DecodeString(published[0].Modulus)
	l.must(err)
	if public := (&rsa.PublicKey{N: new(big.Int).SetBytes(n), E: 65537}); published[0].Exponent != "AQAB" || !private.PublicKey.Equal(public) {
		t.Error("the published key differs from the signing key")
	}
	l.must(l.stop())

	l = startServer(t, dir)
	if again := l.signingKeys(1)[0]; again.ID != first.ID {
		t.Errorf("key %s became %s", first.ID, again.ID)
	}
}

// A key that cannot be decrypted is replaced, and still verifies the tokens that it signed.
func TestUnusableSigningKeyIsReplaced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := startServer(t, dir)
	corrupt := l.signingKeys(1)
	corrupt[0].Sealed = []byte("not sealed by this authority")
	text, err := json.Marshal(corrupt)
	l.must(err)
	_, err = l.Apply(t.Context(), &state.SetMeta{At: 1, Key: metakey.SigningKeys, Value: text})
	l.must(err)
	l.must(l.stop())

	l = startServer(t, dir)
	keys := l.signingKeys(2)
	authority, err := l.ca.keys.open()
	l.must(err)
	if _, err := keys[0].decrypt(authority); err != nil || keys[1].ID != corrupt[0].ID {
		t.Errorf("got %+v, %v; want a usable key before the corrupt one", keys, err)
	}
	published := l.publicKeys()
	if !slices.ContainsFunc(published, func(k api.PublicKey) bool { return k.ID == corrupt[0].ID }) || len(published) != 2 {
		t.Errorf("published: %+v, want 2 keys, including the corrupt one", published)
	}
}

// A new cluster enables numbering before its first allocation, so that short IDs are not reused.
func TestNewClusterEnablesAllocNumbering(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	if !l.Snapshot().Numbered(0) {
		t.Error("the leader did not enable allocation numbering")
	}
}
