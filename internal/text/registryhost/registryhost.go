// Package registryhost normalizes the names of image registries.
package registryhost

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
)

// DockerHub is the registry of the image names that have none.
const DockerHub = "docker.io"

var hostPattern = lazy.Regexp(`^([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?|\[[0-9a-f:]{2,39}\])(:[0-9]{1,5})?$`)

// Of returns the host in a registry's address or URL, with Docker Hub's aliases replaced.
func Of(address string) string {
	if _, rest, isURL := strings.Cut(address, "://"); isURL {
		address = rest
	}
	host, _, _ := strings.Cut(address, "/")
	if host == "index.docker.io" || host == "registry-1.docker.io" {
		return DockerHub
	}
	return host
}

// TrimScheme removes the URL scheme that an image's name may have.
func TrimScheme(name string) string {
	for _, scheme := range []string{"https://", "http://", "docker://"} {
		name = strings.TrimPrefix(name, scheme)
	}
	return name
}

// OfImage returns the registry that a node contacts for an image's name. It selects credentials, so a
// test in driver/image compares it with the node's parser.
func OfImage(name string) string {
	if host, _, found := strings.Cut(TrimScheme(name), "/"); found && canStartImageName(host) {
		return Of(host)
	}
	return DockerHub
}

// canStartImageName follows Docker: a repository is in lower case, so Acme/app is on the host Acme.
func canStartImageName(host string) bool {
	return strings.ContainsAny(host, ".:") || host == "localhost" || host != strings.ToLower(host)
}

// Same reports whether two hosts are one registry.
func Same(a, b string) bool { return Of(strings.ToLower(a)) == Of(strings.ToLower(b)) }

// Parse is Of for user input. It returns the host in lower case. The error does not repeat the input,
// which can be a misplaced password.
func Parse(address string) (string, error) {
	host := Of(strings.ToLower(address))
	if !hostPattern().MatchString(host) || !canStartImageName(host) {
		return "", cluster.Errorf(cluster.CodeInvalid, "invalid registry: specify its host as in image names, such as ghcr.io or git.example.org:3000")
	}
	return host, nil
}
