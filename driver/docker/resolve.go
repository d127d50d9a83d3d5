// This file resolves image names for a node with Docker Engine, without pulling.

package docker

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

const (
	// describeTimeout limits the agent's registry requests in ResolveImage.
	describeTimeout = 8 * time.Second
	// engineDescribeTimeout limits the engine's attempt, which follows if those got no response.
	engineDescribeTimeout = 4 * time.Second
)

// NodeCredentials returns the credentials for a task without an auth block, or nil if there are none.
func (o Options) NodeCredentials(ctx context.Context, ref reference.Named) (*image.Credentials, error) {
	return o.credentials(ctx, taskConfig{}, ref, nil)
}

// RegistryAccess returns the settings and credentials with which ResolveImage resolves a name. The
// mirrors and insecure registries are the engine's.
func (d *Driver) RegistryAccess(ctx context.Context, name string) (image.Access, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return image.Access{}, err
	}
	info, err := d.engineInfo(ctx)
	if err != nil {
		return image.Access{}, cluster.Errorf(cluster.CodeUnavailable, "%w", err)
	}
	auth, err := d.config.Options.NodeCredentials(ctx, ref)
	return image.Access{Registries: registriesFor(reference.Domain(ref), info.Info.RegistryConfig), Credentials: auth}, err
}

// ResolveImage returns the registry image that a name refers to, or else the engine's own image of
// that name. Errors are those of [image.Registries.Describe].
func (d *Driver) ResolveImage(ctx context.Context, name string) (image.Resolved, error) {
	return d.ResolveImageWith(ctx, name, nil)
}

// ResolveImageWith is like ResolveImage. Unless auth is nil, it replaces the node's credentials.
func (d *Driver) ResolveImageWith(ctx context.Context, name string, auth *image.Credentials) (image.Resolved, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return image.Resolved{}, err
	}
	access, err := d.RegistryAccess(ctx, name)
	if err != nil {
		return image.Resolved{}, err
	}
	access.Credentials = cmp.Or(auth, access.Credentials)
	localRef, id, err := d.findImage(ctx, ref)
	if err != nil {
		return image.Resolved{}, err
	}
	var cached *image.Shared
	if d.exports != nil {
		if cached, _ = d.exports.Shares(ref.String(), nil); cached != nil && !d.exports.Is(id, &image.RemoteImage{Shared: *cached}) {
			cached = nil // the name was given to another image
		}
	}
	limited, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	found, err := access.Registries.Describe(limited, ref, access.Credentials, cached, d.config.Neighbours)
	mayAskEngine := auth == nil || !hasMirrors(access.Registries, ref)
	if mayAskEngine && cluster.CodeOf(err) == cluster.CodeUnavailable && !image.IsRegistryResponse(err) { // the engine may have a proxy
		if digest, engineErr := d.engineDigest(ctx, ref, access.Credentials); engineErr == nil {
			found.Digest = digest
		} else if errors.Is(image.PullError(ref, engineErr), driver.ErrInvalid) {
			err = cluster.Errorf(cluster.CodeNotFound, "registry %s: %w", reference.Domain(ref), engineErr)
		}
	}
	switch {
	case err == nil, id == "" && found.Digest != "":
		return found, nil
	case id == "":
		return found, err
	}
	err = d.engine.call(ctx, func(ctx context.Context) error {
		local, err := d.engine.api().ImageInspect(ctx, localRef.String())
		if err == nil && local.Config != nil {
			found.Config = *local.Config
		}
		return err
	})
	return found, err
}

// CachedImageID returns the ID of the engine's image with a name, or "".
func (d *Driver) CachedImageID(ctx context.Context, ref reference.Named) (string, error) {
	_, id, err := d.findImage(ctx, ref)
	return id, err
}

// engineDigest has the engine ask the registry for the digest of a name.
func (d *Driver) engineDigest(ctx context.Context, ref reference.Named, credentials *image.Credentials) (string, error) {
	auth, err := encodeAuth(credentials)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, engineDescribeTimeout)
	defer cancel()
	found, err := d.engine.api().DistributionInspect(ctx, ref.String(), client.DistributionInspectOptions{EncodedRegistryAuth: auth})
	return found.Descriptor.Digest.String(), err
}

// findPinned returns the name and ID of an image that the engine has under a tag, if ref has that
// image's digest. The engine itself knows no digest of an image that came from peers.
func (d *Driver) findPinned(ctx context.Context, ref reference.Named) (localRef reference.Named, id string, err error) {
	pinned, ok := ref.(reference.Digested)
	if !ok || d.exports == nil {
		return ref, "", nil
	}
	for name, want := range d.exports.NamesOf(pinned.Digest()) {
		other, err := image.Parse(name)
		if err != nil {
			continue
		}
		if localRef, id, err := d.findByName(ctx, other); err != nil || id == want {
			return localRef, id, err
		}
	}
	return ref, "", nil
}
