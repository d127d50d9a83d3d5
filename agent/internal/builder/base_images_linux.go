// This file pulls the images that a build uses, several at a time.

package builder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"sync"
	"sync/atomic"

	"github.com/distribution/reference"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

const maxParallelPulls = 3

// baseImages holds the images of one build. Only the build's goroutine calls its methods.
type baseImages struct {
	build    *build
	store    *image.Store
	group    *sync.WaitGroup
	slots    chan struct{}
	bySource map[dockerfile.Source]*baseImage
}

// baseImage is an image that is being pulled. Its other fields are set before ready is closed.
type baseImage struct {
	ready    chan struct{}
	step     atomic.Int32 // in the progress; 0 until the build waits for the image
	err      error
	stored   *image.BaseImage
	config   dockerfile.Image
	wasLocal bool // the namespace's previous build used the same image
}

// start starts to pull an image, unless that has been done.
func (all *baseImages) start(ctx context.Context, source dockerfile.Source) *baseImage {
	if all.bySource[source] != nil {
		return all.bySource[source]
	}
	base := &baseImage{ready: make(chan struct{})}
	all.bySource[source] = base
	all.group.Go(func() {
		defer close(base.ready)
		all.slots <- struct{}{}
		defer func() { <-all.slots }()
		base.err = all.pull(ctx, source, base)
	})
	return base
}

func (all *baseImages) holder(source dockerfile.Source) string {
	return path.Join(all.build.task.ID, source.Image, source.Platform)
}

func (all *baseImages) pull(ctx context.Context, source dockerfile.Source, base *baseImage) error {
	b := all.build
	ref, err := image.Parse(source.Image)
	if err != nil {
		return err
	}
	request := image.Request{Ref: ref, Auth: b.request.Credentials[reference.Domain(ref)], Fresh: b.request.Pull, Registry: b.request.Pull,
		Platform: source.Platform, Use: image.Use{By: all.holder(source)}}
	var loginErr error
	if request.Auth == nil { // builds have their own store, and Base checks the access to it
		request.Auth, loginErr = b.driver.config.Logins.For(ctx, b.task.Namespace, ref)
	}
	if request.Auth == nil {
		if request.Auth, err = b.driver.config.Options.NodeCredentials(ctx, ref); err != nil {
			return err
		}
	}
	var previousID string
	key := cacheKey("image", source.Image, source.Platform)
	b.cache.get(key, &previousID)
	base.stored, err = all.store.Base(ctx, b.task.Namespace, request, previousID, func(text string) {
		if step := base.step.Load(); step != 0 {
			b.session.Report(buildsession.Event{Type: buildsession.EventStatus, Step: int(step), Text: text})
		}
	})
	if err != nil && loginErr != nil {
		return fmt.Errorf("%w; cannot get the namespace's registry login: %v", err, loginErr)
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(base.stored.RawConfig, &base.config); err != nil {
		return fmt.Errorf("read the configuration of image %q: %w", source.Image, err)
	}
	if len(base.config.RootFS.DiffIDs) != len(base.stored.Layers) {
		return errors.New("the image's configuration does not list its layers")
	}
	if base.wasLocal = previousID == base.stored.ID; base.wasLocal {
		return nil
	}
	return b.cache.put(key, base.stored.ID)
}

// await returns the configuration of an image. The first call for a name is a step of the progress.
func (all *baseImages) await(ctx context.Context, source dockerfile.Source) (*dockerfile.Image, error) {
	base := all.start(ctx, source)
	if base.step.Load() != 0 {
		return &base.config, base.err
	}
	shown := source.Image
	if ref, err := image.Parse(source.Image); err == nil {
		shown = reference.FamiliarString(ref)
	}
	if source.Platform != "" {
		shown += " (" + source.Platform + ")"
	}
	err := all.build.report(ctx, "FROM "+shown, func() (bool, error) {
		base.step.Store(int32(all.build.stepNumber))
		<-base.ready
		return base.wasLocal, base.err
	})
	if err == nil && base.stored.PlatformWarning() != "" {
		all.build.warn(fmt.Sprintf("base image %s: %s", shown, base.stored.PlatformWarning()))
	}
	return &base.config, err
}

// release lets the store collect the images. All pulls must have ended.
func (all *baseImages) release() {
	for source := range all.bySource {
		if err := all.store.Release(all.holder(source)); err != nil { // the hold ends with the allocation anyway
			all.build.driver.config.Logger.Warn("cannot release the base image of a build", "image", source.Image, "err", err)
		}
	}
}

func (base *baseImage) snapshot() snapshot {
	s := snapshot{history: base.config.History}
	for i, dir := range base.stored.Layers {
		id := base.config.RootFS.DiffIDs[i].String()
		s.key, s.layers = cacheKey(s.key, id), append(s.layers, layer{dir: dir, id: id, base: base, index: i})
	}
	if len(s.history) == 0 { // Docker needs an entry for every layer, or none at all
		s.history = make([]oci.History, len(s.layers))
	}
	return s
}
