//go:build linux

package image

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
)

// registryProxy serves a test registry at another address, and records the requests.
type registryProxy struct {
	*httptest.Server
	mu        sync.Mutex
	requests  []*http.Request
	intercept func(http.ResponseWriter, *http.Request) bool // reports whether it responded; may be nil
}

// newRegistryProxy starts a proxy at a loopback IP address.
func newRegistryProxy(t *testing.T, ip string, origin *testRegistry) *registryProxy {
	t.Helper()
	listener, err := net.Listen("tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	p := &registryProxy{}
	p.Server = &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		p.mu.Lock()
		p.requests = append(p.requests, req.Clone(req.Context()))
		intercept := p.intercept
		p.mu.Unlock()
		if intercept == nil || !intercept(w, req) {
			origin.Config.Handler.ServeHTTP(w, req)
		}
	})}}
	p.Start()
	t.Cleanup(p.Close)
	return p
}

func (p *registryProxy) host() string { return p.Listener.Addr().String() }

func (p *registryProxy) setIntercept(intercept func(http.ResponseWriter, *http.Request) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.intercept = intercept
}

// failWith makes the requests whose path contains part fail.
func (p *registryProxy) failWith(part string, status int, retryAfter string) {
	p.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if !strings.Contains(req.URL.Path, part) {
			return false
		}
		w.Header().Set("Retry-After", retryAfter)
		http.Error(w, "upstream not found", status) // the text must not decide
		return true
	})
}

func (p *registryProxy) takeRequests() []*http.Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.requests
	p.requests = nil
	return all
}

// takeManifestMethods returns the methods of the manifest requests since the last call.
func (p *registryProxy) takeManifestMethods() string {
	var methods []string
	for _, req := range p.takeRequests() {
		if strings.Contains(req.URL.Path, "/manifests/") {
			methods = append(methods, req.Method)
		}
	}
	return strings.Join(methods, " ")
}

// TestUnchangedImageNeedsOnlyHead covers Docker Hub's rate limit, which counts GET requests for
// manifests.
func TestUnchangedImageNeedsOnlyHead(t *testing.T) {
	first := openStore(t, t.TempDir(), Settings{})
	origin := newTestRegistry(t)
	origin.push(t, "app:latest", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	registry := newRegistryProxy(t, "127.0.0.1", origin)
	check := func(what string, s *Store, auth *Credentials, want string) Image {
		t.Helper()
		pulled, err := s.Pull(t.Context(), Request{Ref: mustParse(t, registry.host()+"/app"), Auth: auth, Fresh: true}, nil)
		if got := registry.takeManifestMethods(); err != nil || got != want {
			t.Errorf("%s: requests %q, want %q (%v)", what, got, want, err)
		}
		return pulled
	}
	old := check("first pull", first, nil, "HEAD GET")
	check("after an agent restart", openStore(t, first.dir, Settings{}), nil, "HEAD")
	second := openStore(t, t.TempDir(), Settings{Neighbours: &fakePeers{Store: first}})
	check("a peer has it", second, nil, "HEAD")
	private, auth := openStore(t, t.TempDir(), Settings{}), &Credentials{Username: "u", Password: "p"}
	check("first pull with credentials", private, auth, "HEAD GET")
	check("second pull with credentials", private, auth, "HEAD")

	origin.push(t, "app:latest", imageOf(t, layerOf(t, fileEntry("a", "2"))))
	if check("the tag moved", second, nil, "HEAD GET").ID == old.ID {
		t.Error("the outdated image was used")
	}
	registry.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if req.Method == http.MethodHead {
			w.WriteHeader(http.StatusNotImplemented)
		}
		return req.Method == http.MethodHead
	})
	check("HEAD is not supported", second, nil, "HEAD GET")

	registry.failWith("/manifests/", http.StatusForbidden, "")
	if _, err := private.Pull(t.Context(), Request{Ref: mustParse(t, registry.host()+"/app"), Fresh: true}, nil); !errors.Is(err, driver.ErrInvalid) {
		t.Errorf("cached metadata replaced the registry's refusal: %v", err)
	}
}

