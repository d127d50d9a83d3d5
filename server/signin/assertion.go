// This file implements signed client assertions (private_key_jwt).

package signin

import (
	"crypto/sha1"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"

	"github.com/cluster/cluster/cluster"
)

// The key sources of a client assertion.
const (
	keySourcePrivateKey   = "private_key"
	keySourceClientSecret = "client_secret"
)

// assertionTTL is how long an assertion is valid, and also the tolerated clock skew.
const assertionTTL = 5 * time.Minute

func checkAssertion(c *cluster.ACLAuthMethodConfig) error {
	a := c.OIDCClientAssertion
	if a == nil {
		return nil
	}
	_, err := newSigner(c)
	if err != nil {
		return fmt.Errorf("OIDCClientAssertion: %w", err)
	}
	return nil
}

// newSigner returns the signer for the auth method's client assertions.
func newSigner(c *cluster.ACLAuthMethodConfig) (jose.Signer, error) {
	a, options := c.OIDCClientAssertion, (&jose.SignerOptions{}).WithType("JWT")
	for name, value := range a.ExtraHeaders {
		if name == "kid" {
			return nil, errors.New("ExtraHeaders must not contain kid: set KeyID in PrivateKey instead")
		}
		options = options.WithHeader(jose.HeaderKey(name), value)
	}
	algorithm, known := jose.SignatureAlgorithm(a.KeyAlgorithm), []jose.SignatureAlgorithm{jose.HS256, jose.HS384, jose.HS512}
	var key any
	switch a.KeySource {
	case keySourceClientSecret:
		if c.OIDCClientSecret == "" {
			return nil, errors.New("OIDCClientSecret is required to sign the assertion")
		}
		key = []byte(c.OIDCClientSecret)
	case keySourcePrivateKey:
		known = []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512}
		private, err := parsePrivateKey(a.PrivateKey, options)
		if err != nil {
			return nil, err
		}
		key = private
	case "nomad":
		return nil, fmt.Errorf("KeySource nomad is not supported, because this cluster does not sign assertions with its own key: use %s, with the PemKey and KeyID of a key whose public key you give to the provider", keySourcePrivateKey)
	default:
		return nil, fmt.Errorf("KeySource is %.20q: expected %s or %s", a.KeySource, keySourcePrivateKey, keySourceClientSecret)
	}
	if algorithm == "" {
		algorithm = known[0]
	}
	if !slices.Contains(known, algorithm) {
		return nil, fmt.Errorf("KeyAlgorithm is %.20q: expected one of %v", algorithm, known)
	}
	return jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, options)
}

// parsePrivateKey parses the key, and adds the header that identifies it to options.
func parsePrivateKey(k *cluster.OIDCClientAssertionKey, options *jose.SignerOptions) (any, error) {
	switch {
	case k == nil || k.PemKey == "":
		return nil, errors.New("PemKey is required in PrivateKey: it is the key itself, and is stored encrypted with the auth method")
	case k.PemKeyFile != "" || k.PemCertFile != "":
		return nil, errors.New("key files are not supported, because every server would need them: set PemKey and PemCert")
	case (k.KeyID == "") == (k.PemCert == ""):
		return nil, errors.New("KeyID or PemCert is required, so that the provider can find the public key")
	}
	block, _ := pem.Decode([]byte(k.PemKey))
	if block == nil {
		return nil, errors.New("PemKey is not valid PEM")
	}
	var key any
	var err error
	if block.Type == "RSA PRIVATE KEY" {
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	} else {
		key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	}
	if err != nil {
		return nil, fmt.Errorf("read PemKey: %w", err)
	}
	if k.KeyID != "" {
		options.WithHeader("kid", k.KeyID)
		return key, nil
	}
	certificate, _ := pem.Decode([]byte(k.PemCert))
	if certificate == nil {
		return nil, errors.New("PemCert is not valid PEM")
	}
	switch k.KeyIDHeader {
	case "", "x5t#S256":
		sum := sha256.Sum256(certificate.Bytes)
		options.WithHeader("x5t#S256", base64.RawURLEncoding.EncodeToString(sum[:]))
	case "x5t":
		sum := sha1.Sum(certificate.Bytes)
		options.WithHeader("x5t", base64.RawURLEncoding.EncodeToString(sum[:]))
	default:
		return nil, fmt.Errorf("KeyIDHeader is %.20q: expected x5t#S256 or x5t with PemCert", k.KeyIDHeader)
	}
	return key, nil
}

// clientAssertion returns the options that authenticate the cluster with a signed JWT, or nil if
// the client secret is used instead.
func (p *Provider) clientAssertion(now time.Time) ([]oauth2.AuthCodeOption, error) {
	c := p.method.Config
	if c.OIDCClientAssertion == nil {
		return nil, nil
	}
	signer, err := newSigner(c)
	if err != nil {
		return nil, err
	}
	audience := c.OIDCClientAssertion.Audience
	if len(audience) == 0 {
		audience = []string{c.OIDCDiscoveryURL}
	}
	text, err := jwt.Signed(signer).Claims(jwt.Claims{Issuer: c.OIDCClientID, Subject: c.OIDCClientID, Audience: audience, ID: oauth2.GenerateVerifier(),
		IssuedAt: jwt.NewNumericDate(now), NotBefore: jwt.NewNumericDate(now.Add(-assertionTTL)), Expiry: jwt.NewNumericDate(now.Add(assertionTTL))}).Serialize()
	if err != nil {
		return nil, fmt.Errorf("sign client assertion: %w", err)
	}
	return []oauth2.AuthCodeOption{oauth2.SetAuthURLParam("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
		oauth2.SetAuthURLParam("client_assertion", text)}, nil
}
