package api

import "testing"

// A server that lacks a route must report it as unknown, so that the CLI can use another one. A
// parameter can contain slashes, so a route such as NodeVolumeMake also matches longer paths.
func TestReseedRoutesMatchNoOtherRoute(t *testing.T) {
	for _, route := range []Route{VolumeFilesList, VolumeFilesPatch} {
		for _, other := range Routes() {
			if _, matches := other.Match(route.URL("id")); matches && other != route {
				t.Errorf("a server without %s takes it for %s %s", route.Path, other.Method, other.Path)
			}
		}
	}
}
