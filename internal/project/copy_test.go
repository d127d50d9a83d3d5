package project

import (
	"slices"
	"strings"
	"testing"
)

func TestCopyHostStaysInDomain(t *testing.T) {
	long := strings.Repeat("a", 60) + ".home.lan"
	for host, want := range map[string]string{
		"shop.home.lan":      "my-test-shop.home.lan",
		"shop":               "my-test-shop",
		"example.org":        "my-test.example.org",
		"example.co.uk":      "my-test.example.co.uk",
		"shop.example.co.uk": "my-test-shop.example.co.uk",
		"*.example.org":      "*.my-test.example.org",
		long:                 "my-test." + long,
	} {
		if got := CopyHost("my_test", host); got != want {
			t.Errorf("CopyHost(%q) = %q, want %q", host, got, want)
		}
	}
}

func TestRenameHosts(t *testing.T) {
	for tag, want := range map[string]string{
		"ingress.host=A.test/api,b.test,xa.test":                           "ingress.host=new.test/api,b.test,xa.test",
		"traefik.http.routers.r.rule=Host(`a.test`) && Path(`/a.test`)":    "traefik.http.routers.r.rule=Host(`new.test`) && Path(`/a.test`)",
		"traefik.tcp.routers.r.rule=HostSNI(`a.test`)":                     "traefik.tcp.routers.r.rule=HostSNI(`new.test`)",
		"traefik.frontend.rule=Host:b.test,a.test":                         "traefik.frontend.rule=Host:b.test,new.test",
		"traefik.http.routers.r.tls.domains[0].sans=*.a.test,a.test":       "traefik.http.routers.r.tls.domains[0].sans=*.a.test,new.test",
		"traefik.http.middlewares.m.headers.customrequestheaders.x=a.test": "traefik.http.middlewares.m.headers.customrequestheaders.x=a.test",
	} {
		if got := RenameHosts([]string{tag}, map[string]string{"a.test": "new.test"})[0]; got != want {
			t.Errorf("RenameHosts(%q) = %q, want %q", tag, got, want)
		}
	}
}

// A copy must not keep a host name of the original, however the rule spells it.
func FuzzRenameHosts(f *testing.F) {
	f.Add("Host(`a.test`) || Host(`A.TEST.`) && PathPrefix(`/x`)")
	f.Add(`Host("b.test", "a.test")`)
	f.Fuzz(func(t *testing.T, rule string) {
		if strings.Contains(rule, `\`) {
			return // the servers refuse a name that escapes have hidden
		}
		renamed := ServiceRoutes{"web", RenameHosts([]string{"traefik.http.routers.r.rule=" + rule}, map[string]string{"a.test": "new.example"})}
		if hosts := renamed.Hosts(); slices.Contains(hosts, "a.test") {
			t.Errorf("hosts of %q = %q, want no a.test", renamed.Tags, hosts)
		}
	})
}
