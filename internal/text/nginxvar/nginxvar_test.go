package nginxvar

import (
	"strings"
	"testing"
)

func TestExpand(t *testing.T) {
	r := Request{Scheme: "https", Method: "PUT", ClientIP: "192.0.2.1", Host: "a.test", HostHeader: "A.test:8443", URI: "/a%20b?c=$host&d",
		Header: func(name string) string { return "<" + name + ">" }}
	for text, want := range map[string]string{
		"$scheme://$http_host$request_uri":       "https://A.test:8443/a%20b?c=$host&d",
		"${host}x?rd=$escaped_request_uri":       "a.testx?rd=%2Fa%2520b%3Fc%3D%24host%26d",
		"$request_method $remote_addr $http_x_a": "PUT 192.0.2.1 <x-a>",
		"/$is_args$args $":                       "/?c=$host&d $",
	} {
		if got, err := r.Expand(text), Check(text); got != want || err != nil {
			t.Errorf("%s = %q, %v; want %q", text, got, err, want)
		}
	}
	if err := Check("$host $cookie_a"); err == nil || !strings.Contains(err.Error(), "$cookie_a") {
		t.Errorf("got %v, want an error about $cookie_a", err)
	}
}

func TestParseURL(t *testing.T) {
	for text, want := range map[string]URL{
		"https://$host/oauth2/auth":           {"https", "", "/oauth2/auth"},
		"$scheme://${http_host}/a":            {"", "", "/a"},
		"http://auth.sso:9091":                {"http", "auth.sso:9091", ""},
		"http://auth?code=200":                {"http", "auth", "?code=200"},
		"HTTP://[2001:db8::1]:80$request_uri": {"http", "[2001:db8::1]:80", "$request_uri"},
	} {
		if got, err := ParseURL(text); got != want || err != nil {
			t.Errorf("%s = %+v, %v; want %+v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "auth/a", "ftp://auth/", "http:///a", "http://auth.$host/", "http://$http_x_server/", "http://a:hunter@auth/", "http://auth/$uri"} {
		if _, err := ParseURL(text); err == nil || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: got %v, want an error that does not quote it", text, err)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add("https://$host/oauth2/auth?a=$args")
	f.Add("http://auth:80${request_uri}")
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := ParseURL(text); err == nil && (strings.ContainsAny(u.Scheme+u.Host, "$/@?") || !strings.HasSuffix(text, u.Target)) {
			t.Errorf("%q = %+v", text, u)
		}
	})
}
