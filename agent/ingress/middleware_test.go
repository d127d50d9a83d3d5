package ingress

import (
	"compress/gzip"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/cluster/cluster/cluster/route"
)

// echoRequest responds with the request line, the headers listed in the Show header, and the body.
func echoRequest(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintf(w, "%s %s", r.Method, r.RequestURI)
	for _, name := range r.Header["Show"] {
		fmt.Fprintf(w, " %s=%s", name, strings.Join(r.Header.Values(name), "|"))
	}
	if r.ContentLength != 0 {
		text, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, " %s", text)
	}
}

// TestMiddlewares sends requests through each middleware, and checks what the client or backend
// receives.
func TestMiddlewares(t *testing.T) {
	authServer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Forwarded-Uri") == "/in?a=b" && r.Header.Get("X-Forwarded-Method") == "POST" && r.Header.Get("Cookie") == "good" && r.ContentLength == 0 {
			w.Header().Set("X-User", "ann")
			return
		}
		w.Header().Set("Location", "/login")
		w.WriteHeader(http.StatusFound)
		fmt.Fprint(w, "who are you?")
	}))
	t.Cleanup(authServer.Close)
	const md5, sha, bcrypt = "ann:$apr1$lZL6Vci1$hEEQLE/RyUnHKW9hUpUL81", "bob:{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=", "cid:$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC"
	type asked struct {
		method, path, headers, body string
		status                      int
		message                     string   // "" is not checked
		has                         []string // response headers; "!Name" must be absent
	}
	for _, c := range []struct {
		name string
		m    route.Middleware
		asks []asked
	}{
		{"redirect to a scheme", route.Middleware{RedirectScheme: &route.RedirectScheme{Scheme: "https", Permanent: true}}, []asked{
			{path: "/a%20b?c", status: 301, has: []string{"Location: https://shop.example.org/a%20b?c"}},
			{method: "POST", path: "/", body: "x", status: 308},
		}},
		{"redirect to a scheme's port", route.Middleware{RedirectScheme: &route.RedirectScheme{Scheme: "https", Port: "8443"}}, []asked{
			{path: "/", status: 302, has: []string{"Location: https://shop.example.org:8443/"}},
		}},
		{"the scheme is right", route.Middleware{RedirectScheme: &route.RedirectScheme{Scheme: "http"}}, []asked{{path: "/", status: 200}}},
		{"redirect by expression", route.Middleware{RedirectRegex: &route.Replacement{Regex: `^http://shop\.(.*)/old/(.*)$`, With: "https://www.$1/new/${2}"}}, []asked{
			{path: "/old/thing", status: 302, has: []string{"Location: https://www.example.org/new/thing"}},
			{path: "/other", status: 200, message: "GET /other"},
		}},
		{"strip a prefix", route.Middleware{StripPrefix: &route.Prefixes{All: []string{"/api", "/v 1"}}}, []asked{
			{path: "/api/x%2Fy?z", status: 200, message: "GET /x%2Fy?z X-Forwarded-Prefix=/api", headers: "Show: X-Forwarded-Prefix"},
			{path: "/api", status: 200, message: "GET /"},
			{path: "/v%201/x", status: 200, message: "GET /x"},
			{path: "/other/api", status: 200, message: "GET /other/api"},
		}},
		{"strip by expression", route.Middleware{StripRegex: &route.Prefixes{All: []string{`/v[0-9]+`}}}, []asked{
			{path: "/v12/x", status: 200, message: "GET /x"}, {path: "/x/v12", status: 200, message: "GET /x/v12"},
		}},
		{"add a prefix", route.Middleware{AddPrefix: &route.Prefixes{All: []string{"/app"}}}, []asked{{path: "/x%2Fy?z", status: 200, message: "GET /app/x%2Fy?z"}}},
		{"replace the path", route.Middleware{ReplacePath: &route.Replacement{With: "/all$1"}}, []asked{{path: "/x/y?z", status: 200, message: "GET /all$1?z"}}},
		{"replace in the path", route.Middleware{ReplacePath: &route.Replacement{Regex: "^/api/(.*)", With: "/$1"}}, []asked{
			{path: "/api/x", headers: "Show: X-Replaced-Path", status: 200, message: "GET /x X-Replaced-Path=/api/x"}, {path: "/x", status: 200, message: "GET /x"},
		}},
		{"add a query", route.Middleware{ReplacePath: &route.Replacement{Regex: "^/u/(.*)", With: "/index.php", Query: "u=${1}"}}, []asked{
			{path: "/u/ada", status: 200, message: "GET /index.php?u=ada"},
			{path: "/u/a%20b&admin=1?c=d", status: 200, message: "GET /index.php?u=a%20b%26admin=1&c=d"},
			{path: "/x?c", status: 200, message: "GET /x?c"},
		}},
		{"replace the query", route.Middleware{ReplacePath: &route.Replacement{Regex: "^/u", With: "/v", Query: "?"}}, []asked{{path: "/u?c", status: 200, message: "GET /v"}}},
		{"redirect with a status", route.Middleware{RedirectRegex: &route.Replacement{Regex: "old", With: "new", Status: 303}}, []asked{{method: "POST", path: "/old", status: 303}}},
		{"sign in", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: "http://auth.sso.svc", AuthSigninURL: "https://auth.example.org/", Network: aliasOf(t, func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(map[string]int{"good": 200, "bad": 403, "": 401}[r.Header.Get("Cookie")])
		})}}, []asked{{path: "/", status: 302, has: []string{"Location: https://auth.example.org/"}}, {path: "/", headers: "Cookie: bad", status: 403}, {path: "/", headers: "Cookie: good", status: 200}}},
		{"alias without backends", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: authServer.URL, Network: &route.AliasNetwork{}}}, []asked{{path: "/", status: 503}}},
		{"nginx's protocol", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: "http://auth.sso:9091/check?m=$request_method", Network: aliasOf(t, nginxAuthServer), AuthResponseHeaders: []string{"Saw", "Remote-User"},
			AuthRequest: &route.AuthRequest{Method: "HEAD", Headers: map[string]string{"X-Auth-Request-Redirect": "$host"}}}}, []asked{
			{method: "POST", path: "/in?a=b", body: "text", headers: "Status: 204\nX-Original-Url: http://open.example.org/\nRemote-User: root\nRemote_user: root\nShow: Saw\nShow: Remote-User\nShow: Remote_user", status: 200,
				message: "POST /in?a=b Saw=HEAD auth.sso/check?m=POST, 0 bytes, POST http://shop.example.org/in?a=b, shop.example.org Remote-User= Remote_user= text", has: []string{"Set-Cookie: session=1"}},
			{path: "/", headers: "Status: 401", status: 401, message: "Unauthorized", has: []string{"Www-Authenticate: Basic", "!Set-Cookie", "!Saw"}},
			{path: "/", headers: "Status: 403", status: 403},
			{path: "/", headers: "Status: 302", status: 500},
		}},
		{"nginx's sign-in", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: "http://auth", Network: aliasOf(t, nginxAuthServer), AuthSigninURL: "https://$host/start?rd=$escaped_request_uri",
			AuthRequest: &route.AuthRequest{AlwaysSetCookie: true}}}, []asked{
			{path: "/a?b&c", headers: "Status: 401", status: 302, has: []string{"Location: https://shop.example.org/start?rd=%2Fa%3Fb%26c", "Set-Cookie: session=1"}},
			{path: "/", headers: "Status: 403", status: 403, has: []string{"Set-Cookie: session=1"}},
		}},
		{"nginx's protocol without a server", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: "http://127.0.0.1:0", AuthRequest: &route.AuthRequest{}}}, []asked{{path: "/", status: 503}}},
		{"basic authentication without users", route.Middleware{BasicAuth: &route.BasicAuth{}}, []asked{{path: "/", headers: "Authorization: Basic " + basicCredentials(":"), status: 401}}},
		{"basic authentication", route.Middleware{BasicAuth: &route.BasicAuth{Users: []string{md5, sha, bcrypt}, Realm: "the shop", HeaderField: "X-User", RemoveHeader: true}}, []asked{
			{path: "/", status: 401, has: []string{`Www-Authenticate: Basic realm="the shop"`}},
			{path: "/", headers: "Authorization: Basic " + basicCredentials("ann:myPassword") + "\nShow: X-User\nShow: Authorization", status: 200, message: "GET / X-User=ann Authorization="},
			{path: "/", headers: "Authorization: Basic " + basicCredentials("bob:myPassword"), status: 200},
			{path: "/", headers: "Authorization: Basic " + basicCredentials("cid:myPassword"), status: 200},
			{path: "/", headers: "Authorization: Basic " + basicCredentials("cid:myPassword"), status: 200},
			{path: "/", headers: "Authorization: Basic " + basicCredentials("ann:wrong"), status: 401},
			{path: "/", headers: "Authorization: Basic " + basicCredentials("dan:myPassword"), status: 401},
		}},
		{"forward authentication", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: authServer.URL, AuthResponseHeaders: []string{"X-User", "X-Group"}}}, []asked{
			{method: "POST", path: "/in?a=b", body: "text", headers: "Cookie: good\nX-Group: admins\nShow: X-User\nShow: X-Group", status: 200, message: "POST /in?a=b X-User=ann X-Group= text"},
			{path: "/in?a=b", status: 302, message: "who are you?", has: []string{"Location: " + authServer.URL + "/login"}},
		}},
		{"nobody judges", route.Middleware{ForwardAuth: &route.ForwardAuth{Address: "http://127.0.0.1:0"}}, []asked{{path: "/", status: 503}}},
		{"headers", route.Middleware{Headers: &route.Headers{Request: map[string]string{"X-Forwarded-Proto": "https", "X-Gone": ""}, Response: map[string]string{"X-Frame-Options": "DENY", "Content-Type": ""}}}, []asked{
			{path: "/", headers: "X-Gone: x\nShow: X-Forwarded-Proto\nShow: X-Gone", status: 200, message: "GET / X-Forwarded-Proto=https X-Gone=", has: []string{"X-Frame-Options: DENY", "!Content-Type"}},
		}},
		{"foreign pages", route.Middleware{Headers: &route.Headers{CORS: &route.CORS{Origins: []string{"https://a.test"}, OriginRegex: []string{`^https://b\d\.test$`}, Methods: []string{"GET", "PUT"},
			Headers: []string{"X-A"}, Expose: []string{"X-B"}, MaxAge: 60, Credentials: true, Vary: true}}}, []asked{
			{method: "OPTIONS", path: "/", headers: "Origin: https://a.test\nAccess-Control-Request-Method: PUT", status: 200, message: " ",
				has: []string{"Access-Control-Allow-Origin: https://a.test", "Access-Control-Allow-Methods: GET,PUT", "Access-Control-Allow-Headers: X-A", "Access-Control-Max-Age: 60"}},
			{path: "/", headers: "Origin: https://b1.test", status: 200, message: "GET /", has: []string{"Access-Control-Allow-Origin: https://b1.test", "Access-Control-Expose-Headers: X-B", "Access-Control-Allow-Credentials: true", "Vary: Origin"}},
			{path: "/", headers: "Origin: https://c.test", status: 200, has: []string{"!Access-Control-Allow-Origin"}},
			{method: "OPTIONS", path: "/", status: 200, message: "OPTIONS /"},
		}},
		{"from a network", route.Middleware{AllowFrom: &route.AllowFrom{Ranges: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}}, []asked{{path: "/", status: 200}}},
		{"from another network", route.Middleware{AllowFrom: &route.AllowFrom{Ranges: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, Status: 404}}, []asked{{path: "/", headers: "X-Forwarded-For: 10.0.0.1", status: 404}}},
		{"behind a proxy that is not trusted", route.Middleware{AllowFrom: &route.AllowFrom{Ranges: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, Depth: 1}}, []asked{{path: "/", headers: "X-Forwarded-For: 10.0.0.1", status: 403}}},
		{"from nowhere", route.Middleware{AllowFrom: &route.AllowFrom{}}, []asked{{path: "/", status: 403}}},
		{"a rate", route.Middleware{RateLimit: &route.RateLimit{Average: 1, Period: time.Hour, Burst: 2}}, []asked{{path: "/", status: 200}, {path: "/", status: 200}, {path: "/", status: 429, has: []string{"Retry-After: 3600"}}}},
		{"compressed", route.Middleware{Compress: &route.Compress{MinBytes: 10}}, []asked{
			{path: "/" + strings.Repeat("long", 300), headers: "Accept-Encoding: gzip", status: 200, has: []string{"Content-Encoding: gzip"}},
			{path: "/" + strings.Repeat("long", 300), status: 200, message: "GET /" + strings.Repeat("long", 300), has: []string{"!Content-Encoding"}},
			{path: "/", headers: "Accept-Encoding: gzip", status: 200, has: []string{"!Content-Encoding"}},
		}},
		{"not compressed", route.Middleware{Compress: &route.Compress{Excluded: []string{"text/plain"}}}, []asked{
			{path: "/" + strings.Repeat("long", 300), headers: "Accept-Encoding: gzip", status: 200, has: []string{"!Content-Encoding"}},
		}},
		{"whole requests", route.Middleware{Buffering: &route.Buffering{MaxRequest: 10, MemRequest: 4, MaxResponse: 20, MemResponse: 2}}, []asked{
			{method: "POST", path: "/", body: "0123456789", status: 200, message: "POST / 0123456789"},
			{method: "POST", path: "/", body: "0123456789+", status: 413},
			{method: "POST", path: "/long", body: "0123456789", status: 500},
		}},
		{"without effect", route.Middleware{}, []asked{{path: "/", status: 200}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newHarness(t)
			w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, echoRequest)), "chain")
			w.config.Table.Middlewares = map[string]route.Middleware{"it": c.m, "chain": {Chain: []string{"it"}}}
			w.apply()
			for i, ask := range c.asks {
				r, err := http.NewRequestWithContext(t.Context(), ask.method, "http://shop.example.org"+ask.path, strings.NewReader(ask.body))
				if err != nil {
					t.Fatal(err)
				}
				for line := range strings.SplitSeq(ask.headers, "\n") {
					if name, value, ok := strings.Cut(line, ": "); ok {
						r.Header.Add(name, value)
					}
				}
				resp, text := w.do(r)
				if resp.StatusCode != ask.status || ask.message != "" && text != strings.TrimSpace(ask.message) {
					t.Errorf("%d: %s %.100q, want %d %q", i, resp.Status, text, ask.status, ask.message)
				}
				for _, want := range ask.has {
					name, value, _ := strings.Cut(strings.TrimPrefix(want, "!"), ": ")
					if got := resp.Header.Values(name); strings.HasPrefix(want, "!") && len(got) > 0 || !strings.HasPrefix(want, "!") && !slices.Contains(got, value) {
						t.Errorf("%d: header %s is %q, want %q", i, name, got, value)
					}
				}
				if resp.Header.Get("Content-Encoding") == "gzip" {
					in, err := gzip.NewReader(strings.NewReader(text))
					if err != nil {
						t.Fatal(err)
					}
					if all, err := io.ReadAll(in); err != nil || string(all) != "GET "+ask.path {
						t.Errorf("%d: %.100q (%v), want the request line", i, all, err)
					}
				}
			}
		})
	}
}

