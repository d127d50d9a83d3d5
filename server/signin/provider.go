// This file implements OIDC discovery, token verification and the authorization code flow.

package signin

import (
	"bytes"
	"context"
	"crypto"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// algorithms are the accepted signature algorithms. All are asymmetric.
var algorithms = []string{oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA}

// MaxToken limits a token, in bytes.
const MaxToken = 64 << 10

// Provider is the identity provider of an auth method. It is safe for concurrent use. It contacts
// the provider on demand, and caches its discovery document.
type Provider struct {
	method *cluster.ACLAuthMethod
	client *http.Client
	keys   oidc.KeySet // nil if the keys come from discovery

	discovering chan struct{} // holds one element during discovery

	mu        sync.Mutex // guards what follows
	metadata  *providerMetadata
	lastErr   error // the last discovery failure, at lastErrAt
	lastErrAt time.Time
}

// providerMetadata is a provider's discovery document.
type providerMetadata struct {
	*oidc.Provider
	keys        oidc.KeySet
	pkceMethods []string // the supported PKCE challenge methods
	sendsIssuer bool     // its redirects have an iss parameter
	fetchedAt   time.Time
}

// discoveryTTL is how long a discovery document is cached.
const discoveryTTL = time.Hour

// New returns the provider of an auth method, which must include its secrets. It validates the
// configuration without any network request.
func New(m *cluster.ACLAuthMethod) (*Provider, error) {
	p, err := newProvider(m)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read Config of auth method %q: %w", m.Name, err)
	}
	return p, nil
}

func newProvider(m *cluster.ACLAuthMethod) (*Provider, error) {
	c := m.Config
	for _, algorithm := range c.SigningAlgs {
		if !slices.Contains(algorithms, algorithm) {
			return nil, fmt.Errorf("unsupported algorithm %.20q in SigningAlgs: expected any of %v", algorithm, algorithms)
		}
	}
	if m.Type == cluster.ACLMethodOIDC {
		if err := checkOIDC(c); err != nil {
			return nil, err
		}
	}
	sources := 0
	for _, given := range []bool{len(c.JWTValidationPubKeys) > 0, c.JWKSURL != "", c.OIDCDiscoveryURL != ""} {
		if given {
			sources++
		}
	}
	if sources != 1 {
		return nil, errors.New("exactly one of JWTValidationPubKeys, JWKSURL and OIDCDiscoveryURL is required to verify signatures")
	}
	caPEMs := c.DiscoveryCaPem
	if c.JWKSURL != "" && c.JWKSCACert != "" {
		caPEMs = []string{c.JWKSCACert}
	}
	client, err := newClient(caPEMs)
	if err != nil {
		return nil, err
	}
	p := &Provider{method: m, client: client, discovering: make(chan struct{}, 1)}
	switch {
	case len(c.JWTValidationPubKeys) > 0:
		p.keys, err = readKeys(c.JWTValidationPubKeys)
	case c.JWKSURL != "":
		err = CheckURL(c.JWKSURL)
		p.keys = oidc.NewRemoteKeySet(oidc.ClientContext(context.Background(), client), c.JWKSURL)
	default:
		err = CheckURL(c.OIDCDiscoveryURL)
	}
	return p, err
}

// checkOIDC validates the settings for browser login.
func checkOIDC(c *cluster.ACLAuthMethodConfig) error {
	switch {
	case c.OIDCDiscoveryURL == "":
		return errors.New("OIDCDiscoveryURL is required: it is the provider's URL")
	case c.OIDCClientID == "":
		return errors.New("OIDCClientID is required: it identifies this cluster to the provider")
	}
	return checkAssertion(c)
}

// readKeys reads public keys and certificates.
func readKeys(texts []string) (oidc.KeySet, error) {
	set := &oidc.StaticKeySet{}
	for i, text := range texts {
		key, err := readKey(text)
		if err != nil {
			return nil, fmt.Errorf("read key %d of JWTValidationPubKeys: %w", i+1, err)
		}
		set.PublicKeys = append(set.PublicKeys, key)
	}
	return set, nil
}

func readKey(text string) (crypto.PublicKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("expected PEM, starting with -----BEGIN PUBLIC KEY-----")
	}
	switch block.Type {
	case "CERTIFICATE":
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		return certificate.PublicKey, nil
	case "RSA PUBLIC KEY":
		return x509.ParsePKCS1PublicKey(block.Bytes)
	}
	return x509.ParsePKIXPublicKey(block.Bytes)
}

