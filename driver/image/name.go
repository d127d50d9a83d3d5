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

// Parse reads an image's name as people write it; a scheme before it is tolerated.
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

// Latest reports whether the name may mean another image tomorrow without being changed.
func Latest(ref reference.Named) bool {
	tagged, ok := ref.(reference.Tagged)
	_, digested := ref.(reference.Digested)
	return ok && !digested && tagged.Tag() == "latest"
}

// errPeerTransfer is that another node has an image, which did not come from there.
var errPeerTransfer = errors.New("another node has the image")

// Ungiven adds to why a registry cannot be reached why the image did not come from another node either. Whatever that is, trying again may cure it.
func Ungiven(err, otherErr error) error {
	return fmt.Errorf("%w; %w: %v", err, errPeerTransfer, otherErr)
}

// PullError says in words why an image cannot be had, by what a registry said or by an engine's text of that, which has no codes. What trying again
// cannot cure wraps driver.ErrInvalid.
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
	if errors.Is(err, errPeerTransfer) { // what is said is not the registry's alone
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
