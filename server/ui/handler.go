// This file implements routing, security headers, CSRF protection and error pages.

package ui

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Config configures the web UI.
type Config struct {
	API    http.Handler // the agent's API; serves the pages' requests and all paths outside /ui/
	Logger *slog.Logger
}

type handler struct {
	Config
	pages   *http.ServeMux
	renders renderGroup
}

// New returns a handler that serves the UI under /ui/ and the API elsewhere. It is safe for
// concurrent use.
func New(c Config) http.Handler {
	h := &handler{Config: c, pages: http.NewServeMux(), renders: renderGroup{pending: map[[sha256.Size]byte]*sharedRender{}}}
	page := func(path string, show func(*pageRequest) error) { h.pages.Handle("GET /ui/"+path, h.pageHandler(show)) }
	act := func(path string, do func(*pageRequest) error) { h.pages.Handle("POST /ui/"+path, h.pageHandler(do)) }

	h.pages.Handle("GET /ui/{$}", h.sharedPageHandler(showCluster))
	h.pages.Handle("GET /ui/usage", h.sharedPageHandler(showApplicationUsage))
	h.pages.Handle("GET /ui/jobs", h.sharedPageHandler(showJobs))
	page("jobs/run", showRun)
	act("jobs/run", planOrRun)
	h.pages.Handle("GET /ui/clients", h.sharedPageHandler(showNodes))
	h.pages.Handle("GET /ui/clients/{node}", h.sharedPageHandler(showNode))
	page("clients/{node}/curves", showNodeHistory)
	act("clients/{node}", changeNode)
	page("clients/{node}/drain", showDrain)
	h.pages.Handle("GET "+impactURL, h.sharedPageHandler(showImpacts))
	h.pages.Handle("GET "+impactURL+"/{node}", h.sharedPageHandler(showNodeImpact))
	h.projectRoutes()
	h.jobRoutes()
	h.allocRoutes()
	h.logRoutes()
	h.serviceRoutes()
	h.volumeRoutes()
	h.variableRoutes()
	h.accessRoutes()
	h.settingsRoutes()
	page("search", showSearch)
	page("images", showImages)
	act("images/remove", removeImage)
	for path, to := range map[string]string{ // Nomad's UI paths
		"topology": "/ui/", "nodes": "/ui/clients", "servers": "/ui/#servers", "servers/{server}": "/ui/#servers", "evaluations": "/ui/#events",
		"variables/path/{path...}": "/ui/variables",
	} {
		page(path, func(v *pageRequest) error { return v.redirect(to) })
	}
	page("changes", streamChanges)

	page("sign-in", showSignIn)
	act("sign-in", signIn)
	act("sign-out", signOut)
	page("sign-in/provider", startOIDCSignIn)
	page(strings.TrimPrefix(oidcCallbackPath, "/ui/"), completeSignIn)
	page("", func(*pageRequest) error {
		return cluster.Errorf(cluster.CodeNotFound, "This page does not exist. It may have moved, or the URL is incomplete.")
	})
	return h
}

// ServeHTTP serves a page or an asset, or passes the request to the API.
func (h *handler) ServeHTTP(w http.ResponseWriter, hr *http.Request) {
	switch {
	case strings.HasPrefix(hr.URL.Path, "/ui/"):
	case hr.URL.Path == "/ui", hr.URL.Path == "/" && strings.Contains(hr.Header.Get("Accept"), "text/html"):
		http.Redirect(w, hr, api.HomePage(hr.URL), http.StatusTemporaryRedirect)
		return
	default:
		h.API.ServeHTTP(w, hr)
		return
	}
	if strings.HasPrefix(hr.URL.Path, assetPrefix) {
		serveAsset(w, hr)
		return
	}
	setSecurityHeaders(w.Header())
	if hr.Method == http.MethodHead {
		hr = hr.Clone(hr.Context())
		hr.Method = http.MethodGet // net/http leaves out the body
	}
	if hr.Method == http.MethodGet && hr.URL.Query().Has(oneTimeParam) {
		h.pageHandler(signInOnce).ServeHTTP(w, hr)
		return
	}
	h.pages.ServeHTTP(w, hr)
}

// setSecurityHeaders forbids external resources, inline scripts, framing and caching.
func setSecurityHeaders(header http.Header) {
	header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self' "+styleHash()+"; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	header.Set("X-Frame-Options", "DENY")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
}

// pageRequest is a request for a page, with an API client for its user.
type pageRequest struct {
	*localClient
	w http.ResponseWriter
	*http.Request
	now        time.Time
	incomplete atomic.Bool // see withUsageTimeout
}

// pageTimeout is how long a page may take.
const pageTimeout = 20 * time.Second

