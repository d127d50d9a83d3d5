package browser

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"
)

// provider is the URL of an identity provider that asks the user to confirm being "ada".
var provider = os.Getenv("CLUSTER_PROVIDER")

// TestOIDCSignIn signs in through the provider, also after cancelling, and checks that the user
// arrives at the requested page.
func TestOIDCSignIn(t *testing.T) {
	p := open(t, desktop)
	config, err := json.Marshal(map[string]any{"OIDCDiscoveryURL": provider, "OIDCClientID": "cluster", "OIDCClientSecret": "the client's secret",
		"AllowedRedirectURIs": []string{"http://localhost:4646/ui/settings/tokens"}, "ClaimMappings": map[string]string{"sub": "who"}})
	if err != nil {
		t.Fatal(err)
	}
	cluster(t, "acl", "auth-method", "create", "-name", "household", "-type", "OIDC", "-max-token-ttl", "1h", "-token-name-format", "${value.who} at home", "-config", string(config))
	t.Cleanup(func() { cluster(t, "acl", "auth-method", "delete", "household") })
	cluster(t, "acl", "binding-rule", "create", "-auth-method", "household", "-selector", `value.who == "ada"`, "-bind-type", "management")

	here := strings.Replace(uiURL, "127.0.0.1", "localhost", 1) // browsers treat this as a different site from the provider
	const wanted = "/ui/jobs?find=nothing"
	p.load(here + wanted)
	p.press("Sign in with household")
	p.press("Cancel")
	p.see("You have cancelled.")
	p.press("Sign in with household")
	p.see("I am ada")
	p.load(here + "/ui/settings/tokens?code=1&state=another")
	p.see("this login was not started here")
	p.load(here + "/ui/settings/tokens?code=1&state=another")
	p.see("was started in another browser")
	p.load(here + wanted)
	p.press("Sign in with household")
	p.press("I am ada")
	p.see("ada at home")
	p.until("the requested page", fmt.Sprintf("location.href === %q", here+wanted))

	token := cluster(t, "acl", "token", "list", "-t", `{{range .}}{{if eq .Name "ada at home"}}{{.AccessorID}}{{end}}{{end}}`)
	cluster(t, "acl", "token", "delete", strings.TrimSpace(token))
	const ended = "Your token has expired or was revoked"
	p.see(ended) // without a reload
	p.until("the sign-out", `!document.body.innerText.includes("ada at home")`)

	cluster(t, "acl", "auth-method", "update", "-max-token-ttl", "5s", "household")
	p.press("Sign in with household")
	p.press("I am ada")
	p.see(ended)
}

// TestRemoteBrowserUsesHTTPS checks that over HTTPS the session cookie is protected, and cross-site
// forms are refused.
func TestRemoteBrowserUsesHTTPS(t *testing.T) {
	p := open(t, desktop)
	p.do(call(security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true})) // like a user who has not installed the CA
	there := os.Getenv("CLUSTER_UI_HTTPS")
	token := strings.TrimSpace(cluster(t, "acl", "token", "create", "-type", "management", "-name", "guest", "-t", "{{.SecretID}}"))
	p.load(there + "/ui/jobs")
	p.fill("Login token or ACL token", token)
	p.press("Sign in")
	p.see("Sign out")
	p.until("the requested page", fmt.Sprintf("location.href === %q", there+"/ui/jobs"))
	p.until("live updates", `document.getElementById("live").dataset.state === "on"`)

	cookies := get(p, query(network.GetCookies, network.GetCookiesParams{URLs: []string{there + "/ui/"}})).Cookies
	if len(cookies) != 1 || cookies[0].Value != token || !cookies[0].Secure || !cookies[0].HTTPOnly || cookies[0].SameSite != network.CookieSameSiteStrict || !cookies[0].Session {
		t.Errorf("cookies = %+v, want one secure, HTTP-only, strict session cookie", cookies)
	}

	p.load(provider + "/keys") // another site, which submits its own form
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`{
		const form = document.createElement("form");
		form.method = "post";
		form.action = %q;
		document.body.append(form);
		form.submit();
	}`, there+"/ui/sign-out")))
	p.see("Cross-origin request rejected")
	p.load(there + "/ui/")
	p.see("guest")
	p.click(`//button[normalize-space()="Sign out"]`)
	p.see("Login token or ACL token")
	p.load(there + "/ui/jobs")
	p.see("Login token or ACL token")
}