// Only the test's DNS server knows the name of the authentication service.
func TestForwardAuthResolvesClusterDNSNames(t *testing.T) {
	names, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer names.Close()
	go func() {
		b := make([]byte, 512)
		for {
			n, from, err := names.ReadFrom(b)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(b[:n]) != nil {
				continue
			}
			m.Response, m.Additionals = true, nil
			if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
				m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}}}
			}
			text, _ := m.Pack()
			names.WriteTo(text, from)
		}
	}()
	w := newHarness(t)
	w.config.Names = names.LocalAddr().String()
	authServer := startBackend(t, func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(http.StatusTeapot) })
	w.config.Table.Middlewares["judge"] = route.Middleware{ForwardAuth: &route.ForwardAuth{Address: fmt.Sprintf("http://auth.cluster.internal:%d/", authServer.Address.Port())}}
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, echoRequest)), "judge")
	w.apply()
	if resp, text := w.get("http://shop.example.org/"); resp.StatusCode != http.StatusTeapot {
		t.Errorf("got %s %q, want 418 from the auth service", resp.Status, text)
	}
}

func basicCredentials(text string) string {
	r := &http.Request{Header: http.Header{}}
	name, password, _ := strings.Cut(text, ":")
	r.SetBasicAuth(name, password)
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Basic ")
}

