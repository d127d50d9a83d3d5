package docker

import (
	"fmt"
	"strings"
	"testing"
)

func TestRegistryOptions(t *testing.T) {
	o, _, err := DecodeOptions(map[string]any{
		"registry_mirrors":       []any{"https://m.example/v2/hub", "ghcr.io=m.example"},
		"registry_ca_files":      []any{"r.lan:5000=/etc/ca.pem"},
		"registry_token_servers": []any{"r.lan:5000=https://10.0.0.6"},
	})
	r := o.Registries()
	want := "map[docker.io:[https://m.example/v2/hub] ghcr.io:[m.example]] map[r.lan:5000:[/etc/ca.pem]] map[r.lan:5000:[https://10.0.0.6]]"
	if got := fmt.Sprint(r.Mirrors, r.CAFiles, r.TokenServers); err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
	for _, c := range []struct{ option, entry, want string }{
		{"registry_mirrors", "ftp://m.example", "invalid registry mirror"},
		{"registry_mirrors", "https://me:s3cr3t@m.example", "docker login"},
		{"registry_ca_files", "/etc/ca.pem", "must start with a registry's host"},
		{"registry_ca_files", "https://r.lan=/etc/ca.pem", "must start with a registry's host"},
		{"registry_token_servers", "r.lan=https://", "invalid token server"},
	} {
		if _, _, err := DecodeOptions(map[string]any{c.option: []any{c.entry}}); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "s3cr3t") {
			t.Errorf("%s = %q: %v, want an error with %q and no secret", c.option, c.entry, err, c.want)
		}
	}
}