// pageHandler adapts do to an http.Handler. It checks the origin of forms and renders errors as
// pages.
func (h *handler) pageHandler(do func(*pageRequest) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		client, err := newLocalClient(h.API, hr, tokenFromCookie(hr))
		v := &pageRequest{localClient: client, w: w, Request: hr, now: time.Now()}
		if err == nil && hr.Method == http.MethodPost {
			err = checkSameOrigin(hr)
			hr.Body = http.MaxBytesReader(w, hr.Body, maxForm)
		}
		if err == nil {
			err = do(v)
		}
		if err != nil && hr.Context().Err() == nil {
			h.showError(v, err)
		}
	})
}

// maxForm limits a form, in bytes. It fits an escaped job file.
const maxForm = 4 << 20

// checkSameOrigin prevents cross-site request forgery. Every browser sends Sec-Fetch-Site or
// Origin; other clients should use the API.
func checkSameOrigin(hr *http.Request) error {
	site, origin := hr.Header.Get("Sec-Fetch-Site"), hr.Header.Get("Origin")
	if site == "same-origin" {
		return nil
	}
	if u, err := url.Parse(origin); site == "" && err == nil && u.Host != "" && u.Host == hr.Host {
		return nil
	}
	return cluster.Errorf(cluster.CodeForbidden, "Cross-origin request rejected. Open the web UI and repeat the action there.")
}

// withTimeout returns the request's context, limited to pageTimeout.
func (pr *pageRequest) withTimeout() (context.Context, context.CancelFunc) {
	return context.WithTimeout(pr.Context(), pageTimeout)
}

// redirect redirects to a path of the UI.
func (pr *pageRequest) redirect(to string) error {
	http.Redirect(pr.w, pr.Request, to, http.StatusSeeOther)
	return nil
}

// showError renders an error page, or the sign-in page if the user lacks a valid token.
func (h *handler) showError(v *pageRequest, err error) {
	code := cluster.CodeOf(err)
	if code == cluster.CodeForbidden && v.Method == http.MethodGet && v.localClient != nil {
		if v.reloadIfCrossSite() {
			return
		}
		if v.token == "" {
			v.showSignInFor(v.URL.RequestURI(), http.StatusForbidden, "")
			return
		}
		ctx, cancel := v.withTimeout()
		defer cancel()
		if _, _, unknown := v.Token(ctx, "self", api.Query{}); cluster.CodeOf(unknown) == cluster.CodeForbidden {
			v.setCookie("")
			v.token = ""
			v.showSignInFor(v.URL.RequestURI(), http.StatusForbidden, "Your token has expired or was revoked. Sign in again.")
			return
		}
	}
	status := statusOf(err)
	text := err.Error()
	if errors.Is(err, context.DeadlineExceeded) {
		status, text = http.StatusGatewayTimeout, "The request to the servers timed out. Try again in a moment."
	}
	h.Logger.Debug("web UI request failed", "path", v.URL.Path, "err", err)
	f := errorPage{Title: errorTitles[code], Text: text, Back: cmp.Or(localPath(v.Header.Get("Referer"), v.Host), "/ui/"), Posted: v.Method == http.MethodPost}
	f.Title = cmp.Or(f.Title, "Request failed")
	v.renderStatic(status, "error", f.Title, f)
}

// statusOf returns the HTTP status of an error page. It is more specific than the API's, which
// Nomad clients depend on.
func statusOf(err error) int {
	switch code := cluster.CodeOf(err); code {
	case cluster.CodeConflict:
		return http.StatusConflict
	case cluster.CodeRejected:
		return http.StatusUnprocessableEntity
	case cluster.CodeUnavailable:
		return http.StatusServiceUnavailable
	default:
		return code.Status()
	}
}

type errorPage struct {
	Title, Text string
	Back        string // the referring page
	Posted      bool   // the request was a form submission
}

var errorTitles = map[cluster.Code]string{
	cluster.CodeNotFound: "Not found", cluster.CodeForbidden: "Permission denied", cluster.CodeUnavailable: "Servers unavailable",
	cluster.CodeConflict: "Conflict", cluster.CodeRejected: "Request rejected", cluster.CodeInvalid: "Invalid request",
}

var errUnknownAction error = cluster.Errorf(cluster.CodeNotFound, "Unknown action.")

// localPath returns the path and query of a URL of this UI, or "" for any other URL.
func localPath(address, host string) string {
	u, err := url.Parse(address)
	if err != nil || address == "" || u.Host != "" && u.Host != host || !strings.HasPrefix(u.Path, "/ui/") {
		return ""
	}
	return u.RequestURI()
}
