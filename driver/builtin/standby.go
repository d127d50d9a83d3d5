// This file lets the agent copy services' images to and from other nodes; see image.Standby.

package builtin

import (
	"context"
	"io"
	"slices"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// TaskImage describes the image of a task that has started.
func (d *Driver) TaskImage(_ context.Context, t driver.Task) (image.TaskImage, error) {
	options := d.config.Docker.Options
	ref, credentials, err := d.config.Docker.StandbySource(t)
	if ref == nil {
		return image.TaskImage{}, err
	}
	found := d.images.TaskImage(t.ID, ref)
	found.Access = func(ctx context.Context) (image.Access, error) {
		auth, err := credentials(ctx)
		return image.Access{Registries: options.Registries(), Credentials: auth}, err
	}
	return found, nil
}

// HasImage reports whether the image with that ID is stored and intact.
func (d *Driver) HasImage(_ context.Context, id string) bool { return d.images.Has(id) }

// ImportImage stores an image without its name, and returns its ID.
func (d *Driver) ImportImage(ctx context.Context, ref reference.Named, from *image.RemoteImage, notice func(string)) (string, error) {
	return d.images.Import(ctx, ref, from, notice)
}

// WriteImageLayer writes a layer of a stored image for another node.
func (d *Driver) WriteImageLayer(ctx context.Context, id string, of *image.Shared, layer digest.Digest, to io.Writer) error {
	return d.images.WriteImageLayer(ctx, id, slices.Index(of.Layers(), layer), to)
}

// ImageDirs returns the directories that ImportImage writes to. WriteImageLayer needs no space.
func (d *Driver) ImageDirs(context.Context) (imports, exports []string, err error) {
	return []string{d.config.Docker.Dir}, nil, nil
}
