// This file finds registry credentials for image pulls.

package docker

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// credentials returns the credentials for the image's registry, or nil if there are none. It tries
// the task's auth block, then the file and the helper in the plugin config, or else the `docker
// login` file of the agent's user. Credentials must never appear in messages, labels or logs. If
// none are configured, or auth_soft_fail is set, a failed lookup is reported to notice and the pull
// is anonymous.
func (o Options) credentials(ctx context.Context, c taskConfig, ref reference.Named, notice func(string)) (*image.Credentials, error) {
	if c.Auth != nil {
		return c.ownCredentials(), nil
	}
	found, err := o.nodeCredentials(ctx, reference.Domain(ref))
	if err != nil && !c.AuthSoftFail && (o.Auth.Config != "" || o.Auth.Helper != "") {
		return nil, err
	}
	if err != nil {
		driver.Warn(notice, "pulling without credentials: "+err.Error())
	}
	return found, nil
}

// ownCredentials returns those of the task's auth block, or nil.
func (c taskConfig) ownCredentials() *image.Credentials {
	if c.Auth == nil {
		return nil
	}
	return &image.Credentials{Username: c.Auth.Username, Password: c.Auth.Password, ServerAddress: c.Auth.ServerAddress}
}

// hasMirrors reports whether the engine pulls an image through mirrors. It sends them the registry's
// credentials.
func hasMirrors(r image.Registries, ref reference.Named) bool {
	return len(r.Mirrors[reference.Domain(ref)]) > 0
}

// nodeCredentials returns the node's credentials for a registry, or nil if it has none.
func (o Options) nodeCredentials(ctx context.Context, domain string) (*image.Credentials, error) {
	return image.AuthConfig{File: o.Auth.Config, Helper: o.Auth.Helper}.For(ctx, domain)
}

// encodeAuth encodes credentials for the Docker API. It returns "" for nil.
func encodeAuth(c *image.Credentials) (string, error) {
	if c == nil {
		return "", nil
	}
	text, err := json.Marshal(registry.AuthConfig{Username: c.Username, Password: c.Password, IdentityToken: c.IdentityToken, ServerAddress: c.ServerAddress})
	if err != nil {
		return "", fmt.Errorf("encode credentials: %w", err)
	}
	return base64.URLEncoding.EncodeToString(text), nil
}
