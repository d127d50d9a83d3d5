package image

import (
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"testing"
)

func TestParseChallenges(t *testing.T) {
	for header, want := range map[string]string{
		`Bearer realm="https://auth.example/token",service="r",scope="repository:a/b:pull,push"`: `[{bearer map[realm:https://auth.example/token scope:repository:a/b:pull,push service:r]}]`,
		`Negotiate, BASIC Realm = "a \"b\"", Bearer realm=https://x/t, service=r`:                `[{negotiate map[]} {basic map[realm:a "b"]} {bearer map[realm:https://x/t service:r]}]`,
		`realm="x", Basic`:   `[{basic map[]}]`,
		`Bearer realm="open`: `[{bearer map[realm:open]}]`,
		``:                   `[]`,
	} {
		if got := fmt.Sprint(parseChallenges(header)); got != want {
			t.Errorf("%s:\n got %s\nwant %s", header, got, want)
		}
	}
}

// FuzzParseChallenges checks that any header parses, and that a quoted value survives unchanged.
func FuzzParseChallenges(f *testing.F) {
	f.Add(`Bearer realm="a",service=b, Basic`)
	f.Add(`=,"\`)
	f.Fuzz(func(t *testing.T, text string) {
		parseChallenges(text)
		quoted := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(text)
		if got := parseChallenges(`Bearer realm="` + quoted + `", service=s`); len(got) != 1 || got[0].params["realm"] != text || got[0].params["service"] != "s" {
			t.Errorf("round trip changed %q to %q", text, got)
		}
	})
}

// TestTokenServerPolicy only evaluates the policy, and opens no connection.
func TestTokenServerPolicy(t *testing.T) {
	const allowed, private, never = "", "registry_token_servers", "never allowed"
	settings := Registries{
		Insecure:     []string{"10.0.0.8"},
		TokenServers: map[string][]string{"hub.example": {"10.0.0.7:8443", "https://169.254.7.7"}},
	}
	for _, c := range []struct{ registry, registryAddress, server, address, want string }{
		{"hub.example", "203.0.113.1", "https://auth.example", "203.0.113.2", allowed},
		{"10.0.0.5:5050", "10.0.0.5", "http://10.0.0.5", "10.0.0.5", allowed},
		{"10.0.0.5:5050", "", "http://10.0.0.5", "10.0.0.5", allowed},
		{"registry.lan", "10.0.0.5", "https://10.0.0.5:8443", "10.0.0.5", allowed},
		{"registry.lan", "10.0.0.5", "https://login.lan", "10.0.0.6", allowed},
		{"registry.lan", "10.0.0.5", "http://10.0.0.8", "10.0.0.8", allowed},
		{"hub.example", "203.0.113.1", "https://10.0.0.7:8443", "10.0.0.7", allowed},

		{"registry.lan", "10.0.0.5", "https://10.0.0.6", "10.0.0.6", `"registry.lan=https://10.0.0.6"`},
		{"registry.lan", "10.0.0.5", "http://localhost:4646", "127.0.0.1", private},
		{"registry.lan", "10.0.0.5", "https://any.example", "0.0.0.0", private},
		{"hub.example", "203.0.113.1", "https://10.0.0.7", "10.0.0.7", private},
		{"hub.example", "203.0.113.1", "http://10.0.0.7:8443", "10.0.0.7", private},
		{"hub.example", "203.0.113.1", "http://10.0.0.8", "10.0.0.8", private},
		{"hub.example", "203.0.113.1", "https://auth.example", "::ffff:192.168.1.1", private},
		{"hub.example", "203.0.113.1", "https://auth.example", "100.64.0.9", private},
		{"other.example", "203.0.113.1", "https://10.0.0.7:8443", "10.0.0.7", private},

		{"hub.example", "203.0.113.1", "https://169.254.7.7", "169.254.7.7", never},
		{"169.254.7.7", "169.254.7.7", "https://169.254.7.7", "169.254.7.7", never},
		{"registry.lan", "10.0.0.5", "https://login.lan", "fe80::1%eth0", never},
		{"registry.lan", "10.0.0.5", "https://login.lan", "fd00:ec2::254", never},
	} {
		server, err := url.Parse(c.server)
		if err != nil {
			t.Fatal(err)
		}
		e := &endpoint{registries: settings, host: c.registry}
		e.address, _ = netip.ParseAddr(c.registryAddress)
		err = e.tokenServerPolicy(server).check(netip.MustParseAddr(c.address))
		if (err == nil) != (c.want == allowed) || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// TestRedirectPolicy only evaluates the policy, and opens no connection.
func TestRedirectPolicy(t *testing.T) {
	for _, c := range []struct {
		registry, target string
		allowed          bool
	}{
		{"203.0.113.1", "203.0.113.2", true}, {"10.0.0.5", "10.0.0.6", true}, {"127.0.0.1", "127.0.0.2", true},
		{"203.0.113.1", "127.0.0.1", false}, {"10.0.0.5", "0.0.0.0", false}, {"", "::1", false}, {"127.0.0.1", "169.254.7.7", false},
	} {
		e := &endpoint{host: "registry.example"}
		e.address, _ = netip.ParseAddr(c.registry)
		to := &url.URL{Scheme: "https", Host: netip.AddrPortFrom(netip.MustParseAddr(c.target), 9000).String()}
		if _, err := e.transportFor(to); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
