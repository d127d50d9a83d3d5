// This file exports Docker Engine's images to other nodes.

package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver/image"
)

// Exports returns the engine's images that other nodes may fetch, or nil if sharing is disabled.
func (d *Driver) Exports() *image.Exports { return d.exports }

// shareImage offers other nodes an image that was pulled without credentials. It compares IDs
// first, because the engine may have pulled a newer image than the one resolved.
func (d *Driver) shareImage(ctx context.Context, ref reference.Named, found *image.RemoteImage) {
	_, id, err := d.findImage(ctx, ref)
	if err == nil && d.exports.Is(id, found) {
		err = d.exports.Add(id, ref.String(), found.Shared)
	}
	if err != nil {
		d.log.Warn("cannot share image with other nodes", "image", ref.String(), "err", err)
	}
}

// imageSaver exports the engine's images for other nodes.
type imageSaver struct{ *Driver }

// MaySave implements image.Engine. An export needs space for a copy of the image on the engine's
// disk, and then on the agent's.
func (s imageSaver) MaySave(ctx context.Context, id string) error {
	found, err := s.inspectImage(ctx, id)
	if isNotFound(err) {
		return fmt.Errorf("image %s no longer exists in Docker Engine: %w", id, fs.ErrNotExist)
	}
	if err != nil {
		return err
	}
	info, err := s.engineInfo(ctx)
	if err != nil {
		return err
	}
	return cmp.Or(image.CheckDiskSpace(info.Info.DockerRootDir, 2*found.Size), image.CheckDiskSpace(s.config.Dir, 2*found.Size))
}

// Save implements image.Engine.
func (s imageSaver) Save(ctx context.Context, id string, to io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := time.AfterFunc(saveIdleTimeout, func() { cancel(fmt.Errorf("%w: no data for %v", errUnavailable, saveIdleTimeout)) })
	defer idleTimer.Stop()
	from, err := s.engine.api().ImageSave(ctx, []string{id})
	if err == nil {
		_, err = io.Copy(to, activityReader{from, func() { idleTimer.Reset(saveIdleTimeout) }})
		err = errors.Join(err, from.Close())
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return s.engine.classifyError(err)
}

// saveIdleTimeout is how long an export may produce no data. The engine assembles the whole image
// before it sends any.
const saveIdleTimeout = 10 * time.Minute

// activityReader calls onRead after each read.
type activityReader struct {
	io.Reader
	onRead func()
}

func (r activityReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.onRead()
	return n, err
}
