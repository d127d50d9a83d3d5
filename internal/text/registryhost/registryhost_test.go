package registryhost

import "testing"

func TestParseAcceptsWhatDockerLoginDoes(t *testing.T) {
	for address, want := range map[string]string{
		"ghcr.io": "ghcr.io", "GHCR.io/team": "ghcr.io", "http://10.0.0.7:5000/v2/": "10.0.0.7:5000", "localhost": "localhost", "[fd00::1]:5000": "[fd00::1]:5000",
		"docker.io": DockerHub, "https://index.docker.io/v1/": DockerHub, "registry-1.docker.io": DockerHub,
		"": "", "gitea": "", "ci:pw@ghcr.io": "", "ghcr.io:port": "", "..": "",
	} {
		if got, err := Parse(address); got != want || (err == nil) != (want != "") {
			t.Errorf("Parse(%q) = %q, %v; want %q", address, got, err, want)
		}
	}
}

func FuzzLoginAppliesToTheImagesOfItsRegistry(f *testing.F) {
	for _, seed := range []string{"ghcr.io", "https://index.docker.io/v1/", "[::1]:5000", "team"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, address string) {
		if host, err := Parse(address); err == nil && OfImage(host+"/team/app:1") != host {
			t.Errorf("%q is stored as %q, but its images are of %q", address, host, OfImage(host+"/team/app:1"))
		}
	})
}