func TestRateLimitedPullUsesPeer(t *testing.T) {
	first := openStore(t, t.TempDir(), Settings{})
	origin := newTestRegistry(t)
	origin.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	registry := newRegistryProxy(t, "127.0.0.1", origin)
	ref := mustParse(t, registry.host()+"/app:1")
	mustPull(t, first, ref)
	registry.failWith("/manifests/", http.StatusTooManyRequests, "3600")
	mustPull(t, openStore(t, t.TempDir(), Settings{Neighbours: &fakePeers{Store: first}}), ref)

	registry.takeRequests()
	_, err := openStore(t, t.TempDir(), Settings{}).Pull(t.Context(), Request{Ref: ref}, nil)
	if got := registry.takeManifestMethods(); err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "wait 1h0m0s") || got != "HEAD" {
		t.Errorf("without a peer: requests %q, error %v; want one HEAD and a retryable rate limit error", got, err)
	}
}

// TestPullWaitsForRetryAfter uses a registry that refuses each request once, and treats an early
// retry as a permanent failure.
func TestPullWaitsForRetryAfter(t *testing.T) {
	t.Parallel()
	s := openStore(t, t.TempDir(), Settings{})
	origin := newTestRegistry(t)
	layer := layerOf(t, fileEntry("a", "1"))
	layerDigest, err := layer.Digest()
	if err != nil {
		t.Fatal(err)
	}
	origin.push(t, "app:1", imageOf(t, layer))
	registry := newRegistryProxy(t, "127.0.0.1", origin)
	var refusedAt sync.Map
	registry.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if !strings.HasSuffix(req.URL.Path, "/manifests/1") && !strings.HasSuffix(req.URL.Path, layerDigest.Hex) {
			return false
		}
		switch at, again := refusedAt.LoadOrStore(req.URL.Path, time.Now()); {
		case !again:
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		case time.Since(at.(time.Time)) < time.Second:
			w.WriteHeader(http.StatusForbidden)
		default:
			return false
		}
		return true
	})
	mustPull(t, s, mustParse(t, registry.host()+"/app:1"))
}

func TestMirrorRefusalKeepsOutageTemporary(t *testing.T) {
	first := openStore(t, t.TempDir(), Settings{})
	origin := newTestRegistry(t)
	origin.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	registry, emptyMirror := newRegistryProxy(t, "127.0.0.1", origin), newTestRegistry(t)
	ref := mustParse(t, registry.host()+"/app:1")
	mustPull(t, first, ref)
	settings := Settings{Registries: Registries{Keys: AuthConfig{File: emptyDockerConfig(t)}, Mirrors: map[string][]string{registry.host(): {emptyMirror.URL}}}}
	for _, outage := range []func(){func() { registry.failWith("/", http.StatusServiceUnavailable, "") }, registry.Close} {
		outage()
		settings.Neighbours = nil
		_, err := openStore(t, t.TempDir(), settings).Pull(t.Context(), Request{Ref: ref}, nil)
		if err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "mirror "+emptyMirror.host()) {
			t.Errorf("want a temporary error that names the mirror: %v", err)
		}
		settings.Neighbours = &fakePeers{Store: first}
		mustPull(t, openStore(t, t.TempDir(), settings), ref)
	}
}

