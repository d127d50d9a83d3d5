// This file resolves image names without pulling.

package builtin

import (
	"context"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver/image"
)

// describeTimeout limits the registry requests of ResolveImage.
const describeTimeout = 12 * time.Second

// ResolveImage returns the registry image that a name refers to; see [image.Store.Resolve].
func (d *Driver) ResolveImage(ctx context.Context, name string) (image.Resolved, error) {
	return d.ResolveImageWith(ctx, name, nil)
}

// ResolveImageWith is like ResolveImage. Unless auth is nil, it replaces the node's credentials.
func (d *Driver) ResolveImageWith(ctx context.Context, name string, auth *image.Credentials) (image.Resolved, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return image.Resolved{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	if auth == nil {
		if auth, err = d.config.Docker.Options.NodeCredentials(ctx, ref); err != nil {
			return image.Resolved{}, err
		}
	}
	return d.images.Resolve(ctx, ref, auth)
}

// RegistryAccess returns the settings and credentials with which ResolveImage resolves a name.
func (d *Driver) RegistryAccess(ctx context.Context, name string) (image.Access, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return image.Access{}, err
	}
	options := d.config.Docker.Options
	auth, err := options.NodeCredentials(ctx, ref)
	return image.Access{Registries: options.Registries(), Credentials: auth}, err
}

// CachedImageID returns the ID of the node's image with a name, or "".
func (d *Driver) CachedImageID(_ context.Context, ref reference.Named) (string, error) {
	return d.images.ID(ref), nil
}
