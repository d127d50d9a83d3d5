package signin

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// FuzzToken checks that unsigned tokens are rejected. It uses a static key and no network.
func FuzzToken(f *testing.F) {
	public := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public()
	text, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		f.Fatal(err)
	}
	p, err := New(testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWTValidationPubKeys: []string{string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: text}))}}))
	if err != nil {
		f.Fatal(err)
	}
	f.Add("eyJhbGciOiJub25lIn0.eyJzdWIiOiJtZSJ9.")
	f.Add("eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJtZSJ9.AAAA")
	f.Add(`{"payload": "e30", "signatures": [{"protected": "eyJhbGciOiJFZERTQSJ9", "signature": "AAAA"}]}`)
	f.Fuzz(func(t *testing.T, token string) {
		if claims, err := p.Verify(t.Context(), token); err == nil {
			t.Errorf("forged token %q was accepted with the claims %v", token, claims)
		}
	})
}

// FuzzMethod checks that New succeeds or fails with CodeInvalid.
func FuzzMethod(f *testing.F) {
	f.Add("JWT", []byte(`{"JWKSURL": "https://ci.example", "SigningAlgs": ["RS256"], "JWKSCACert": "-----BEGIN"}`))
	f.Add("OIDC", []byte(`{"OIDCDiscoveryURL": "https://sso.example", "OIDCClientID": "x", "AllowedRedirectURIs": [""],
		"OIDCClientAssertion": {"KeySource": "private_key", "PrivateKey": {"PemKey": "-----BEGIN A-----\n-----END A-----", "KeyID": "1"}, "ExtraHeaders": {"typ": "x"}}}`))
	f.Fuzz(func(t *testing.T, kind string, text []byte) {
		var c cluster.ACLAuthMethodConfig
		if json.Unmarshal(text, &c) != nil {
			return
		}
		if _, err := New(testMethod(kind, c)); err != nil && cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("%s: %v, want CodeInvalid", text, err)
		}
	})
}
