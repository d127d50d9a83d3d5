// This file implements signing in with a token or OIDC.

package ui

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// oidcCallbackPath is where an identity provider redirects users. Auth methods written for Nomad
// already allow it.
const oidcCallbackPath = "/ui/settings/tokens"

// cookieName returns the name of the token cookie. It includes the port, because browsers share
// cookies among all ports of a host.
func cookieName(hr *http.Request) string {
	_, port, _ := net.SplitHostPort(hr.Host)
	return "cluster-token" + port
}

// tokenFromCookie returns the browser's token, or "".
func tokenFromCookie(hr *http.Request) string {
	cookie, err := hr.Cookie(cookieName(hr))
	if err != nil {
		return ""
	}
	return cookie.Value
}

// setCookie stores the token in a session cookie for the UI's paths. "" deletes it.
func (pr *pageRequest) setCookie(token string) {
	c := &http.Cookie{Name: cookieName(pr.Request), Value: token, Path: "/ui/", HttpOnly: true, Secure: pr.TLS != nil, SameSite: http.SameSiteStrictMode}
	if token == "" {
		c.MaxAge = -1
	}
	http.SetCookie(pr.w, c)
}

// reloadIfCrossSite makes a browser that followed a link from another site reload the page, because
// it sends the strict cookie only on same-site navigation. It reports whether it did.
func (pr *pageRequest) reloadIfCrossSite() bool {
	site := pr.Header.Get("Sec-Fetch-Site")
	if pr.token != "" || site != "cross-site" && site != "same-site" || pr.Header.Get("Sec-Fetch-Mode") != "navigate" {
		return false
	}
	pr.redirectByRefresh(pr.URL.RequestURI())
	return true
}

// redirectByRefresh redirects from a page of the UI, so that the navigation counts as same-site.
func (pr *pageRequest) redirectByRefresh(to string) {
	pr.w.Header().Set("Refresh", "0;url="+to)
	pr.renderStatic(http.StatusOK, "redirect", "Redirecting", to)
}

type signInPage struct {
	To      string // the page to return to
	Error   string
	Methods []api.AuthMethodStub // identity providers
}

func showSignIn(v *pageRequest) error {
	v.showSignInFor(v.URL.Query().Get("to"), http.StatusOK, "")
	return nil
}

// showSignInFor renders the sign-in page, which then returns to the given path.
func (pr *pageRequest) showSignInFor(to string, status int, problem string) {
	ctx, cancel := pr.withTimeout()
	defer cancel()
	if to = localPath(to, pr.Host); to == "" || strings.HasPrefix(to, "/ui/sign-") {
		to = "/ui/"
	}
	e := signInPage{To: to, Error: problem}
	e.Methods, _, _ = pr.AuthMethods(ctx, api.Query{}) // token sign-in works without them
	n := 0
	for _, m := range e.Methods {
		if m.Type == cluster.ACLMethodOIDC {
			e.Methods[n], n = m, n+1
		}
	}
	e.Methods = e.Methods[:n]
	pr.renderStatic(status, "signin", "Sign in", e)
}

