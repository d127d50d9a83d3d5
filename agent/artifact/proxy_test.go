package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// fakeProxy records what it is asked for. It connects only to the test's own servers, which it
// tells apart by port.
type fakeProxy struct {
	servers []*httptest.Server

	mu       sync.Mutex
	requests []string
}

func (p *fakeProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	p.requests = append(p.requests, r.Method+" "+r.URL.Host)
	p.mu.Unlock()
	if r.Header.Get("Proxy-Authorization") != "Basic bWU6c2VzYW1l" { // me:sesame
		w.WriteHeader(http.StatusProxyAuthRequired)
		return
	}
	for _, s := range p.servers {
		if strings.HasSuffix(s.URL, ":"+r.URL.Port()) {
			p.pass(w, r, s)
			return
		}
	}
	w.WriteHeader(http.StatusForbidden)
}

func (p *fakeProxy) pass(w http.ResponseWriter, r *http.Request, to *httptest.Server) {
	if r.Method != http.MethodConnect {
		to.Config.Handler.ServeHTTP(w, r)
		return
	}
	server, err := net.Dial("tcp", to.Listener.Addr().String())
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer server.Close()
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go io.Copy(client, server)
	io.Copy(server, client)
}

func TestProxyKeepsAddressFilter(t *testing.T) {
	forbidden := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the blocked server got a request") }))
	defer forbidden.Close()
	files := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/away" {
			http.Redirect(w, r, forbidden.URL+"/a", http.StatusFound)
		}
		io.WriteString(w, "1")
	})
	plain, secure, denied := httptest.NewServer(files), httptest.NewTLSServer(files), httptest.NewServer(files)
	defer plain.Close()
	defer secure.Close()
	defer denied.Close()
	port := func(s *httptest.Server) string { return s.URL[strings.LastIndexByte(s.URL, ':')+1:] }
	expand := strings.NewReplacer("PLAIN", port(plain), "SECURE", port(secure), "DENIED", port(denied), "FORBIDDEN", port(forbidden)).Replace

	for name, c := range map[string]struct {
		source, host, password string
		resolvesNames          bool
		requests, err          string
	}{
		"an address":                {source: "http://127.0.0.1:PLAIN/a", requests: "GET 127.0.0.1:PLAIN"},
		"a name":                    {source: "http://files.test:PLAIN/a", requests: "CONNECT 127.0.0.1:PLAIN"},
		"a name with TLS":           {source: "https://files.test:SECURE/a", requests: "CONNECT 127.0.0.1:SECURE"},
		"an unknown name":           {source: "http://unknown.test:PLAIN/a", err: "proxy_resolves_names"},
		"a tunnel is refused":       {source: "http://files.test:DENIED/a", requests: "CONNECT 127.0.0.1:DENIED", err: "(403 Forbidden); to give the proxy host names"},
		"a blocked address":         {source: "http://127.0.0.1:FORBIDDEN/a", err: "is blocked"},
		"a blocked name":            {source: "https://files.test:FORBIDDEN/a", err: "is blocked"},
		"a blocked redirect":        {source: "http://127.0.0.1:PLAIN/away", requests: "GET 127.0.0.1:PLAIN", err: "is blocked"},
		"a Host header":             {source: "http://127.0.0.1:PLAIN/a", host: "127.0.0.1:FORBIDDEN", requests: "CONNECT 127.0.0.1:PLAIN"},
		"a wrong password":          {source: "http://127.0.0.1:PLAIN/a", password: "x", requests: "GET 127.0.0.1:PLAIN", err: "valid user and password"},
		"names: an unknown one":     {source: "http://unknown.test:PLAIN/a", resolvesNames: true, requests: "GET unknown.test:PLAIN"},
		"names: with TLS":           {source: "https://unknown.test:SECURE/a", resolvesNames: true, requests: "CONNECT unknown.test:SECURE"},
		"names: a blocked one":      {source: "http://files.test:FORBIDDEN/a", resolvesNames: true, err: "is blocked"},
		"names: a blocked address":  {source: "https://127.0.0.1:FORBIDDEN/a", resolvesNames: true, err: "is blocked"},
		"names: a numeric notation": {source: "http://0x7f.1:FORBIDDEN/a", resolvesNames: true, err: "is blocked"},
		"names: localhost":          {source: "http://a.LOCALHOST.:FORBIDDEN/a", resolvesNames: true, err: "is blocked"},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := &fakeProxy{servers: []*httptest.Server{plain, secure, forbidden}}
			server := httptest.NewServer(proxy)
			defer server.Close()
			w := newHarness(t)
			w.config.Allow, w.config.ProxyResolvesNames = allowOnly(plain, secure, denied), c.resolvesNames
			w.config.Proxy = func(*url.URL) (*url.URL, error) {
				return &url.URL{Scheme: "http", Host: server.Listener.Addr().String(), User: url.UserPassword("me", "sesame"+c.password)}, nil
			}
			f := New(w.config)
			f.lookupHost = func(_ context.Context, host string) ([]netip.Addr, error) {
				if host != "files.test" {
					return nil, errors.New("no such host")
				}
				return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
			}
			a := cluster.Artifact{GetterSource: expand(c.source), GetterInsecure: true}
			if c.host != "" {
				a.GetterHeaders = map[string]string{"Host": expand(c.host)}
			}
			switch err := f.Fetch(t.Context(), a, w.place, nil); {
			case err != nil && strings.Contains(err.Error(), "sesame"):
				t.Errorf("%v shows the proxy's password", err)
			case c.err != "":
				w.expectError(err, c.err)
			case err != nil:
				t.Error(err)
			default:
				w.expectFiles("local/a=1")
			}
			proxy.mu.Lock()
			defer proxy.mu.Unlock()
			if got := strings.Join(proxy.requests, ", "); got != expand(c.requests) {
				t.Errorf("the proxy got %q, want %q", got, expand(c.requests))
			}
		})
	}
}

func TestProxyFunc(t *testing.T) {
	proxyFor := ProxyFunc("proxy.test:3128", "socks5://me:sesame@proxy.test", ".inside.test,10.0.0.0/8")
	for address, want := range map[string]string{
		"http://files.test/a":        "http://proxy.test:3128 <nil>",
		"http://files.inside.test/a": "<nil> <nil>",
		"https://10.1.2.3/a":         "<nil> <nil>",
		"https://files.test/a":       "<nil> the node's HTTPS_PROXY is not an HTTP proxy: expected a URL such as http://proxy.example:3128",
	} {
		u, _ := url.Parse(address)
		if got := fmt.Sprint(proxyFor(u)); got != want {
			t.Errorf("%s: %s, want %s", address, got, want)
		}
	}
}
