package ingress

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster/route"
)

// aliasOf returns an alias with a server, and a backend that refuses connections.
func aliasOf(t *testing.T, server http.HandlerFunc) *route.AliasNetwork {
	return &route.AliasNetwork{Backends: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:0"), startBackend(t, server).Address}}
}

// nginxAuthServer responds with the status in the header Status, and describes the request in the header Saw.
func nginxAuthServer(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Saw", fmt.Sprintf("%s %s%s, %d bytes, %s %s, %s", r.Method, r.Host, r.RequestURI, r.ContentLength,
		r.Header.Get("X-Original-Method"), r.Header.Get("X-Original-Url"), r.Header.Get("X-Auth-Request-Redirect")))
	w.Header().Set("Set-Cookie", "session=1")
	w.Header().Set("WWW-Authenticate", "Basic")
	status, _ := strconv.Atoi(r.Header.Get("Status"))
	w.WriteHeader(status)
}

func TestAuthRequestToOwnHostStaysInTheIngress(t *testing.T) {
	for _, scheme := range []string{"http", "https"} {
		w := newHarness(t)
		w.enableHTTPS()
		w.config.Table.Middlewares["auth"] = route.Middleware{ForwardAuth: &route.ForwardAuth{Address: scheme + "://$host/oauth2/auth", InsecureSkipVerify: true, AuthRequest: &route.AuthRequest{}}}
		w.addRoute("shop", "PathPrefix(`/`)", serviceOf(startBackend(t, echoRequest)), "auth")
		w.addRoute("oauth2", "Host(`shop.example.org`) && PathPrefix(`/oauth2`)", serviceOf(startBackend(t, nginxAuthServer)))
		w.config.Table.Routers[1].Entries = []string{scheme}
		w.apply()
		for _, c := range []struct {
			host, authStatus string
			want             int
		}{{"shop.example.org", "202", 200}, {"shop.example.org", "401", 401}, {"no-oauth2-route.example.org", "202", 500}} {
			if resp, text := w.get("http://"+c.host+"/", func(r *http.Request) { r.Header.Set("Status", c.authStatus) }); resp.StatusCode != c.want {
				t.Errorf("%s, %+v: got %s %q", scheme, c, resp.Status, text)
			}
		}
	}
}

func TestStreamedRequestBodyIsLimited(t *testing.T) {
	w := newHarness(t)
	started := make(chan struct{}, 1)
	w.config.Table.Middlewares["limit"] = route.Middleware{Buffering: &route.Buffering{MaxRequest: 10, StreamRequest: true}}
	w.addRoute("shop", "PathPrefix(`/`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength < 0 {
			started <- struct{}{}
		}
		io.Copy(io.Discard, r.Body)
	})), "limit")
	w.apply()
	post := func(body io.Reader) int {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://shop.example.org/", body)
		if err != nil {
			t.Fatal(err)
		}
		resp, _ := w.do(r)
		return resp.StatusCode
	}
	for rest, want := range map[string]int{"56789": 200, "56789+": 413} {
		if got := post(strings.NewReader("01234" + rest)); got != want {
			t.Errorf("%q with a length: got %d, want %d", rest, got, want)
		}
		body, upload := io.Pipe()
		go func() {
			defer upload.Close()
			io.WriteString(upload, "01234")
			select {
			case <-started: // the backend has the request before its body ends
				io.WriteString(upload, rest)
			case <-t.Context().Done():
			}
		}()
		if got := post(body); got != want {
			t.Errorf("%q in chunks: got %d, want %d", rest, got, want)
		}
	}
}

func TestStateMarksRoutesThatRedirect(t *testing.T) {
	w := newHarness(t)
	w.config.Table.Middlewares["moved"] = route.Middleware{RedirectRegex: &route.Replacement{Regex: "a", With: "b"}}
	w.addRoute("moved", "Host(`a.test`)", serviceOf(), "moved")
	w.addRoute("stopped", "Host(`c.test`)", serviceOf())
	w.apply()
	if routes := w.state().Routes; !routes[0].Redirects || routes[1].Redirects {
		t.Errorf("got %+v, want only the first route marked", routes)
	}
}

func TestRouterSetsStatusOfRedirectToHTTPS(t *testing.T) {
	w := newHarness(t)
	w.enableHTTPS()
	w.addRoute("shop", "PathPrefix(`/`)", serviceOf())
	w.config.Table.Routers[0].TLS = &route.TLS{RedirectStatus: http.StatusPermanentRedirect}
	w.apply()
	if resp, _ := w.get("http://shop.example.org/"); resp.StatusCode != http.StatusPermanentRedirect {
		t.Errorf("got %s, want 308", resp.Status)
	}
}
