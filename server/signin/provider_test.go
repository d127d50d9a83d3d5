package signin

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/signin/signintest"
)

func testMethod(kind string, c cluster.ACLAuthMethodConfig) *cluster.ACLAuthMethod {
	return &cluster.ACLAuthMethod{Name: "some", Type: kind, Config: &c}
}

func mustNew(t *testing.T, m *cluster.ACLAuthMethod) *Provider {
	t.Helper()
	p, err := New(m)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// TestVerifyWithRemoteKeys covers JWKS and discovery, with key rotation.
func TestVerifyWithRemoteKeys(t *testing.T) {
	from := signintest.New(t)
	for name, config := range map[string]cluster.ACLAuthMethodConfig{"JWKSURL": {JWKSURL: from.URL + "/keys"}, "OIDCDiscoveryURL": {OIDCDiscoveryURL: from.URL}} {
		p := mustNew(t, testMethod(cluster.ACLMethodJWT, config))
		for range 2 {
			claims, err := p.Verify(t.Context(), from.Token(map[string]any{"project": "shop/web"}))
			if err != nil || claims["project"] != "shop/web" {
				t.Errorf("%s: %v, %v; want the project shop/web", name, claims, err)
			}
			from.Rotate()
		}
		if _, err := p.Verify(t.Context(), signintest.New(t).Token(nil)); cluster.CodeOf(err) != cluster.CodeForbidden {
			t.Errorf("%s: token of another provider: error = %v, want CodeForbidden", name, err)
		}
	}
}

func TestVerifyWithStaticKeys(t *testing.T) {
	private, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(&private.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	text := string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}))
	p := mustNew(t, testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWTValidationPubKeys: []string{text}}))
	sign := func(algorithm jose.SignatureAlgorithm, key any) string {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil)
		if err != nil {
			t.Fatal(err)
		}
		token, err := jwt.Signed(signer).Claims(map[string]any{"sub": "me", "n": 12345678901234567}).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	claims, err := p.Verify(t.Context(), sign(jose.RS256, private))
	if err != nil || claims["sub"] != "me" {
		t.Errorf("got %v, %v; want the subject \"me\"", claims, err)
	}
	// An HMAC with the public key must not be accepted.
	if claims, err := p.Verify(t.Context(), sign(jose.HS256, []byte(text))); err == nil {
		t.Errorf("a token signed with the public key was accepted: %v", claims)
	}
	if claims, err := p.Verify(t.Context(), "eyJhbGciOiJub25lIn0.eyJzdWIiOiJtZSJ9."); err == nil {
		t.Errorf("an unsigned token was accepted: %v", claims)
	}
}

func TestHungProviderHonorsContext(t *testing.T) {
	from := signintest.New(t)
	token := from.Token(nil)
	from.Hang = make(chan struct{})
	defer close(from.Hang)
	asked := make(chan struct{}, 10)
	from.Asked = func(*http.Request) { asked <- struct{}{} }
	for _, config := range []cluster.ACLAuthMethodConfig{{JWKSURL: from.URL + "/keys"}, {OIDCDiscoveryURL: from.URL}} {
		ctx, cancel := context.WithCancelCause(t.Context())
		go func() {
			<-asked
			cancel(nil)
		}()
		_, err := mustNew(t, testMethod(cluster.ACLMethodJWT, config)).Verify(ctx, token)
		if cluster.CodeOf(err) != cluster.CodeUnavailable {
			t.Errorf("%+v: %v, want CodeUnavailable", config, err)
		}
	}
}

func TestCanceledCallersDoNotDelayOthers(t *testing.T) {
	from := signintest.New(t)
	p := mustNew(t, testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: from.URL}))
	gone, leave := context.WithCancel(t.Context())
	leave()
	for range 30 {
		if _, err := p.Verify(gone, from.Token(nil)); cluster.CodeOf(err) != cluster.CodeUnavailable {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
	defer cancel()
	if _, err := p.Verify(ctx, from.Token(nil)); err != nil {
		t.Error(err)
	}
}

func TestProviderRedirectsAndSizeAreLimited(t *testing.T) {
	var elsewhere atomic.Bool
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { elsewhere.Store(true) }))
	defer other.Close()
	from := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/away":
			http.Redirect(w, r, other.URL+"/keys", http.StatusFound)
		case "/around":
			http.Redirect(w, r, "/around?"+r.URL.RawQuery+"x", http.StatusFound)
		case "/long":
			line := []byte(strings.Repeat(" ", 1<<16))
			for range 2 * maxResponseSize >> 16 {
				if _, err := w.Write(line); err != nil {
					return
				}
			}
		default:
			http.NotFound(w, r)
		}
	}))
	defer from.Close()
	token := signintest.New(t).Token(nil)
	for path, want := range map[string]string{"/away": "other hosts are not followed", "/around": "too many redirects", "/long": "exceeds the limit", "/none": "404"} {
		_, err := mustNew(t, testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWKSURL: from.URL + path})).Verify(t.Context(), token)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", path, err, want)
		}
	}
	if elsewhere.Load() {
		t.Error("the redirect to another host was followed")
	}
}

// startLogin logs in like a browser and returns the parameters of the redirect.
func startLogin(t *testing.T, p *Provider, a Attempt) url.Values {
	t.Helper()
	address, err := p.Address(t.Context(), a)
	if err != nil {
		t.Fatal(err)
	}
	browser := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	got, err := browser.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	got.Body.Close()
	back, err := got.Location()
	if err != nil {
		t.Fatalf("%s: %v", got.Status, err)
	}
	return back.Query()
}

