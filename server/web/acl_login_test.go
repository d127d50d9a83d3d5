package web

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/signin/signintest"
)

// putAsRoot sends a write as root, which must succeed.
func (a *testAPI) putAsRoot(path string, value any) *httptest.ResponseRecorder {
	a.t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		a.t.Fatal(err)
	}
	got := a.doAs(root, "", "PUT", path, string(text))
	if got.Code != http.StatusOK {
		a.t.Fatalf("%s: %d %s, want 200", path, got.Code, got.Body)
	}
	return got
}

// newJWTLoginTest sets up an auth method "ci" that lets the project shop/web change the job web.
func newJWTLoginTest(t *testing.T) (*testAPI, *signintest.Provider) {
	t.Helper()
	w, from := newACLTestAPI(t, map[string]string{"deploy-web": `{"namespace": {"default": {"job": {"web": {"policy": "write"}}}}}`}), signintest.New(t)
	w.putAsRoot("/v1/acl/auth-method", cluster.ACLAuthMethod{Name: "ci", Type: "JWT", MaxTokenTTL: cluster.Lifetime(15 * time.Minute), TokenNameFormat: "ci of ${value.project}",
		Config: &cluster.ACLAuthMethodConfig{JWKSURL: from.URL + "/keys", BoundIssuer: []string{from.URL}, BoundAudiences: []string{"cluster"}, ClaimMappings: map[string]string{"project_path": "project"}}})
	w.putAsRoot("/v1/acl/binding-rule", cluster.ACLBindingRule{AuthMethod: "ci", Selector: `value.project == "shop/web"`, BindType: "policy", BindName: "deploy-web"})
	return w, from
}

var remoteCaller = HostIdentity{Standing: Remote}

func (a *testAPI) login(token string) *httptest.ResponseRecorder {
	return a.doAs(remoteCaller, "over long ago", "PUT", "/v1/acl/login", fmt.Sprintf(`{"AuthMethodName": "ci", "LoginToken": %q}`, token))
}

func TestJWTLoginGrantsJobAccess(t *testing.T) {
	w, from := newJWTLoginTest(t)
	got := decodeOK[cluster.ACLToken](t, w.login(from.Token(map[string]any{"project_path": "shop/web"})))
	if got.Name != "ci of shop/web" || got.ExpirationTime == nil || got.ExpirationTime.Sub(got.CreateTime) != 15*time.Minute {
		t.Errorf("the token is %+v, want \"ci of shop/web\", valid for 15m", got)
	}
	for job, want := range map[string]int{"web": http.StatusOK, "other": http.StatusForbidden} {
		if response := w.doAs(remoteCaller, got.SecretID, "PUT", "/v1/jobs", `{"Job": `+jobText(job)+`}`); response.Code != want {
			t.Errorf("register %s: %d %s, want %d", job, response.Code, response.Body, want)
		}
	}
	log := w.doAs(root, "", "GET", "/v1/access/log", "").Body.String()
	if !strings.Contains(log, `"Action":"sign in"`) || !strings.Contains(log, got.AccessorID) || strings.Contains(log, got.SecretID) {
		t.Errorf("audit log = %s, want the login with its accessor and no secret", log)
	}
}

