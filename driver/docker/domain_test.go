package docker

import "testing"

func TestHostsFileHasDomain(t *testing.T) {
	const hosts = "127.0.0.1 localhost\n10.0.0.2 mx\nfd00::2 mx\n"
	for domain, want := range map[string]string{
		"":             hosts,
		"a\n1.1.1.1 b": hosts,
		"example.test": "127.0.0.1 localhost\n10.0.0.2 mx.example.test mx\nfd00::2 mx.example.test mx\n",
	} {
		if got := withDomain(hosts, "mx", domain); got != want {
			t.Errorf("domain %q: got %q, want %q", domain, got, want)
		}
	}
}
