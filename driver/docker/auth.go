package docker

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"

	"github.com/cluster/cluster/driver/image"
)

// credentials are those for the image's registry, nil if there are none: the task's own, else those of the file that the node's plugin config names, of
// the program that it names, or of whoever ran `docker login` as the agent's user. They must not get into messages, labels or logs. Where nobody said that
// there are any, failing to find them is told, and the image is asked for without.
func (o Options) credentials(ctx context.Context, c taskConfig, ref reference.Named, notice func(string)) (*image.Credentials, error) {
	if c.Auth != nil {
		return &image.Credentials{Username: c.Auth.Username, Password: c.Auth.Password, ServerAddress: c.Auth.ServerAddress}, nil
	}
	found, err := o.nodeCredentials(ctx, reference.Domain(ref))
	if err != nil && !c.AuthSoftFail && (o.Auth.Config != "" || o.Auth.Helper != "") {
		return nil, err
	}
	if err != nil && notice != nil {
		notice("pulling without credentials: " + err.Error())
	}
	return found, nil
}

// nodeCredentials are the node's credentials for a registry; nil if it has none.
func (o Options) nodeCredentials(ctx context.Context, domain string) (*image.Credentials, error) {
	return image.Keys{File: o.Auth.Config, Helper: o.Auth.Helper}.For(ctx, domain)
}

// encodeAuth writes credentials as the engine wants them, "" for none.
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