// TestFirstLoginPinsProjectID lets another project take over the name after the first login.
func TestFirstLoginPinsProjectID(t *testing.T) {
	w, from := newACLTestAPI(t, nil), signintest.New(t)
	w.putAsRoot("/v1/acl/auth-method", cluster.ACLAuthMethod{Name: "ci", Type: "JWT", MaxTokenTTL: cluster.Lifetime(time.Hour), Config: &cluster.ACLAuthMethodConfig{
		JWKSURL: from.URL + "/keys", BoundIssuer: []string{from.URL}, BoundAudiences: []string{"cluster"}, ClaimMappings: map[string]string{"project_path": "project", "project_id": acl.ProjectIDValue}}})
	for _, selector := range []string{`value.project == "shop/web" and ` + acl.ProjectIDSelector(""), `value.project == "shop/api" and ` + acl.ProjectIDSelector(""), `value.project == "shop/old"`} {
		w.putAsRoot("/v1/acl/binding-rule", cluster.ACLBindingRule{AuthMethod: "ci", Selector: selector, BindType: "management"})
	}
	for _, c := range []struct {
		project string
		id      any
		want    int
	}{
		{"shop/web", nil, http.StatusOK}, // an older provider without IDs
		{"shop/web", "7", http.StatusOK}, {"shop/web", "8", http.StatusForbidden}, {"shop/web", nil, http.StatusForbidden}, {"shop/web", 7, http.StatusOK},
		{"shop/api", "8", http.StatusOK}, {"shop/api", "7", http.StatusForbidden},
		{"shop/old", "1", http.StatusOK}, {"shop/old", "2", http.StatusOK},
	} {
		if got := w.login(from.Token(map[string]any{"project_path": c.project, "project_id": c.id})); got.Code != c.want {
			t.Errorf("%+v: %d %s, want %d", c, got.Code, got.Body, c.want)
		} else if c.id != nil && c.want != http.StatusOK && !strings.Contains(got.Body.String(), "renamed or recreated") {
			t.Errorf("%+v: no remedy in %s", c, got.Body)
		}
	}
}

// TestJWTLoginRejections checks each error, and that a rejected login writes nothing.
func TestJWTLoginRejections(t *testing.T) {
	w, from := newJWTLoginTest(t)
	before := w.Snapshot().Index()
	project := func(more map[string]any) string {
		claims := map[string]any{"project_path": "shop/web"}
		maps.Copy(claims, more)
		return from.Token(claims)
	}
	for _, c := range []struct {
		token  string
		status int
		want   string
	}{
		{project(map[string]any{"aud": "another"}), 403, `its audience is ["another"], but the auth method accepts only ["cluster"]`},
		{project(map[string]any{"aud": nil}), 403, `its audience is []`},
		{project(map[string]any{"iss": "https://another.example"}), 403, `its issuer is "https://another.example"`},
		{project(map[string]any{"exp": time.Now().Add(-time.Hour).Unix()}), 403, `it expired at`},
		{project(map[string]any{"nbf": time.Now().Add(time.Hour).Unix()}), 403, `check the clocks of the servers and the provider`},
		{project(map[string]any{"exp": nil, "iat": nil}), 403, `it has no expiration time`},
		{project(map[string]any{"exp": "soon"}), 403, `verify token`},
		{from.Token(map[string]any{"project_path": "shop/other"}), 403, `no role or policy bindings matched: no binding rule of method "ci" selects the values {"list":{},"value":{"project":"shop/other"}}`},
		{from.Token(map[string]any{"project_path": []string{"a"}}), 403, `its claim "project_path" has the wrong type for ClaimMappings`},
		{from.Token(nil), 403, `no role or policy bindings matched`},
		{"no.token.either", 403, `verify token`},
		{"", 400, `missing login token`},
		{strings.Repeat("x", 1<<17), 413, `exceed the limit`},
	} {
		if got := w.login(c.token); got.Code != c.status || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%d %s, want %d %s", got.Code, got.Body, c.status, c.want)
		}
	}
	if after := w.Snapshot().Index(); after != before {
		t.Errorf("rejected logins changed the index from %d to %d", before, after)
	}
	w.doAs(root, "", "DELETE", "/v1/acl/policy/deploy-web", "")
	if got := w.login(project(nil)); got.Code != 403 || !strings.Contains(got.Body.String(), `policy "deploy-web" not found`) {
		t.Errorf("without the policy: %d %s, want 403 and \"not found\"", got.Code, got.Body)
	}
	w.doAs(root, "", "DELETE", "/v1/acl/auth-method/ci", "")
	if got := w.login(project(nil)); got.Code != 404 {
		t.Errorf("without the method: %d %s, want 404", got.Code, got.Body)
	}
	if got := w.doAs(root, "", "GET", "/v1/acl/binding-rules", "").Body.String(); got != "[]" {
		t.Errorf("binding rules of the deleted method = %s, want none", got)
	}
}

