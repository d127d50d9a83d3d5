// This file parses image names.

package image

import (
	"fmt"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver/internal/cause"
	"github.com/cluster/cluster/internal/text/registryhost"
)

// Parse parses and normalizes an image name. It ignores a leading URL scheme.
func Parse(text string) (reference.Named, error) {
	ref, err := reference.ParseNormalizedNamed(registryhost.TrimScheme(text))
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
