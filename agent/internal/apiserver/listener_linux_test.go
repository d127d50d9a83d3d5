package apiserver

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/web"
)

// localAddr is the only loopback address that counts as local in these tests.
var localAddr = netip.MustParseAddr("127.0.0.1")

// startServer serves the handlers through an apiListener on all addresses, and returns its port and
// CA. limit caps remote connections; 0 keeps the default.
func startServer(t *testing.T, local, remote http.Handler, limit int) (port string, authority *pki.Authority) {
	t.Helper()
	authority, err := pki.NewAuthority(cluster.ID{9})
	if err != nil {
		t.Fatal(err)
	}
	s := &certSource{issue: authority.NewAPICert, names: []string{"localhost", pki.ServerName}, logger: slog.New(slog.DiscardHandler)}
	listener, err := net.Listen("tcp4", "0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	d := newAPIListener(listener, s.tlsConfig())
	d.isLocal = func(ip netip.Addr) bool { return ip == localAddr }
	if limit > 0 {
		d.limiter = link.NewConnLimiter(limit, limit)
	}
	server := web.HTTPServer(t.Context(), routeByOrigin(local, remote, s.logger), s.logger)
	server.ConnContext = (&Server{cfg: Config{Logger: s.logger}}).connContext
	served := make(chan error, 1)
	go func() { served <- server.Serve(d) }()
	t.Cleanup(func() {
		server.Close()
		<-served
	})
	_, port, _ = net.SplitHostPort(listener.Addr().String())
	return port, authority
}

// namedHandler responds with its name and whether the request used TLS.
func namedHandler(name string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s TLS=%t", name, r.TLS != nil)
	})
}

// httpGet requests a URL from the given source address.
func httpGet(t *testing.T, from, url, token string, config *tls.Config) (status int, text string) {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	client := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: config, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Nomad-Token", token)
	resp, err := client.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func TestRequestsAreRoutedByOriginAndTLS(t *testing.T) {
	port, authority := startServer(t, namedHandler("home"), namedHandler("outside"), 0)
	config := pki.APIClientTLS(pki.Fingerprint(authority.Certificate))
	for _, test := range []struct {
		from, url, token string
		status           int
		text             string
	}{
		{"127.0.0.1", "http://127.0.0.1:", "", 200, "home TLS=false"},
		{"127.0.0.2", "http://127.0.0.2:", "", 400, "remote clients must use HTTPS: connect to https://127.0.0.2:" + port},
		{"127.0.0.2", "http://127.0.0.1:", "secret", 400, "remote clients must use HTTPS: connect to https://127.0.0.1:" + port},
		{"127.0.0.2", "https://127.0.0.2:", "", 403, "Permission denied: no token was sent"},
		{"127.0.0.2", "https://127.0.0.2:", "secret", 200, "outside TLS=true"},
		{"127.0.0.1", "https://127.0.0.1:", "secret", 200, "outside TLS=true"},
		{"127.0.0.1", "https://127.0.0.1:", "", 403, "Permission denied: no token was sent"},
	} {
		if status, text := httpGet(t, test.from, test.url+port+"/v1/jobs", test.token, config); status != test.status || !strings.HasPrefix(text, test.text) {
			t.Errorf("from %s, GET %s with token %q = %d %s, want %d %q", test.from, test.url, test.token, status, text, test.status, test.text)
		}
	}
	if status, text := httpGet(t, "127.0.0.2", "https://127.0.0.2:"+port+"/", "", config); status != 200 || !strings.Contains(text, "This is a cluster API") {
		t.Errorf("got %d %s, want 200 and the API notice", status, text)
	}
	if status, text := httpGet(t, "127.0.0.2", "https://127.0.0.2:"+port+"/v1/agent/health", "", config); status != 200 || text != "outside TLS=true" {
		t.Errorf("got %d %s, want 200 and \"outside TLS=true\"", status, text)
	}
}

// A remote host that holds connections open gets no more, while local callers are still served.
func TestConnectionLimitSparesLocalCallers(t *testing.T) {
	port, authority := startServer(t, namedHandler("home"), namedHandler("outside"), 3)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP("127.0.0.2")}}
	open := func() net.Conn {
		conn, err := dialer.DialContext(t.Context(), "tcp", "127.0.0.2:"+port)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	var idle []net.Conn
	for range 3 {
		idle = append(idle, open())
	}
	if _, err := bufio.NewReader(open()).ReadByte(); err == nil {
		t.Error("a fourth connection was not closed")
	}
	if status, text := httpGet(t, "127.0.0.1", "http://127.0.0.1:"+port+"/", "", nil); status != 200 {
		t.Errorf("a local caller was rejected: %d %s", status, text)
	}
	fmt.Fprint(idle[0], "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if text, err := io.ReadAll(idle[0]); err != nil || !strings.Contains(string(text), "https://x") {
		t.Errorf("got %q, %v; want a response that contains https://x", text, err)
	}
	for status := 0; status != 200 && t.Context().Err() == nil; { // the slot is freed shortly after the connection closes
		status, _ = httpGet(t, "127.0.0.2", "https://127.0.0.2:"+port+"/", "", pki.APIClientTLS(pki.Fingerprint(authority.Certificate)))
	}
}