func TestMirrorIsAskedBelowItsPath(t *testing.T) {
	origin := newTestRegistry(t)
	origin.push(t, "hub-proxy/library/app:1", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	mirror, upstream := newRegistryProxy(t, "127.0.0.1", origin), newTestRegistry(t)
	for _, path := range []string{"/v2/hub-proxy", "/hub-proxy"} {
		r := Registries{Keys: AuthConfig{File: emptyDockerConfig(t)}, Mirrors: map[string][]string{upstream.host(): {mirror.URL + path}}}
		found, err := r.resolve(t.Context(), mustParse(t, upstream.host()+"/library/app:1"), nil)
		if err != nil {
			t.Fatal(err)
		}
		found.Close()
		for _, req := range mirror.takeRequests()[1:] { // after the ping
			if got := req.URL.Query().Get("ns"); got != upstream.host() {
				t.Errorf("got %s has ns=%q, want %q", req.URL, got, upstream.host())
			}
		}
	}
}

// requireToken returns an interceptor that challenges requests without the current token.
func requireToken(realm string, token func() string) func(http.ResponseWriter, *http.Request) bool {
	return func(w http.ResponseWriter, req *http.Request) bool {
		if req.Header.Get("Authorization") == "Bearer "+token() {
			return false
		}
		w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm=%q,service="test"`, realm))
		w.WriteHeader(http.StatusUnauthorized)
		return true
	}
}

// serveToken returns an interceptor that acts as a token server.
func serveToken(token func() string) func(http.ResponseWriter, *http.Request) bool {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		fmt.Fprintf(w, `{"token":%q}`, token())
		return true
	}
}

func TestPrivateTokenServerNeedsSameHostOrSetting(t *testing.T) {
	origin := newTestRegistry(t)
	origin.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	token := func() string { return "t" }
	registry, sameHost, otherHost := newRegistryProxy(t, "127.0.0.2", origin), newRegistryProxy(t, "127.0.0.2", origin), newRegistryProxy(t, "127.0.0.1", origin)
	otherHost.setIntercept(serveToken(token))
	sameHost.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if req.URL.Path == "/redirect" {
			http.Redirect(w, req, otherHost.URL, http.StatusFound)
			return true
		}
		return serveToken(token)(w, req)
	})
	resolve := func(realm string, r Registries) error {
		registry.setIntercept(requireToken(realm, token))
		found, err := r.resolve(t.Context(), mustParse(t, registry.host()+"/app:1"), nil)
		if err == nil {
			found.Close()
		}
		return err
	}
	if err := resolve(sameHost.URL, Registries{}); err != nil {
		t.Errorf("on the registry's host: %v", err)
	}
	for _, realm := range []string{otherHost.URL, strings.Replace(otherHost.URL, "127.0.0.1", "localhost", 1), sameHost.URL + "/redirect"} {
		if err := resolve(realm, Registries{}); err == nil || !strings.Contains(err.Error(), "registry_token_servers") || len(otherHost.takeRequests()) > 0 {
			t.Errorf("%s: %v, want a refusal without a request", realm, err)
		}
	}
	if err := resolve(otherHost.URL, Registries{TokenServers: map[string][]string{registry.host(): {otherHost.URL}}}); err != nil {
		t.Errorf("configured: %v", err)
	}
}

// TestRedirectToOtherRegistry uses a vanity host that redirects to a registry whose tokens are good
// for one request.
func TestRedirectToOtherRegistry(t *testing.T) {
	origin := newTestRegistry(t)
	origin.push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	vanity, target, tokens := newRegistryProxy(t, "127.0.0.1", origin), newRegistryProxy(t, "127.0.0.1", origin), newRegistryProxy(t, "127.0.0.1", origin)
	var used atomic.Int32
	token := func() string { return fmt.Sprint("t", used.Load()) }
	tokens.setIntercept(serveToken(token))
	target.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		refused := requireToken(tokens.URL, token)(w, req)
		if !refused {
			used.Add(1)
		}
		return refused
	})
	vanity.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		http.Redirect(w, req, target.URL+req.URL.Path, http.StatusTemporaryRedirect)
		return true
	})
	found, err := Registries{}.resolve(t.Context(), mustParse(t, vanity.host()+"/app:1"), &Credentials{Username: "u", Password: "p"})
	if err != nil {
		t.Fatal(err)
	}
	found.Close()
	for _, req := range append(target.takeRequests(), tokens.takeRequests()...) {
		if _, _, ok := req.BasicAuth(); ok {
			t.Errorf("%s%s received the credentials of another registry", req.Host, req.URL)
		}
	}
}

func TestIdentityTokenIsExchanged(t *testing.T) {
	origin := newTestRegistry(t)
	origin.push(t, "team/app:1", imageOf(t, layerOf(t, fileEntry("a", "1"))))
	registry, tokens := newRegistryProxy(t, "127.0.0.1", origin), newRegistryProxy(t, "127.0.0.1", origin)
	registry.setIntercept(requireToken(tokens.URL, func() string { return "access" }))
	tokens.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		req.ParseForm()
		if req.PostForm.Encode() != "client_id=cluster&grant_type=refresh_token&refresh_token=id&scope=repository%3Ateam%2Fapp%3Apull&service=test" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		fmt.Fprint(w, `{"access_token":"access"}`)
		return true
	})
	found, err := Registries{}.resolve(t.Context(), mustParse(t, registry.host()+"/team/app:1"), &Credentials{IdentityToken: "id"})
	if err != nil {
		t.Fatal(err)
	}
	found.Close()
}
