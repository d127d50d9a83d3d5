package nomadapi

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// provider is an identity provider that accepts the authorization code "ada".
type provider struct {
	*httptest.Server
	key   *rsa.PrivateKey
	nonce string // of the current login
}

func newProvider(t *testing.T) *provider {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	p := &provider{key: key}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		encode := base64.RawURLEncoding.EncodeToString
		var answer any
		switch r.URL.Path {
		case "/.well-known/openid-configuration":
			answer = map[string]any{"issuer": p.URL, "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token", "jwks_uri": p.URL + "/keys"}
		case "/keys":
			answer = map[string]any{"keys": []any{map[string]string{"kty": "RSA", "alg": "RS256", "use": "sig", "kid": "one",
				"n": encode(key.N.Bytes()), "e": encode(big.NewInt(int64(key.E)).Bytes())}}}
		case "/token":
			if r.PostFormValue("code") != "ada" {
				w.WriteHeader(http.StatusBadRequest)
			}
			answer = map[string]any{"access_token": "any", "token_type": "Bearer", "id_token": p.sign(map[string]any{"sub": "ada", "nonce": p.nonce})}
		default:
			w.WriteHeader(http.StatusNotFound)
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(p.Close)
	return p
}

// sign returns a JWT for the audience "cluster" that is valid for an hour.
func (p *provider) sign(claims map[string]any) string {
	claims["iss"], claims["aud"], claims["exp"] = p.URL, "cluster", time.Now().Add(time.Hour).Unix()
	claims["iat"] = time.Now().Unix()
	body, err := json.Marshal(claims)
	if err != nil {
		panic(err)
	}
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"alg": "RS256", "kid": "one"}`)) + "." + encode(body)
	digest := sha256.Sum256([]byte(text))
	signature, err := rsa.SignPKCS1v15(rand.Reader, p.key, crypto.SHA256, digest[:])
	if err != nil {
		panic(err)
	}
	return text + "." + encode(signature)
}

func (p *provider) publicKey(t *testing.T) string {
	t.Helper()
	text, err := x509.MarshalPKIXPublicKey(&p.key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: text}))
}

// createAuthMethod creates an auth method, and deletes it when the test ends.
func createAuthMethod(t *testing.T, client *api.Client, m *api.ACLAuthMethod) {
	t.Helper()
	created, _, err := client.ACLAuthMethods().Create(m, nil)
	if err != nil {
		t.Fatalf("write auth method: %v", err)
	}
	if created.Name != m.Name || created.MaxTokenTTL != m.MaxTokenTTL || created.CreateIndex == 0 || created.CreateTime.IsZero() {
		t.Errorf("the method is %+v, want the submitted values and indexes", created)
	}
	t.Cleanup(func() { client.ACLAuthMethods().Delete(m.Name, nil) })
}

// createBindingRule creates a binding rule, and deletes it when the test ends.
func createBindingRule(t *testing.T, client *api.Client, rule *api.ACLBindingRule) *api.ACLBindingRule {
	t.Helper()
	created, _, err := client.ACLBindingRules().Create(rule, nil)
	wantComplete(t, "binding rule", created, err)
	if created.ID == "" || created.AuthMethod != rule.AuthMethod || created.CreateIndex == 0 {
		t.Errorf("the rule is %+v, want an ID and an index", created)
	}
	t.Cleanup(func() { client.ACLBindingRules().Delete(created.ID, nil) })
	return created
}

func TestAuthMethodsAndBindingRules(t *testing.T) {
	client, from := connect(t), newProvider(t)
	methods, rules, name := client.ACLAuthMethods(), client.ACLBindingRules(), uniqueName("methods")
	createAuthMethod(t, client, &api.ACLAuthMethod{Name: name, Type: api.ACLAuthMethodTypeOIDC, TokenLocality: api.ACLAuthMethodTokenLocalityLocal, MaxTokenTTL: time.Hour,
		Config: &api.ACLAuthMethodConfig{OIDCDiscoveryURL: from.URL, OIDCClientID: "cluster", OIDCClientSecret: "hidden", AllowedRedirectURIs: []string{"http://localhost:4649/oidc/callback"},
			ExpirationLeeway: time.Minute, ClaimMappings: map[string]string{"sub": "user"}}})
	read, _, err := methods.Get(name, nil)
	if err != nil {
		t.Fatalf("read auth method: %v", err)
	}
	if read.Config.OIDCClientSecret == "hidden" || read.Config.ExpirationLeeway != time.Minute || read.Config.ClaimMappings["sub"] != "user" {
		t.Errorf("config = %+v, want the submitted one with its secret redacted", read.Config)
	}
	read.MaxTokenTTL = 2 * time.Hour
	if changed, _, err := methods.Update(read, nil); err != nil || changed.MaxTokenTTL != 2*time.Hour {
		t.Errorf("update: %+v, %v; want a TTL of 2 hours", changed, err)
	}
	list, _, err := methods.List(nil)
	if err != nil || !slices.ContainsFunc(list, func(m *api.ACLAuthMethodListStub) bool { return m.Name == name && m.Type == "OIDC" && !m.Default }) {
		t.Errorf("list: %+v, %v; want the method", list, err)
	}

	rule := createBindingRule(t, client, &api.ACLBindingRule{AuthMethod: name, BindType: api.ACLBindingRuleBindTypeManagement, Selector: `value.user == "root"`})
	rule.Description = "of a test"
	if changed, _, err := rules.Update(rule, nil); err != nil || changed.Description != "of a test" || changed.Selector != rule.Selector {
		t.Errorf("update: %+v, %v; want the new description", changed, err)
	}
	if read, _, err := rules.Get(rule.ID, nil); err != nil || read.Description != "of a test" {
		t.Errorf("read: %+v, %v; want the new description", read, err)
	}
	all, _, err := rules.List(nil)
	if err != nil || !slices.ContainsFunc(all, func(r *api.ACLBindingRuleListStub) bool { return r.ID == rule.ID && r.AuthMethod == name }) {
		t.Errorf("list: %+v, %v; want the rule", all, err)
	}
	if _, err := rules.Delete(rule.ID, nil); err != nil {
		t.Error(err)
	}
	_, _, err = rules.Get(rule.ID, nil)
	wantError(t, "a rule that is gone", err, 404, "not found")
	if _, err := methods.Delete(name, nil); err != nil {
		t.Error(err)
	}
	_, _, err = methods.Get(name, nil)
	wantError(t, "a method that is gone", err, 404, "not found")
}

func TestJWTLogin(t *testing.T) {
	client, from, name := connect(t), newProvider(t), uniqueName("ci")
	createPolicy(t, client, uniqueName("deploy"), `namespace "default" { policy = "read" }`)
	createAuthMethod(t, client, &api.ACLAuthMethod{Name: name, Type: api.ACLAuthMethodTypeJWT, TokenLocality: api.ACLAuthMethodTokenLocalityLocal, MaxTokenTTL: 15 * time.Minute,
		Config: &api.ACLAuthMethodConfig{JWTValidationPubKeys: []string{from.publicKey(t)}, BoundIssuer: []string{from.URL}, BoundAudiences: []string{"cluster"},
			ClaimMappings: map[string]string{"project": "project"}}})
	createBindingRule(t, client, &api.ACLBindingRule{AuthMethod: name, Selector: `value.project == "shop"`, BindType: api.ACLBindingRuleBindTypePolicy, BindName: uniqueName("deploy")})

	token, _, err := client.ACLAuth().Login(&api.ACLLoginRequest{AuthMethodName: name, LoginToken: from.sign(map[string]any{"project": "shop"})}, nil)
	wantComplete(t, "token", token, err)
	t.Cleanup(func() { client.ACLTokens().Delete(token.AccessorID, nil) })
	if token.SecretID == "" || !slices.Equal(token.Policies, []string{uniqueName("deploy")}) || token.ExpirationTime == nil || token.Name != "JWT-"+name {
		t.Errorf("the token is %+v, want an expiring token with the bound policy", token)
	}
	if _, _, err := clientWithToken(t, token).Jobs().List(nil); err != nil {
		t.Errorf("list jobs with the token: %v", err)
	}
	_, _, err = client.ACLAuth().Login(&api.ACLLoginRequest{AuthMethodName: name, LoginToken: from.sign(map[string]any{"project": "other"})}, nil)
	wantError(t, "another project", err, 403, "no role or policy bindings matched")
}

func TestOIDCLogin(t *testing.T) {
	client, from, name := connect(t), newProvider(t), uniqueName("sso")
	back := "http://localhost:4649/oidc/callback"
	createAuthMethod(t, client, &api.ACLAuthMethod{Name: name, Type: api.ACLAuthMethodTypeOIDC, TokenLocality: api.ACLAuthMethodTokenLocalityGlobal, MaxTokenTTL: time.Hour,
		Config: &api.ACLAuthMethodConfig{OIDCDiscoveryURL: from.URL, OIDCClientID: "cluster", OIDCClientSecret: "hidden", AllowedRedirectURIs: []string{back},
			ClaimMappings: map[string]string{"sub": "user"}}})
	createBindingRule(t, client, &api.ACLBindingRule{AuthMethod: name, BindType: api.ACLBindingRuleBindTypeManagement, Selector: `value.user == "ada"`})

	from.nonce = "drawn at random"
	asked, _, err := client.ACLAuth().GetAuthURL(&api.ACLOIDCAuthURLRequest{AuthMethodName: name, RedirectURI: back, ClientNonce: from.nonce}, nil)
	if err != nil {
		t.Fatal(err)
	}
	at, err := url.Parse(asked.AuthURL)
	if err != nil || !strings.HasPrefix(asked.AuthURL, from.URL+"/authorize?") || at.Query().Get("nonce") != from.nonce || at.Query().Get("redirect_uri") != back {
		t.Fatalf("auth URL = %s, %v; want the provider's, with the nonce and redirect URI", asked.AuthURL, err)
	}
	done := &api.ACLOIDCCompleteAuthRequest{AuthMethodName: name, ClientNonce: from.nonce, State: at.Query().Get("state"), Code: "ada", RedirectURI: back}
	token, _, err := client.ACLAuth().CompleteAuth(done, nil)
	wantComplete(t, "token", token, err)
	t.Cleanup(func() { client.ACLTokens().Delete(token.AccessorID, nil) })
	if token.Type != "management" || !token.Global || token.ExpirationTime == nil {
		t.Errorf("the token is %+v, want an expiring, global management token", token)
	}
	_, _, err = client.ACLAuth().CompleteAuth(done, nil)
	wantError(t, "the same again", err, 403, "already completed")
}