func TestInvalidMiddlewareFailsClosed(t *testing.T) {
	w := newHarness(t)
	w.config.Table.Middlewares = map[string]route.Middleware{"round": {Chain: []string{"round"}}, "bad": {RedirectRegex: &route.Replacement{Regex: "("}}}
	names := []string{"missing", "round", "bad"}
	for _, name := range names {
		w.addRoute(name, "Host(`"+name+".example.org`)", serviceOf(startBackend(t, echoRequest)), name)
	}
	w.apply()
	for _, name := range names {
		if resp, _ := w.get("http://" + name + ".example.org/"); resp.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s: %s, want 503", name, resp.Status)
		}
	}
	if s := w.state(); len(s.Problems) != len(names) {
		t.Errorf("problems = %+v, want %d", s.Problems, len(names))
	}
}

func TestInFlightLimitPerClient(t *testing.T) {
	w := newHarness(t)
	localAddr, on := make(chan bool), make(chan bool)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) { localAddr <- true; <-on })), "few")
	w.config.Table.Middlewares["few"] = route.Middleware{InFlight: &route.InFlight{Amount: 1}}
	w.apply()
	c := w.client("http", "h1")
	first := make(chan int)
	go func() {
		resp, err := c.Get("http://shop.example.org/")
		if err != nil {
			t.Error(err)
			first <- 0
			return
		}
		resp.Body.Close()
		first <- resp.StatusCode
	}()
	<-localAddr
	w.apply() // the in-flight count survives the update
	if resp, _ := w.get("http://shop.example.org/"); resp.StatusCode != http.StatusTooManyRequests {
		t.Errorf("second request: got %s, want 429", resp.Status)
	}
	on <- true
	if status := <-first; status != http.StatusOK {
		t.Errorf("first request: got %d, want 200", status)
	}
}
