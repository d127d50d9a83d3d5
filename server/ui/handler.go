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
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Config is what the interface is made of.
type Config struct {
	API    http.Handler // of the agent: what is not below /ui/ goes there, and what pages ask
	Logger *slog.Logger
}

type handler struct {
	Config
	pages   *http.ServeMux
	renders renderGroup
}

// New is the API with the interface below /ui/. It may be used concurrently.
func New(c Config) http.Handler {
	h := &handler{Config: c, pages: http.NewServeMux(), renders: renderGroup{pending: map[[sha256.Size]byte]*sharedRender{}}}
	page := func(path string, show func(*pageRequest) error) { h.pages.Handle("GET /ui/"+path, h.pageHandler(show)) }
	act := func(path string, do func(*pageRequest) error) { h.pages.Handle("POST /ui/"+path, h.pageHandler(do)) }

	h.pages.Handle("GET /ui/{$}", h.sharedPageHandler(showCluster))
	h.pages.Handle("GET /ui/jobs", h.sharedPageHandler(showJobs))
	page("jobs/run", showRun)
	act("jobs/run", planOrRun)
	h.pages.Handle("GET /ui/clients/{node}", h.sharedPageHandler(showNode))
	page("clients/{node}/curves", showNodeCharts)
	act("clients/{node}", changeNode)
	page("clients/{node}/drain", showDrain)
	h.jobRoutes()
	h.allocRoutes()
	h.serviceRoutes()
	h.variableRoutes()
	h.accessRoutes()
	page("search", showSearch)
	for path, to := range map[string]string{ // as tools of the ecosystem have them
		"topology": "/ui/", "clients": "/ui/#nodes", "servers": "/ui/#servers", "servers/{server}": "/ui/#servers", "evaluations": "/ui/#events",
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

// ServeHTTP answers one request.
func (h *handler) ServeHTTP(w http.ResponseWriter, hr *http.Request) {
	switch {
	case strings.HasPrefix(hr.URL.Path, "/ui/"):
	case hr.URL.Path == "/ui", hr.URL.Path == "/" && strings.Contains(hr.Header.Get("Accept"), "text/html"):
		http.Redirect(w, hr, "/ui/", http.StatusTemporaryRedirect)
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
	h.pages.ServeHTTP(w, hr)
}

// setSecurityHeaders has browsers keep other sites out of a page, and the page to itself: nothing is loaded from elsewhere, no script stands in a page, and nobody
// shows it within his own.
func setSecurityHeaders(header http.Header) {
	header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self' "+styleHash()+"; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	header.Set("X-Frame-Options", "DENY")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
}

// pageRequest is one request for a page: who looks, and where to write.
type pageRequest struct {
	*localClient
	w http.ResponseWriter
	*http.Request
	now time.Time
}

// pageTimeout is how long a page may take.
const pageTimeout = 20 * time.Second

// pageHandler has do answer, and says in a page of its own what went wrong.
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

// maxForm is the length of the longest form: a job's text, escaped.
const maxForm = 4 << 20

// checkSameOrigin refuses what pages of other sites send. Every browser says where a form comes from, by one of two headers; what says nothing is no browser, and
// has the API.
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

// withTimeout is the context of a page that reads.
func (v *pageRequest) withTimeout() (context.Context, context.CancelFunc) {
	return context.WithTimeout(v.Context(), pageTimeout)
}

// redirect has the browser go on at an address of this interface.
func (v *pageRequest) redirect(to string) error {
	http.Redirect(v.w, v.Request, to, http.StatusSeeOther)
	return nil
}

// showError says what went wrong, and what to do. Who may not see the page is asked who he is.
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

// statusOf is the HTTP status of a page that says why something did not work. Clients of the API know some of these as 500, which reads to people and
// their tools as a fault of the cluster.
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

// errorPage is the page about something that did not work.
type errorPage struct {
	Title, Text string
	Back        string // where the person came from
	Posted      bool   // he wanted to change something
}

var errorTitles = map[cluster.Code]string{
	cluster.CodeNotFound: "Not found", cluster.CodeForbidden: "Permission denied", cluster.CodeUnavailable: "Servers unavailable",
	cluster.CodeConflict: "Conflict", cluster.CodeRejected: "Request rejected", cluster.CodeInvalid: "Invalid request",
}

// localPath is the path of an address of this interface, "" if it is another's.
func localPath(address, host string) string {
	u, err := url.Parse(address)
	if err != nil || address == "" || u.Host != "" && u.Host != host || !strings.HasPrefix(u.Path, "/ui/") {
		return ""
	}
	return u.RequestURI()
}
