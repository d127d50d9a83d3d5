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
)

// algorithms are those by which tokens may be signed: all with a public key that everybody may have.
var algorithms = []string{oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA}

// MaxToken is the longest token that is read.
const MaxToken = 64 << 10

// Provider is the identity provider of an auth method. It may be used concurrently. It is asked when there is something to know, and what it
// says of itself is remembered for a while.
type Provider struct {
	method *cluster.ACLAuthMethod
	client *http.Client
	keys   oidc.KeySet // nil: those that the provider names itself

	discovering chan struct{} // holds one while the provider is asked what it is

	mu        sync.Mutex // guards what follows
	metadata  *providerMetadata
	lastErr   error // why it was not found the last time, and until when that was tried
	lastErrAt time.Time
}

// providerMetadata is what a provider says of itself.
type providerMetadata struct {
	*oidc.Provider
	keys        oidc.KeySet
	pkceMethods []string // by which it can tell that the code comes from who asked for it (PKCE)
	sendsIssuer bool     // where it sends people back
	fetchedAt   time.Time
}

// discoveryTTL is how long a provider's description of itself is taken for true.
const discoveryTTL = time.Hour

// New is the provider of the method, which has its secrets. It asks nobody; its error says what the method lacks.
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

// checkOIDC refuses what cannot send a person to the provider and back.
func checkOIDC(c *cluster.ACLAuthMethodConfig) error {
	switch {
	case c.OIDCDiscoveryURL == "":
		return errors.New("OIDCDiscoveryURL is required: it is the provider's URL")
	case c.OIDCClientID == "":
		return errors.New("OIDCClientID is required: it identifies this cluster to the provider")
	case len(c.AllowedRedirectURIs) == 0:
		return errors.New("AllowedRedirectURIs is required: for `cluster login`, include http://localhost:4649/oidc/callback")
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

// discover is what the provider says that it is. One caller asks, and those who come meanwhile get the same answer: else many who wait for
// a provider that hangs would each ask it in turn, long after they have gone.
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
	case ctx.Err() == nil: // else the caller had enough, and that says nothing to others
		p.lastErr, p.lastErrAt = err, time.Now()
	}
	return metadata, err
}

// cachedMetadata is what the provider has said of itself lately, or why it did not to somebody who asked while the caller was here already.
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

// fetchMetadata asks the provider what it is.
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

// unavailableError says that the provider did not help.
func (p *Provider) unavailableError(err error) error {
	return cluster.Errorf(cluster.CodeUnavailable, "contact the provider of auth method %q: %.300v", p.method.Name, err)
}

// recordingKeySet are keys that remember why they verified nothing: the library flattens that.
type recordingKeySet struct {
	oidc.KeySet
	err error
}

// VerifySignature is the keys' own.
func (s *recordingKeySet) VerifySignature(ctx context.Context, token string) (payload []byte, err error) {
	payload, s.err = s.KeySet.VerifySignature(ctx, token)
	return payload, s.err
}

// Verify is what the token says, if the provider has signed it. Whom it is for and when it counts is not looked at.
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

// readClaims keeps numbers as they are written: IDs of people may be long.
func readClaims(text []byte) (map[string]any, error) {
	claims, decoder := map[string]any{}, json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&claims); err != nil {
		return nil, cluster.Errorf(cluster.CodeForbidden, "read claims: %w", err)
	}
	return claims, nil
}

// Attempt is one signing in of a person with a browser.
type Attempt struct {
	At          time.Time
	RedirectURI string // where the provider sends the person back to
	Nonce       string // of whom the person began with
	State       string // names the attempt
	Verifier    string // nobody but the servers know it: the code is worth nothing without it (PKCE)
}

// oauthConfig is how the provider is asked for this attempt.
func (p *Provider) oauthConfig(metadata *providerMetadata, a Attempt) *oauth2.Config {
	c := p.method.Config
	config := &oauth2.Config{ClientID: c.OIDCClientID, ClientSecret: c.OIDCClientSecret, Endpoint: metadata.Endpoint(), RedirectURL: a.RedirectURI, Scopes: []string{oidc.ScopeOpenID}}
	for _, scope := range c.OIDCScopes {
		if !slices.Contains(config.Scopes, scope) {
			config.Scopes = append(config.Scopes, scope)
		}
	}
	return config
}

// usesPKCE reports whether the provider is told a digest of the verifier when it is asked for the code, and the verifier with the code.
func (p *Provider) usesPKCE(metadata *providerMetadata) bool {
	return p.method.Config.OIDCEnablePKCE || slices.Contains(metadata.pkceMethods, "S256")
}

// Address is where the person signs in.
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

// Complete is what the provider says of the person who came back with the code. issuer is who sent him back, "" if that was not said.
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

// addUserInfo adds what the provider says of the person beyond his token, if it does.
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