// discover returns the provider's metadata. Concurrent callers share one request and its result.
// Otherwise each would query a hung provider in turn, long after its user had left.
func (p *Provider) discover(ctx context.Context) (*providerMetadata, error) {
	start := time.Now()
	if metadata, _ := p.cachedMetadata(start); metadata != nil {
		return metadata, nil
	}
	select {
	case p.discovering <- struct{}{}:
		defer func() { <-p.discovering }()
	case <-ctx.Done():
		return nil, p.unavailableError(ctx.Err())
	}
	if metadata, lastErr := p.cachedMetadata(start); metadata != nil || lastErr != nil {
		return metadata, lastErr
	}
	metadata, err := p.fetchMetadata(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.metadata = metadata
	case ctx.Err() == nil: // a canceled caller's error does not apply to others
		p.lastErr, p.lastErrAt = err, time.Now()
	}
	return metadata, err
}

// cachedMetadata returns fresh cached metadata, or the error of a discovery that failed after
// start.
func (p *Provider) cachedMetadata(start time.Time) (*providerMetadata, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.metadata != nil && time.Since(p.metadata.fetchedAt) < discoveryTTL:
		return p.metadata, nil
	case p.lastErrAt.After(start):
		return nil, p.lastErr
	}
	return nil, nil
}

func (p *Provider) fetchMetadata(ctx context.Context) (*providerMetadata, error) {
	ctx = oidc.ClientContext(ctx, p.client)
	provider, err := oidc.NewProvider(ctx, p.method.Config.OIDCDiscoveryURL)
	if err != nil {
		return nil, p.unavailableError(err)
	}
	var fields struct {
		Keys        string   `json:"jwks_uri"`
		Challenges  []string `json:"code_challenge_methods_supported"`
		NamesItself bool     `json:"authorization_response_iss_parameter_supported"`
	}
	if err := provider.Claims(&fields); err != nil {
		return nil, p.unavailableError(err)
	}
	return &providerMetadata{provider, oidc.NewRemoteKeySet(ctx, fields.Keys), fields.Challenges, fields.NamesItself, time.Now()}, nil
}

func (p *Provider) unavailableError(err error) error {
	return cluster.Errorf(cluster.CodeUnavailable, "contact the provider of auth method %q: %.300v", p.method.Name, err)
}

// recordingKeySet records the verification error, whose type the library discards.
type recordingKeySet struct {
	oidc.KeySet
	err error
}

// VerifySignature calls the underlying key set and records its error.
func (s *recordingKeySet) VerifySignature(ctx context.Context, token string) (payload []byte, err error) {
	payload, s.err = s.KeySet.VerifySignature(ctx, token)
	return payload, s.err
}

// Verify checks a token's signature and returns its claims. It does not check the issuer, audience
// or validity period.
func (p *Provider) Verify(ctx context.Context, token string) (map[string]any, error) {
	if len(token) > MaxToken {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "read token: %d bytes exceed the limit of %d", len(token), MaxToken)
	}
	keys := &recordingKeySet{KeySet: p.keys}
	if p.keys == nil {
		metadata, err := p.discover(ctx)
		if err != nil {
			return nil, err
		}
		keys.KeySet = metadata.keys
	}
	signed := p.method.Config.SigningAlgs
	if len(signed) == 0 {
		signed = algorithms
	}
	verifier := oidc.NewVerifier("", keys, &oidc.Config{SkipClientIDCheck: true, SkipExpiryCheck: true, SkipIssuerCheck: true, SupportedSigningAlgs: signed})
	verified, err := verifier.Verify(ctx, token)
	if unreached := new(url.Error); errors.As(keys.err, &unreached) || keys.err != nil && ctx.Err() != nil {
		return nil, p.unavailableError(keys.err)
	}
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeForbidden, "verify token: %.300v", err)
	}
	var text json.RawMessage
	if err := verified.Claims(&text); err != nil {
		return nil, cluster.Errorf(cluster.CodeForbidden, "read token: %w", err)
	}
	return readClaims(text)
}

// readClaims decodes numbers as json.Number, because user IDs may be too long for a float.
func readClaims(text []byte) (map[string]any, error) {
	claims, decoder := map[string]any{}, json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&claims); err != nil {
		return nil, cluster.Errorf(cluster.CodeForbidden, "read claims: %w", err)
	}
	return claims, nil
}

// Attempt is one browser login.
type Attempt struct {
	At          time.Time
	RedirectURI string // where the provider redirects the user
	Nonce       string // from the client that started the login
	State       string // identifies the attempt
	Verifier    string // the PKCE code verifier, known only to the servers
}

