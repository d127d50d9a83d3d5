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
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver/image"
)

// Exports are the images that other nodes may have from the engine; nil: none ever.
func (d *Driver) Exports() *image.Exports { return d.exports }

// shareImage lets other nodes have an image that has come without credentials. What the engine has pulled may be newer than what was said of it.
func (d *Driver) shareImage(ctx context.Context, ref reference.Named, found *image.Offer) {
	_, id, err := d.findImage(ctx, ref)
	if err == nil && d.exports.Is(id, found) {
		err = d.exports.Add(id, ref.String(), found.Shared)
	}
	if err != nil {
		d.log.Warn("cannot share image with other nodes", "image", ref.String(), "err", err)
	}
}

// imageSaver writes images of the engine for other nodes.
type imageSaver struct{ *Driver }

// MaySave implements image.Engine. While an engine writes an image, that is on its disk once more, and then on the agent's.
func (s imageSaver) MaySave(ctx context.Context, id string) error {
	var found client.ImageInspectResult
	err := s.engine.call(ctx, func(ctx context.Context) (err error) {
		found, err = s.engine.api().ImageInspect(ctx, id)
		return err
	})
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
	return cmp.Or(image.HasRoom(info.Info.DockerRootDir, 2*found.Size), image.HasRoom(s.config.Dir, 2*found.Size))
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

// saveIdleTimeout is how long an engine may write nothing of an image: it gathers all of it before it begins.
const saveIdleTimeout = 10 * time.Minute

// activityReader says when something comes.
type activityReader struct {
	io.Reader
	onRead func()
}

func (r activityReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.onRead()
	return n, err
}