// signIn accepts an ACL token, or the login token that `cluster access add` prints.
func signIn(v *pageRequest) error {
	text := strings.TrimSpace(v.PostFormValue("token"))
	if login, err := link.ParseLogin(text); err == nil && login.Secret != "" {
		text = login.Secret
	}
	to := v.PostFormValue("to")
	if text == "" {
		v.showSignInFor(to, http.StatusBadRequest, "Enter a token.")
		return nil
	}
	client, err := newLocalClient(v.api, v.Request, text)
	if err != nil {
		return err
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	if _, _, err := client.Token(ctx, "self", api.Query{}); err != nil {
		problem := "Invalid token. It may have been revoked, or it is incomplete."
		if cluster.CodeOf(err) != cluster.CodeForbidden {
			problem = err.Error()
		}
		v.showSignInFor(to, http.StatusForbidden, problem)
		return nil
	}
	v.setCookie(text)
	if to = localPath(to, v.Host); to == "" {
		to = "/ui/"
	}
	return v.redirect(to)
}

// oneTimeParam carries a one-time token in the URL of any page, as `nomad ui -authenticate` sends it.
const oneTimeParam = "ott"

// signInOnce signs in with a one-time token, and continues to the same page without it.
func signInOnce(v *pageRequest) error {
	page, query := *v.URL, v.URL.Query()
	secret := query.Get(oneTimeParam)
	query.Del(oneTimeParam)
	page.RawQuery = query.Encode()
	client, err := newLocalClient(v.api, v.Request, "") // the browser's token may have expired
	if err != nil {
		return err
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	token, err := client.ExchangeOneTimeToken(ctx, secret)
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		v.showSignInFor(page.RequestURI(), http.StatusForbidden, "This sign-in link has expired or was already used.")
		return nil
	}
	if err != nil {
		return err
	}
	v.setCookie(token.SecretID)
	v.redirectByRefresh(page.RequestURI())
	return nil
}

func signOut(v *pageRequest) error {
	v.setCookie("")
	return v.redirect("/ui/sign-in")
}

// oidcAttempt is stored in a cookie during an OIDC sign-in. The cookie is not strict, because the
// browser returns from another site.
type oidcAttempt struct{ Method, Nonce, To string }

func attemptCookieName(hr *http.Request) string { return cookieName(hr) + "-attempt" }

func (pr *pageRequest) callbackURL() string {
	scheme := "http://"
	if pr.TLS != nil {
		scheme = "https://"
	}
	return scheme + pr.Host + oidcCallbackPath
}

func startOIDCSignIn(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	a := oidcAttempt{Method: v.URL.Query().Get("method"), Nonce: rand.Text(), To: localPath(v.URL.Query().Get("to"), v.Host)}
	response, err := v.AuthURL(ctx, api.AuthURLRequest{AuthMethodName: a.Method, RedirectURI: v.callbackURL(), ClientNonce: a.Nonce})
	if err != nil {
		v.showSignInFor(a.To, http.StatusBadGateway, err.Error())
		return nil
	}
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	http.SetCookie(v.w, &http.Cookie{Name: attemptCookieName(v.Request), Value: base64.RawURLEncoding.EncodeToString(text), Path: oidcCallbackPath, MaxAge: 600, HttpOnly: true, Secure: v.TLS != nil, SameSite: http.SameSiteLaxMode})
	http.Redirect(v.w, v.Request, response.AuthURL, http.StatusSeeOther)
	return nil
}

// completeSignIn exchanges the provider's code for a token.
func completeSignIn(v *pageRequest) error {
	q := v.URL.Query()
	if !q.Has("code") && !q.Has("error") { // an old link to the token page
		return v.redirect("/ui/sign-in")
	}
	var a oidcAttempt
	if cookie, err := v.Cookie(attemptCookieName(v.Request)); err == nil {
		text, _ := base64.RawURLEncoding.DecodeString(cookie.Value)
		_ = json.Unmarshal(text, &a) // missing fields are rejected later
	}
	http.SetCookie(v.w, &http.Cookie{Name: attemptCookieName(v.Request), Path: oidcCallbackPath, MaxAge: -1, HttpOnly: true, SameSite: http.SameSiteLaxMode})
	if providerErr := q.Get("error"); providerErr != "" {
		v.showSignInFor(a.To, http.StatusForbidden, "The identity provider denied the sign-in: "+strings.TrimSpace(providerErr+" "+q.Get("error_description")))
		return nil
	}
	if a.Nonce == "" {
		v.showSignInFor(a.To, http.StatusBadRequest, "This sign-in attempt has expired or was started in another browser. Sign in again.")
		return nil
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	token, err := v.CompleteAuth(ctx, api.CompleteAuthRequest{AuthMethodName: a.Method, RedirectURI: v.callbackURL(), ClientNonce: a.Nonce, State: q.Get("state"), Code: q.Get("code"), Iss: q.Get("iss")})
	if err != nil {
		v.showSignInFor(a.To, http.StatusForbidden, err.Error())
		return nil
	}
	v.setCookie(token.SecretID)
	if a.To == "" || !strings.HasPrefix(a.To, "/ui/") {
		a.To = "/ui/"
	}
	v.redirectByRefresh(a.To)
	return nil
}

// signInLink returns the URL of the sign-in page that returns to page.
func signInLink(page string) string { return "/ui/sign-in?to=" + url.QueryEscape(page) }
