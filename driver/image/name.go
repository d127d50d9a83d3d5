// This file parses image names and explains pull errors.

package image

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
)

// Parse parses and normalizes an image name. It ignores a leading URL scheme.
func Parse(text string) (reference.Named, error) {
	name := text
	for _, scheme := range []string{"https://", "http://", "docker://"} {
		name = strings.TrimPrefix(name, scheme)
	}
	ref, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil, cause.Image(fmt.Errorf("invalid image name %q: %w", text, err))
	}
	return reference.TagNameOnly(ref), nil
}

// IsLatest reports whether ref has the tag "latest" and no digest, so that its image is expected to
// change.
func IsLatest(ref reference.Named) bool {
	tagged, ok := ref.(reference.Tagged)
	_, digested := ref.(reference.Digested)
	return ok && !digested && tagged.Tag() == "latest"
}

// errPeerTransfer means that a peer has the image, but fetching it failed.
var errPeerTransfer = errors.New("another node has the image")

// WrapPeerError combines the error of an unreachable registry with the error from fetching the
// image from a peer. The result is retryable, whatever the peer's error is.
func WrapPeerError(err, otherErr error) error {
	return fmt.Errorf("%w; %w: %v", err, errPeerTransfer, otherErr)
}

// PullError explains a failed pull, based on the registry's status code or on the engine's message,
// which has no code. Errors that a retry cannot fix wrap driver.ErrInvalid.
func PullError(ref reference.Named, err error) error {
	if err == nil {
		return nil
	}
	return cause.Image(explainPull(ref, err))
}

func explainPull(ref reference.Named, err error) error {
	image, registry := reference.FamiliarString(ref), reference.Domain(ref)
	text, status := strings.ToLower(err.Error()), 0
	if regErr, ok := errors.AsType[*transport.Error](err); ok {
		status = regErr.StatusCode
	}
	if errors.Is(err, errPeerTransfer) { // the text is not only the registry's
		text = ""
	}
	contains := func(words ...string) bool {
		for _, w := range words {
			if strings.Contains(text, w) {
				return true
			}
		}
		return false
	}
	switch {
	case errors.Is(err, driver.ErrInvalid):
		return driver.Invalidf("pull image %q: %w", image, err)
	case status == http.StatusTooManyRequests || contains("too many requests", "toomanyrequests"):
		return fmt.Errorf("pull image %q: rate limited by registry %s: wait, or use credentials: %w", image, registry, err)
	case status == http.StatusUnauthorized || status == http.StatusForbidden ||
		contains("access denied", "denied:", "is denied", "access forbidden", "unauthorized", "no basic auth credentials", "authentication required", "incorrect username"):
		return driver.Invalidf("pull image %q: registry %s denied access, or the image does not exist: check the name and the credentials in option \"auth\": %w", image, registry, err)
	case status == http.StatusNotFound || contains("manifest unknown", "not found", "repository does not exist", "name unknown", "no matching manifest", "invalid reference"):
		return driver.Invalidf("pull image %q: registry %s has no such image or tag for this platform: correct option \"image\" or push it: %w", image, registry, err)
	}
	return fmt.Errorf("pull image %q: registry %s: %w: to distribute an image without a registry, use `cluster image push`", image, registry, err)
}