func TestOIDCLogin(t *testing.T) {
	from := signintest.New(t)
	from.UserInfo = map[string]any{"groups": []string{"admins"}, "iss": "not for it to say"}
	config := cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: from.URL, OIDCClientID: signintest.ClientID, OIDCClientSecret: signintest.ClientSecret,
		AllowedRedirectURIs: []string{"http://localhost:4649/oidc/callback"}}
	p := mustNew(t, testMethod(cluster.ACLMethodOIDC, config))
	a := Attempt{At: time.Now(), RedirectURI: config.AllowedRedirectURIs[0], Nonce: "nonce", State: "state", Verifier: strings.Repeat("v", 43)}

	back := startLogin(t, p, a)
	if back.Get("state") != a.State {
		t.Errorf("got %v, want the login's state", back)
	}
	claims, err := p.Complete(t.Context(), a, back.Get("code"), back.Get("iss"))
	if err != nil || claims["sub"] != "ada" || claims["groups"] == nil || claims["iss"] != from.URL {
		t.Fatalf("got %v, %v; want ada's claims", claims, err)
	}
	if _, err := p.Complete(t.Context(), a, back.Get("code"), back.Get("iss")); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("the same code again: %v, want CodeForbidden", err)
	}
	for name, change := range map[string]func(a *Attempt, issuer *string){
		"verifier": func(a *Attempt, _ *string) { a.Verifier = strings.Repeat("w", 43) },
		"nonce":    func(a *Attempt, _ *string) { a.Nonce = "another" },
		"issuer":   func(_ *Attempt, issuer *string) { *issuer = "https://another.example" },
		"silence":  func(_ *Attempt, issuer *string) { *issuer = "" },
	} {
		back, other := startLogin(t, p, a), a
		issuer := back.Get("iss")
		change(&other, &issuer)
		if claims, err := p.Complete(t.Context(), other, back.Get("code"), issuer); cluster.CodeOf(err) != cluster.CodeForbidden {
			t.Errorf("another %s: %v, %v; want CodeForbidden", name, claims, err)
		}
	}
}

func TestClientAssertion(t *testing.T) {
	private, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	text := string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(private)}))
	for _, c := range []struct {
		assertion cluster.OIDCClientAssertion
		key       any
		algorithm jose.SignatureAlgorithm
	}{
		{cluster.OIDCClientAssertion{KeySource: "private_key", PrivateKey: &cluster.OIDCClientAssertionKey{PemKey: text, KeyID: "one"}}, &private.PublicKey, jose.RS256},
		{cluster.OIDCClientAssertion{KeySource: "client_secret"}, []byte(signintest.ClientSecret + signintest.ClientSecret), jose.HS256},
	} {
		from := signintest.New(t)
		from.Assertion = func(text string) error {
			token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{c.algorithm})
			if err != nil {
				return err
			}
			var claims jwt.Claims
			if err := token.Claims(c.key, &claims); err != nil {
				return err
			}
			return claims.Validate(jwt.Expected{Issuer: signintest.ClientID, Subject: signintest.ClientID, AnyAudience: jwt.Audience{from.URL}})
		}
		p := mustNew(t, testMethod(cluster.ACLMethodOIDC, cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: from.URL, OIDCClientID: signintest.ClientID,
			OIDCClientSecret: signintest.ClientSecret + signintest.ClientSecret, OIDCClientAssertion: &c.assertion, AllowedRedirectURIs: []string{"http://localhost:4649/oidc/callback"}}))
		a := Attempt{At: time.Now(), RedirectURI: "http://localhost:4649/oidc/callback", Nonce: "nonce", State: "state", Verifier: strings.Repeat("v", 43)}
		back := startLogin(t, p, a)
		if _, err := p.Complete(t.Context(), a, back.Get("code"), back.Get("iss")); err != nil {
			t.Errorf("%s: %v", c.assertion.KeySource, err)
		}
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	back := []string{"http://localhost:4649/oidc/callback"}
	for want, m := range map[string]*cluster.ACLAuthMethod{
		"exactly one of JWTValidationPubKeys": testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{}),
		"not encrypted":                       testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWKSURL: "http://ci.example/keys"}),
		"not a valid URL":                     testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWKSURL: "ci.example/keys"}),
		"expected PEM":                        testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWTValidationPubKeys: []string{"key"}}),
		"SigningAlgs":                         testMethod(cluster.ACLMethodJWT, cluster.ACLAuthMethodConfig{JWKSURL: "https://ci.example", SigningAlgs: []string{"none"}}),
		"OIDCClientID is required":            testMethod(cluster.ACLMethodOIDC, cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: "https://ci.example", AllowedRedirectURIs: back}),
		"use private_key": testMethod(cluster.ACLMethodOIDC, cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: "https://ci.example", AllowedRedirectURIs: back, OIDCClientID: "x",
			OIDCClientAssertion: &cluster.OIDCClientAssertion{KeySource: "nomad"}}),
	} {
		if _, err := New(m); cluster.CodeOf(err) != cluster.CodeInvalid || !strings.Contains(err.Error(), want) {
			t.Errorf("want an error with %q, got %v", want, err)
		}
	}
}
