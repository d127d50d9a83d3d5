// Package signintest provides a fake OIDC identity provider on loopback, for tests.
package signintest

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// The cluster's client credentials at the provider.
const (
	ClientID     = "cluster"
	ClientSecret = "the client's secret"
)

// Provider is a fake identity provider that logs in every user as Person. Set its fields before the
// first request.
type Provider struct {
	URL       string
	Person    map[string]any // the ID token's claims; UserInfo has those of the UserInfo endpoint, besides sub
	UserInfo  map[string]any
	Hang      chan struct{} // if not nil, requests block until it is closed
	Asked     func(*http.Request)
	Assertion func(text string) error // if not nil, verifies a client assertion instead of the secret
	Asks      bool                    // show a consent page instead of redirecting at once

	t      testing.TB
	mu     sync.Mutex // guards all below
	signer jose.Signer
	keys   jose.JSONWebKeySet
	codes  map[string]url.Values // the authorization request of each code
}

// New starts a provider that runs until the test ends.
func New(t testing.TB) *Provider {
	t.Helper()
	p := &Provider{t: t, Person: map[string]any{"sub": "ada"}, codes: map[string]url.Values{}}
	p.Rotate()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /.well-known/openid-configuration", p.serveDiscovery)
	mux.HandleFunc("GET /keys", p.serveKeys)
	mux.HandleFunc("GET /authorize", p.authorize)
	mux.HandleFunc("POST /token", p.serveToken)
	mux.HandleFunc("GET /userinfo", p.serveUserInfo)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.Asked != nil {
			p.Asked(r)
		}
		if p.Hang != nil {
			select {
			case <-p.Hang:
			case <-r.Context().Done():
				return
			}
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	p.URL = server.URL
	return p
}

// Rotate replaces the signing key. The old key is no longer published.
func (p *Provider) Rotate() {
	private, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		p.t.Fatal(err)
	}
	key := jose.JSONWebKey{Key: private, KeyID: rand.Text(), Algorithm: string(jose.RS256), Use: "sig"}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: key}, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signer, p.keys = signer, jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key.Public()}}
}

// Token returns a signed token with the claims. By default it is for the cluster and valid for an
// hour; a nil value removes a default claim.
func (p *Provider) Token(claims map[string]any) string {
	all := map[string]any{"iss": p.URL, "aud": ClientID, "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, claims)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	p.mu.Lock()
	defer p.mu.Unlock()
	text, err := jwt.Signed(p.signer).Claims(all).Serialize()
	if err != nil {
		panic(err)
	}
	return text
}

func writeJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value)
}

func (p *Provider) serveDiscovery(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, map[string]any{"issuer": p.URL, "jwks_uri": p.URL + "/keys", "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token",
		"userinfo_endpoint": p.URL + "/userinfo", "code_challenge_methods_supported": []string{"S256"}, "id_token_signing_alg_values_supported": []string{"RS256"},
		"authorization_response_iss_parameter_supported": true})
}

func (p *Provider) serveKeys(w http.ResponseWriter, _ *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	writeJSON(w, http.StatusOK, p.keys)
}

// authorize redirects the user back with a code, or shows the consent page.
func (p *Provider) authorize(w http.ResponseWriter, r *http.Request) {
	params := r.URL.Query()
	back, err := url.Parse(params.Get("redirect_uri"))
	if err != nil || params.Get("client_id") != ClientID || params.Get("response_type") != "code" {
		writeJSON(w, http.StatusBadRequest, "what does this client want?")
		return
	}
	code := rand.Text()
	p.mu.Lock()
	p.codes[code] = params
	p.mu.Unlock()
	back.RawQuery = url.Values{"code": {code}, "state": {params.Get("state")}, "iss": {p.URL}}.Encode()
	if !p.Asks {
		http.Redirect(w, r, back.String(), http.StatusFound)
		return
	}
	refusal := *back
	refusal.RawQuery = url.Values{"error": {"access_denied"}, "error_description": {"You have cancelled."}, "state": {params.Get("state")}, "iss": {p.URL}}.Encode()
	w.Header().Set("Content-Type", "text/html")
	fmt.Fprintf(w, `<!doctype html><title>Who are you?</title><main id="main"><a href="%s">I am %v</a> <a href="%s">Cancel</a></main>`,
		html.EscapeString(back.String()), p.Person["sub"], html.EscapeString(refusal.String()))
}

// serveToken exchanges a code for tokens, once.
func (p *Provider) serveToken(w http.ResponseWriter, r *http.Request) {
	code := r.PostFormValue("code")
	p.mu.Lock()
	params, ok := p.codes[code]
	delete(p.codes, code)
	p.mu.Unlock()
	if err := p.checkTokenRequest(r, params); !ok || err != nil {
		writeJSON(w, http.StatusBadRequest, map[string]string{"error": "invalid_grant", "error_description": fmt.Sprint(err)})
		return
	}
	claims := maps.Clone(p.Person)
	claims["nonce"] = params.Get("nonce")
	writeJSON(w, http.StatusOK, map[string]any{"id_token": p.Token(claims), "access_token": "of " + ClientID, "token_type": "Bearer", "expires_in": 60})
}

// checkTokenRequest checks the PKCE verifier, the redirect URI and the client's credentials.
func (p *Provider) checkTokenRequest(r *http.Request, params url.Values) error {
	digest := sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
	if base64.RawURLEncoding.EncodeToString(digest[:]) != params.Get("code_challenge") {
		return fmt.Errorf("the verifier does not match")
	}
	if r.PostFormValue("redirect_uri") != params.Get("redirect_uri") {
		return fmt.Errorf("the redirect URI does not match")
	}
	if p.Assertion != nil {
		return p.Assertion(r.PostFormValue("client_assertion"))
	}
	id, secret, basic := r.BasicAuth()
	if !basic {
		id, secret = r.PostFormValue("client_id"), r.PostFormValue("client_secret")
	}
	if text, err := url.QueryUnescape(secret); err == nil && basic {
		secret = text
	}
	if id != ClientID || secret != ClientSecret {
		return fmt.Errorf("the client does not match")
	}
	return nil
}

func (p *Provider) serveUserInfo(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != "Bearer of "+ClientID {
		writeJSON(w, http.StatusUnauthorized, "who are you?")
		return
	}
	all := map[string]any{"sub": p.Person["sub"]}
	maps.Copy(all, p.UserInfo)
	writeJSON(w, http.StatusOK, all)
}