func TestHungProviderLimitsPendingLogins(t *testing.T) {
	w, from := newJWTLoginTest(t)
	from.Hang = make(chan struct{})
	token, answers := from.Token(nil), make(chan *httptest.ResponseRecorder)
	for range maxPendingLogins + 1 {
		go func() { answers <- w.login(token) }()
	}
	if got := <-answers; got.Code != http.StatusTooManyRequests || !strings.Contains(got.Body.String(), "check the provider") {
		t.Errorf("login over the limit: %d %s, want 429 with a hint", got.Code, got.Body)
	}
	close(from.Hang)
	for range maxPendingLogins {
		if got := <-answers; got.Code != http.StatusForbidden {
			t.Errorf("pending login: %d %s, want 403", got.Code, got.Body)
		}
	}
	if got := w.login(token); got.Code != http.StatusForbidden {
		t.Errorf("later login: %d %s, want 403", got.Code, got.Body)
	}
}

const callback = "http://localhost:4649/oidc/callback"

func oidcMethod(from *signintest.Provider) cluster.ACLAuthMethod {
	return cluster.ACLAuthMethod{Name: "sso", Type: "OIDC", Default: true, MaxTokenTTL: cluster.Lifetime(time.Hour), Config: &cluster.ACLAuthMethodConfig{
		OIDCDiscoveryURL: from.URL, OIDCClientID: signintest.ClientID, OIDCClientSecret: signintest.ClientSecret, AllowedRedirectURIs: []string{callback},
		ListClaimMappings: map[string]string{"groups": "groups"}}}
}

func TestOIDCLoginCompletesOnce(t *testing.T) {
	w, from := newACLTestAPI(t, map[string]string{"reader": `namespace "*" { policy = "read" }`}), signintest.New(t)
	from.UserInfo = map[string]any{"groups": []string{"admins", "staff"}}
	w.putAsRoot("/v1/acl/auth-method", oidcMethod(from))
	w.putAsRoot("/v1/acl/role", cluster.ACLRole{Name: "readers", Policies: []cluster.ACLPolicyLink{{Name: "reader"}}})
	w.putAsRoot("/v1/acl/binding-rule", cluster.ACLBindingRule{AuthMethod: "sso", Selector: `"staff" in list.groups`, BindType: "role", BindName: "readers"})

	redirect := strings.Replace(callback, "4649", "54321", 1) // any port is allowed on loopback
	ask := func(path string, body any) *httptest.ResponseRecorder {
		text, err := json.Marshal(body)
		if err != nil {
			t.Fatal(err)
		}
		return w.doAs(remoteCaller, "", "PUT", path, string(text))
	}
	begin := func() api.CompleteAuthRequest {
		address := decodeOK[api.AuthURLResponse](t, ask("/v1/acl/oidc/auth-url", api.AuthURLRequest{RedirectURI: redirect, ClientNonce: "drawn at random"})).AuthURL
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
		q := back.Query()
		return api.CompleteAuthRequest{ClientNonce: "drawn at random", State: q.Get("state"), Code: q.Get("code"), Iss: q.Get("iss"), RedirectURI: redirect}
	}
	done := begin()
	got := decodeOK[cluster.ACLToken](t, ask("/v1/acl/oidc/complete-auth", done))
	if got.Name != "OIDC-sso" || len(got.Roles) != 1 || got.Roles[0].Name != "readers" || got.SecretID == "" {
		t.Errorf("the token is %+v, want OIDC-sso with the role readers and a secret", got)
	}
	other := begin()
	for name, c := range map[string]struct {
		request api.CompleteAuthRequest
		want    string
	}{
		"again":               {done, "already completed"},
		"again, another code": {api.CompleteAuthRequest{ClientNonce: done.ClientNonce, State: done.State, Code: other.Code, Iss: done.Iss, RedirectURI: redirect}, "already completed"},
		"another's nonce":     {api.CompleteAuthRequest{ClientNonce: "another", State: other.State, Code: other.Code, Iss: done.Iss, RedirectURI: redirect}, "start again"},
		"another state":       {api.CompleteAuthRequest{ClientNonce: done.ClientNonce, State: "state", Code: other.Code, Iss: done.Iss, RedirectURI: redirect}, "start again"},
		"another address":     {api.CompleteAuthRequest{ClientNonce: done.ClientNonce, State: other.State, Code: other.Code, Iss: done.Iss, RedirectURI: callback}, "start again"},
	} {
		if got := ask("/v1/acl/oidc/complete-auth", c.request); got.Code != http.StatusForbidden || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%s: %d %s, want 403 %q", name, got.Code, got.Body, c.want)
		}
	}
	for _, redirect := range []string{"https://another.example/", "http://localhost:4649/other", "http://localhost.example:4649/oidc/callback", "http://me@another.example/oidc/callback"} {
		if got := ask("/v1/acl/oidc/auth-url", api.AuthURLRequest{RedirectURI: redirect, ClientNonce: "some"}); got.Code != http.StatusForbidden {
			t.Errorf("redirect to %s: %d %s, want 403", redirect, got.Code, got.Body)
		}
	}
}

