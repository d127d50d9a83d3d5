package ingress

import (
	"net/http"
	"net/netip"
	"testing"

	"github.com/cluster/cluster/cluster/route"
)

func prefixes(all ...string) (parsed []netip.Prefix) {
	for _, text := range all {
		parsed = append(parsed, netip.MustParsePrefix(text))
	}
	return parsed
}

func TestAllowlistChecksForwardedClient(t *testing.T) {
	w := newHarness(t)
	w.config.Proxies = prefixes("127.0.0.0/8", "10.0.0.0/8")
	allowed := prefixes("127.0.0.0/8", "10.0.0.0/8", "192.0.2.0/24", "2001:db8:1::/48") // includes the proxies
	w.config.Table.Middlewares["list"] = route.Middleware{AllowFrom: &route.AllowFrom{Ranges: allowed}}
	w.config.Table.Middlewares["depth"] = route.Middleware{AllowFrom: &route.AllowFrom{Ranges: allowed, Depth: 1}}
	backend := serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) { w.Write([]byte(r.Header.Get(realIP))) }))
	w.addRoute("list", "Host(`list.test`)", backend, "list")
	w.addRoute("depth", "Host(`depth.test`)", backend, "depth")
	w.apply()
	for _, c := range []struct {
		host   string
		lines  []string
		client string // "" if refused
	}{
		{"list", []string{"203.0.113.9:4711"}, ""},
		{"list", []string{"192.0.2.7:4711"}, "192.0.2.7"},
		{"list", []string{"[2001:db8:2::1]:4711"}, ""},
		{"list", []string{"[2001:db8:2::1]"}, ""},
		{"list", []string{"[2001:db8:1::1]:4711"}, "2001:db8:1::1"},
		{"list", []string{"[2001:db8:1::1]"}, "2001:db8:1::1"},
		{"list", []string{"2001:db8:1::1"}, "2001:db8:1::1"},
		{"list", []string{"[::ffff:192.0.2.7]:1"}, "192.0.2.7"},
		{"list", []string{"192.0.2.7", "203.0.113.9:1, 10.0.0.1:2"}, ""},
		{"list", []string{"203.0.113.9", "192.0.2.7:1", "10.0.0.1:2"}, "192.0.2.7"},
		{"list", []string{"203.0.113.9, ", ""}, ""},
		{"list", []string{"192.0.2.7, unknown"}, ""},
		{"depth", []string{"203.0.113.9", "192.0.2.7:4711"}, "192.0.2.7"},
		{"depth", []string{"192.0.2.7", "203.0.113.9:4711"}, ""},
	} {
		response, body := w.get("http://"+c.host+".test", func(r *http.Request) { r.Header[forwardedFor] = c.lines })
		if response.StatusCode == http.StatusForbidden {
			body = ""
		}
		if body != c.client {
			t.Errorf("%s %q: status %d, client %q, want %q", c.host, c.lines, response.StatusCode, body, c.client)
		}
	}
}

func TestForwardedProtoSpellings(t *testing.T) {
	w := newHarness(t)
	w.config.Proxies = prefixes("127.0.0.0/8")
	w.config.Table.Middlewares["https"] = route.Middleware{RedirectScheme: &route.RedirectScheme{Scheme: "https"}}
	w.addRoute("shop", "Host(`shop.test`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Write([]byte(r.Header.Get(forwardedPort)))
	})), "https")
	w.apply()
	for proto, secure := range map[string]bool{
		"https": true, "HTTPS": true, "wss": true, "WSS": true, "https, https": true, "https,http": true,
		"http": false, "ws": false, "http, https": false, "": false,
	} {
		response, port := w.get("http://shop.test", func(r *http.Request) { r.Header.Set(forwardedProto, proto) })
		if passed := response.StatusCode == http.StatusOK; passed != secure || passed && port != "443" {
			t.Errorf("%q: status %d, forwarded port %q; want secure = %v", proto, response.StatusCode, port, secure)
		}
	}
}
