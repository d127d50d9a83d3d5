// This file lets the agent copy services' images to and from other nodes; see image.Standby. The
// methods of Driver in it require that Exports is not nil.

package docker

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/client"
	ocidigest "github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// standbyDomain prefixes the engine's names for standby images. Tasks cannot use these names.
const standbyDomain = "standby.cluster.internal/"

func standbyName(ref reference.Named, id string) (reference.Named, error) {
	return image.Parse(standbyDomain + reference.Path(ref) + ":" + strings.TrimPrefix(id, "sha256:"))
}

// StandbySource returns a task's image, and a function that finds its credentials. The image is nil
// after an error, and if the task cannot use a standby image.
func (config Config) StandbySource(t driver.Task) (reference.Named, func(context.Context) (*image.Credentials, error), error) {
	c, ref, err := config.Options.parseTask(t)
	if err != nil || c.Load != "" || c.ForcePull {
		return nil, nil, err
	}
	return ref, func(ctx context.Context) (*image.Credentials, error) {
		if c.Auth == nil {
			if login, _ := config.Logins.For(ctx, t.Namespace, ref); login != nil { // the caller retries a refusal
				return login, nil
			}
		}
		return config.Options.credentials(ctx, c, ref, nil)
	}, nil
}

// TaskImage describes the image of a task that has started.
func (d *Driver) TaskImage(ctx context.Context, t driver.Task) (image.TaskImage, error) {
	ref, credentials, err := d.config.StandbySource(t)
	if ref == nil {
		return image.TaskImage{}, err
	}
	running, err := d.findContainer(ctx, t.ID)
	found := image.TaskImage{Ref: ref, ID: running.ImageID}
	if errors.Is(err, driver.ErrUnknown) {
		_, found.ID, err = d.findImage(ctx, ref)
	}
	if err != nil || found.ID == "" || strings.HasPrefix(running.Image, pushedDomain) {
		return found, err
	}
	details, err := d.inspectImage(ctx, found.ID)
	for _, name := range details.RepoDigests {
		other, _ := image.Parse(name)
		if pinned, ok := other.(reference.Canonical); ok && pinned.Name() == ref.Name() {
			found.Digest = pinned.Digest()
		}
	}
	found.Metadata = d.exports.Metadata(found.ID)
	found.Public = found.Metadata != nil
	found.Pulled = found.Public || found.Digest != ""
	found.Access = func(ctx context.Context) (image.Access, error) {
		info, err := d.engineInfo(ctx)
		if err != nil {
			return image.Access{}, err
		}
		auth, err := credentials(ctx)
		return image.Access{Registries: registriesFor(reference.Domain(ref), info.Info.RegistryConfig), Credentials: auth}, err
	}
	return found, err
}

func (d *Driver) inspectImage(ctx context.Context, name string) (found client.ImageInspectResult, err error) {
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		found, err = d.engine.api().ImageInspect(ctx, name)
		return err
	})
	return found, err
}

// HasImage reports whether the engine responds, and has the image with that ID.
func (d *Driver) HasImage(ctx context.Context, id string) bool {
	_, err := d.inspectImage(ctx, id)
	return err == nil
}

// ImportImage loads an image into the engine under a standby name, and returns its ID.
func (d *Driver) ImportImage(ctx context.Context, ref reference.Named, from *image.RemoteImage, notice func(string)) (string, error) {
	config := ocidigest.FromBytes(from.Config).String()
	name, err := standbyName(ref, config)
	if err != nil {
		return "", err
	}
	for _, known := range []string{config, name.String()} { // containerd's image store has other IDs
		if found, err := d.inspectImage(ctx, known); !isNotFound(err) {
			d.pulled.markUsed(found.ID, time.Now())
			return found.ID, err
		}
	}
	info, err := d.engineInfo(ctx)
	baseLayers := 0
	if err == nil && !usesContainerdStore(info) {
		baseLayers, _, err = d.countBaseLayers(ctx, from)
	}
	if err != nil {
		return "", err
	}
	err = d.pulls.Do(ctx, ref, name.String(), notice, func(ctx context.Context, progress func(string)) error {
		return d.peerPuller.Pull(ctx, from, name.String(), baseLayers, func(write func(context.Context, io.Writer) error) error {
			return d.loadStream(ctx, write, progress)
		}, progress)
	})
	if err != nil {
		return "", err
	}
	found, err := d.inspectImage(ctx, name.String())
	if err != nil {
		return "", err
	}
	return found.ID, d.pulled.set(found.ID, name.String(), time.Now())
}

// WriteImageLayer writes a layer of an image for another node.
func (d *Driver) WriteImageLayer(ctx context.Context, id string, _ *image.Shared, layer ocidigest.Digest, to io.Writer) error {
	return d.exports.WriteImageLayer(ctx, id, layer, to)
}

// ImageDirs returns the directories that ImportImage and WriteImageLayer write to.
func (d *Driver) ImageDirs(ctx context.Context) (imports, exports []string, err error) {
	info, err := d.engineInfo(ctx)
	dirs := []string{d.config.Dir, info.Info.DockerRootDir}
	return dirs, dirs, err
}

// nameStandby returns a name for the image with that ID, which a task uses in place of ref.
func (d *Driver) nameStandby(ctx context.Context, ref reference.Named, id string) (reference.Named, error) {
	name, err := standbyName(ref, id)
	if err != nil {
		return nil, err
	}
	return name, d.engine.call(ctx, func(ctx context.Context) error {
		_, err := d.engine.api().ImageTag(ctx, client.ImageTagOptions{Source: id, Target: name.String()})
		return err
	})
}

// removeStandbyNames removes an image's standby names, which would outlast the name that it was
// pulled under. The engine removes the image with its last name.
func (d *Driver) removeStandbyNames(ctx context.Context, id string) error {
	found, err := d.engine.api().ImageInspect(ctx, id)
	for _, name := range found.RepoTags {
		if err == nil && strings.HasPrefix(name, standbyDomain) {
			_, err = d.engine.api().ImageRemove(ctx, name, client.ImageRemoveOptions{PruneChildren: true})
		}
	}
	if isNotFound(err) {
		return nil
	}
	return err
}