// TestAuthMethodSecretIsRedacted also checks that writing back a redacted method keeps the secret.
func TestAuthMethodSecretIsRedacted(t *testing.T) {
	w, from := newACLTestAPI(t, nil), signintest.New(t)
	made := w.putAsRoot("/v1/acl/auth-method", oidcMethod(from))
	shown := w.doAs(root, "", "GET", "/v1/acl/auth-method/sso", "")
	changed := decodeOK[cluster.ACLAuthMethod](t, shown)
	changed.MaxTokenTTL = cluster.Lifetime(2 * time.Hour)
	again := w.putAsRoot("/v1/acl/auth-method/sso", changed)
	for _, got := range []*httptest.ResponseRecorder{made, shown, again, w.doAs(root, "", "GET", "/v1/access/log", "")} {
		if strings.Contains(got.Body.String(), signintest.ClientSecret) || strings.Contains(got.Body.String(), "Sealed") {
			t.Errorf("the response contains the client secret: %s", got.Body)
		}
	}
	for key, value := range w.Snapshot().Metas("") {
		if strings.Contains(string(value), signintest.ClientSecret) {
			t.Errorf("state key %s contains the client secret: %s", key, value)
		}
	}
	if list := w.doAs(remoteCaller, "", "GET", "/v1/acl/auth-methods", "").Body.String(); !strings.HasPrefix(list, `[{"Name":"sso","Type":"OIDC","Default":true,`) || strings.Contains(list, "Config") {
		t.Errorf("anonymous list = %s, want sso without its Config", list)
	}
	// The provider still accepts the secret, so it was kept.
	address := decodeOK[api.AuthURLResponse](t, w.doAs(remoteCaller, "", "PUT", "/v1/acl/oidc/auth-url", `{"RedirectURI": "`+callback+`", "ClientNonce": "some"}`)).AuthURL
	got, err := (&http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}).Get(address)
	if err != nil {
		t.Fatal(err)
	}
	got.Body.Close()
	back, err := url.Parse(got.Header.Get("Location"))
	if err != nil {
		t.Fatal(err)
	}
	text, _ := json.Marshal(api.CompleteAuthRequest{AuthMethodName: "sso", ClientNonce: "some", State: back.Query().Get("state"), Code: back.Query().Get("code"), Iss: back.Query().Get("iss"), RedirectURI: callback})
	if got := w.doAs(remoteCaller, "", "PUT", "/v1/acl/oidc/complete-auth", string(text)); !strings.Contains(got.Body.String(), "no role or policy bindings matched") {
		t.Errorf("got %d %s, want \"no role or policy bindings matched\"", got.Code, got.Body)
	}
	changed.Config.OIDCDiscoveryURL = "https://another.example"
	text, _ = json.Marshal(changed)
	if got := w.doAs(root, "", "PUT", "/v1/acl/auth-method/sso", string(text)); got.Code != 400 || !strings.Contains(got.Body.String(), "specify its secrets") {
		t.Errorf("changing the provider without a new secret: %d %s, want 400", got.Code, got.Body)
	}
}

