package image

import (
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMirrorAddresses(t *testing.T) {
	ref, err := Parse("nginx")
	if err != nil {
		t.Fatal(err)
	}
	for address, want := range map[string]string{
		"m.example:5000":                 "m.example:5000/v2/library/nginx",
		"https://m.example/":             "m.example/v2/library/nginx",
		"https://m.example/v2/":          "m.example/v2/library/nginx",
		"https://m.example/v2/hub/proxy": "m.example/v2/hub/proxy/library/nginx",
		"https://m.example/api/hub/v2":   "m.example/api/hub/v2/library/nginx",
		"https://m.example/hub":          "m.example/v2/hub/library/nginx m.example/hub/v2/library/nginx",
	} {
		r := Registries{Keys: AuthConfig{File: emptyDockerConfig(t)}, Mirrors: map[string][]string{"docker.io": {address}}}
		endpoints, err := r.endpoints(t.Context(), ref, nil)
		var got []string
		for _, e := range endpoints {
			got = append(got, e.apiHost()+e.apiPath+"/"+e.repository)
		}
		if want += " registry-1.docker.io/v2/library/nginx"; err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v; want %s", address, got, err, want)
		}
	}
}

func TestInsecureHosts(t *testing.T) {
	e := &endpoint{host: "registry.lan:5050", registries: Registries{Insecure: []string{"registry.lan:5050", "http://other.lan/", "10.1.0.0/16"}}}
	for address, want := range map[string]bool{
		"https://registry.lan:5050": true, "http://registry.lan": true, "http://other.lan:80": true, "http://10.1.2.3:5000": true, "http://[::1]:5000": true,
		"http://other.lan:5000": false, "https://10.2.2.3": false, "https://hub.example": false,
	} {
		u, err := url.Parse(address)
		if err != nil || e.isInsecure(u) != want {
			t.Errorf("%s: want %v (%v)", address, want, err)
		}
	}
}

// TestCertificatesAreReadWhereErrorsSuggest uses registries whose name differs from their URL's host.
func TestCertificatesAreReadWhereErrorsSuggest(t *testing.T) {
	for name, host := range map[string]string{"docker.io": "index.docker.io", "r.lan:443": "r.lan"} {
		e := &endpoint{host: name, registries: Registries{CAFiles: map[string][]string{host: {emptyDockerConfig(t)}}}}
		if _, err := e.transportFor(&url.URL{Scheme: "https", Host: e.apiHost()}); err == nil || !strings.Contains(err.Error(), "contains no certificate") {
			t.Errorf("%s: the file for %s was not read: %v", name, host, err)
		}
	}
}

// emptyDockerConfig returns a credentials file that keeps a test from using those of its user.
func emptyDockerConfig(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.json")
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
