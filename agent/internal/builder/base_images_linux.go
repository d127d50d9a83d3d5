// This file pulls the images that a build uses, several at a time.

package builder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/distribution/reference"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/buildsession"
	"github.com/cluster/cluster/internal/dockerfile"
)

const maxParallelPulls = 3

// baseImages holds the images of one build. Only the build's goroutine calls its methods.
type baseImages struct {
	build  *build
	store  *image.Store
	group  *sync.WaitGroup
	slots  chan struct{}
	byName map[string]*baseImage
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
func (all *baseImages) start(ctx context.Context, name string) *baseImage {
	if all.byName[name] != nil {
		return all.byName[name]
	}
	base := &baseImage{ready: make(chan struct{})}
	all.byName[name] = base
	all.group.Go(func() {
		defer close(base.ready)
		all.slots <- struct{}{}
		defer func() { <-all.slots }()
		base.err = all.pull(ctx, name, base)
	})
	return base
}

func (all *baseImages) holder(name string) string { return all.build.task.ID + "/" + name }

func (all *baseImages) pull(ctx context.Context, name string, base *baseImage) error {
	b := all.build
	ref, err := image.Parse(name)
	if err != nil {
		return err
	}
	request := image.Request{Ref: ref, Auth: b.request.Credentials[reference.Domain(ref)], Fresh: b.request.Pull, Registry: b.request.Pull,
		Use: image.Use{By: all.holder(name)}}
	if request.Auth == nil {
		if request.Auth, err = b.driver.config.Options.NodeCredentials(ctx, ref); err != nil {
			return err
		}
	}
	var previousID string
	key := cacheKey("image", name)
	b.cache.get(key, &previousID)
	base.stored, err = all.store.Base(ctx, b.task.Namespace, request, previousID, func(text string) {
		if step := base.step.Load(); step != 0 {
			b.session.Report(buildsession.Event{Type: buildsession.EventStatus, Step: int(step), Text: text})
		}
	})
	if err != nil {
		return err
	}
	if err := json.Unmarshal(base.stored.RawConfig, &base.config); err != nil {
		return fmt.Errorf("read the configuration of image %q: %w", name, err)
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
func (all *baseImages) await(ctx context.Context, name string) (*dockerfile.Image, error) {
	base := all.start(ctx, name)
	if base.step.Load() != 0 {
		return &base.config, base.err
	}
	shown := name
	if ref, err := image.Parse(name); err == nil {
		shown = reference.FamiliarString(ref)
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
	for name := range all.byName {
		if err := all.store.Release(all.holder(name)); err != nil { // the hold ends with the allocation anyway
			all.build.driver.config.Logger.Warn("cannot release the base image of a build", "image", name, "err", err)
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