func TestInvalidAuthMethodsAreRejected(t *testing.T) {
	w, _ := newJWTLoginTest(t)
	before := w.Snapshot().Index()
	config := `"Config": {"JWKSURL": "https://ci.example/keys"}`
	for _, c := range []struct {
		path, body string
		status     int
		want       string
	}{
		{"auth-method", `{"Name": "a b"}`, 400, `invalid name "a b"`},
		{"auth-method/a", `{"Name": "b"}`, 400, `the path has "a"`},
		{"auth-method", `{"Name": "a"}`, 400, `expected JWT or OIDC`},
		{"auth-method", `{"Name": "a", "Type": "JWT"}`, 400, `MaxTokenTTL is required`},
		{"auth-method", `{"Name": "a", "Type": "JWT", "MaxTokenTTL": "1h"}`, 400, `Config is required`},
		{"auth-method", `{"Name": "a", "Type": "JWT", "MaxTokenTTL": "1h", "Config": {}}`, 400, `exactly one of JWTValidationPubKeys`},
		{"auth-method", `{"Name": "a", "Type": "JWT", "MaxTokenTTL": "1h", "TokenNameFormat": "${user}", ` + config + `}`, 400, `read TokenNameFormat: ${user} is unknown`},
		{"auth-method", `{"Name": "a", "Type": "JWT", "MaxTokenTTL": "1h", "TokenLocality": "here", ` + config + `}`, 400, `expected local or global`},
		{"auth-method", `{"Name": "a", "Type": "OIDC", "MaxTokenTTL": "1h", ` + config + `}`, 400, `OIDCDiscoveryURL is required`},
		{"binding-rule", `{"AuthMethod": "none", "BindType": "management"}`, 400, `ACL auth method "none" not found`},
		{"binding-rule", `{"AuthMethod": "ci"}`, 400, `expected role, policy or management`},
		{"binding-rule", `{"AuthMethod": "ci", "BindType": "policy"}`, 400, `specify the policy`},
		{"binding-rule", `{"AuthMethod": "ci", "BindType": "management", "BindName": "x"}`, 400, `remove it`},
		{"binding-rule", `{"AuthMethod": "ci", "BindType": "policy", "BindName": "of-${project}"}`, 400, `expected ${value.NAME}`},
		{"binding-rule", `{"AuthMethod": "ci", "BindType": "management", "Selector": "value.x ="}`, 400, `read selector`},
		{"binding-rule", `{"AuthMethod": "ci", "BindType": "management", "Selector": "values.x == 1"}`, 400, `read selector`},
		{"binding-rule/none", `{"AuthMethod": "ci", "BindType": "management"}`, 404, `ACL binding rule not found`},
	} {
		if got := w.doAs(root, "", "PUT", "/v1/acl/"+c.path, c.body); got.Code != c.status || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%s %s: %d %s, want %d %q", c.path, c.body, got.Code, got.Body, c.status, c.want)
		}
	}
	if after := w.Snapshot().Index(); after != before {
		t.Errorf("rejected requests changed the index from %d to %d", before, after)
	}
}