func (p *Provider) oauthConfig(metadata *providerMetadata, a Attempt) *oauth2.Config {
	c := p.method.Config
	config := &oauth2.Config{ClientID: c.OIDCClientID, ClientSecret: c.OIDCClientSecret, Endpoint: metadata.Endpoint(), RedirectURL: a.RedirectURI, Scopes: []string{oidc.ScopeOpenID}}
	config.Scopes = lists.AppendUnique(config.Scopes, c.OIDCScopes...)
	return config
}

func (p *Provider) usesPKCE(metadata *providerMetadata) bool {
	return p.method.Config.OIDCEnablePKCE || slices.Contains(metadata.pkceMethods, "S256")
}

// Address returns the provider's login URL for the attempt.
func (p *Provider) Address(ctx context.Context, a Attempt) (string, error) {
	metadata, err := p.discover(ctx)
	if err != nil {
		return "", err
	}
	options := []oauth2.AuthCodeOption{oidc.Nonce(a.Nonce)}
	if p.usesPKCE(metadata) {
		options = append(options, oauth2.S256ChallengeOption(a.Verifier))
	}
	return p.oauthConfig(metadata, a).AuthCodeURL(a.State, options...), nil
}

// Complete exchanges the authorization code and returns the user's claims. issuer is the redirect's
// iss parameter, or "".
func (p *Provider) Complete(ctx context.Context, a Attempt, code, issuer string) (map[string]any, error) {
	metadata, err := p.discover(ctx)
	if err != nil {
		return nil, err
	}
	if want := p.method.Config.OIDCDiscoveryURL; issuer != "" && issuer != want || issuer == "" && metadata.sendsIssuer {
		return nil, cluster.Errorf(cluster.CodeForbidden, "the callback came from a different issuer: %.200q, not %q", issuer, want)
	}
	options := []oauth2.AuthCodeOption{}
	if p.usesPKCE(metadata) {
		options = append(options, oauth2.VerifierOption(a.Verifier))
	}
	asserted, err := p.clientAssertion(a.At)
	if err != nil {
		return nil, err
	}
	config := p.oauthConfig(metadata, a)
	if asserted != nil {
		config.ClientSecret, config.Endpoint.AuthStyle = "", oauth2.AuthStyleInParams
	}
	ctx = oidc.ClientContext(ctx, p.client)
	tokens, err := config.Exchange(ctx, code, append(options, asserted...)...)
	if refusal := new(oauth2.RetrieveError); errors.As(err, &refusal) && refusal.Response.StatusCode < http.StatusInternalServerError {
		return nil, cluster.Errorf(cluster.CodeForbidden, "the provider rejected the authorization code: %.300s %.300s", refusal.ErrorCode, refusal.ErrorDescription)
	}
	if err != nil {
		return nil, p.unavailableError(err)
	}
	token, _ := tokens.Extra("id_token").(string)
	claims, err := p.Verify(ctx, token)
	if err != nil {
		return nil, err
	}
	if nonce, _ := claims["nonce"].(string); nonce != a.Nonce {
		return nil, cluster.Errorf(cluster.CodeForbidden, "the provider's token is for a different login: the nonce does not match")
	}
	return claims, p.addUserInfo(ctx, metadata, tokens, claims)
}

// addUserInfo adds the claims from the provider's UserInfo endpoint, if it has one. Signed claims
// take precedence.
func (p *Provider) addUserInfo(ctx context.Context, metadata *providerMetadata, tokens *oauth2.Token, claims map[string]any) error {
	if p.method.Config.OIDCDisableUserInfo || metadata.UserInfoEndpoint() == "" {
		return nil
	}
	userInfo, err := metadata.UserInfo(ctx, oauth2.StaticTokenSource(tokens))
	if err != nil {
		return p.unavailableError(fmt.Errorf("read user info: %w: set OIDCDisableUserInfo to skip it", err))
	}
	if userInfo.Subject != claims["sub"] {
		return cluster.Errorf(cluster.CodeForbidden, "the provider's user info and token have different subjects")
	}
	var text json.RawMessage
	if err := userInfo.Claims(&text); err != nil {
		return p.unavailableError(err)
	}
	more, err := readClaims(text)
	if err != nil {
		return err
	}
	for name, value := range more {
		if _, signed := claims[name]; !signed {
			claims[name] = value
		}
	}
	return nil
}
