package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
)

// Exports are images of an engine that other nodes may have, as their registry gives them to everybody. An engine has layers only unpacked, and writes whole images:
// it does so once for all layers that are asked for within a while. The methods may be called concurrently.
//
//	images/HEX   what is known of an image, by its ID in the engine
//	saved/       what the engine wrote, while others read it
type Exports struct {
	dir         string
	engine      Engine
	layerServer *layerServer
	locks       Locks // "save" is held by who has the engine write: it does one thing at a time for others

	mu      sync.Mutex
	images  map[string]exportedImage // by ID
	saved   map[string]*savedImage   // by ID
	lookups int                      // how often others have looked for layers
}

// Engine writes its images.
type Engine interface {
	// MaySave says why an image should not be written now. The error wraps fs.ErrNotExist if it is gone.
	MaySave(ctx context.Context, id string) error
	// Save writes an image as `docker save` does.
	Save(ctx context.Context, id string, to io.Writer) error
}

type exportedImage struct {
	Names      []string // complete ones, as tasks name it
	Shared     *Shared  // on disk alone
	config     digest.Digest
	layers     []digest.Digest
	lastWanted int // the higher, the later somebody asked for layers of which this image has the most
}

// savedImage is an image that the engine wrote.
type savedImage struct {
	*Source
	users      int
	closeTimer *time.Timer // closes it, once nobody reads
}

// savedImageTTL is how long what an engine wrote stays after somebody read it, who may want another layer.
const savedImageTTL = 30 * time.Second

// OpenExports opens the record of an engine's images, or makes one. An error is beside one that works, and lacks what cannot be read.
func OpenExports(dir string, engine Engine) (*Exports, error) {
	e := &Exports{dir: dir, engine: engine, layerServer: newLayerServer(), images: map[string]exportedImage{}, saved: map[string]*savedImage{}}
	err := errors.Join(os.RemoveAll(filepath.Join(dir, savedDir)), os.MkdirAll(filepath.Join(dir, savedDir), 0o700), os.MkdirAll(filepath.Join(dir, imagesDir), 0o700))
	files, readErr := os.ReadDir(filepath.Join(dir, imagesDir))
	err = errors.Join(err, readErr)
	for _, file := range files {
		id := "sha256:" + file.Name()
		if digest.Digest(id).Validate() != nil { // it was being written when the agent ended
			err = errors.Join(err, os.Remove(e.path(id)))
			continue
		}
		one, readErr := e.read(id)
		if readErr != nil {
			err = errors.Join(err, readErr, os.Remove(e.path(id)))
			continue
		}
		e.images[id] = one.summary()
	}
	if err != nil {
		err = fmt.Errorf("read the list of shared images: %w", err)
	}
	return e, err
}

// savedDir is beside imagesDir.
const savedDir = "saved"

func (e *Exports) path(id string) string {
	return filepath.Join(e.dir, imagesDir, digest.Digest(id).Encoded())
}

func (e *Exports) read(id string) (one exportedImage, err error) {
	content, err := os.ReadFile(e.path(id))
	if err == nil {
		err = json.Unmarshal(content, &one)
	}
	if err == nil && one.Shared == nil {
		err = fmt.Errorf("%s does not describe the image", e.path(id))
	}
	return one, err
}

// summary is what is kept in memory.
func (e exportedImage) summary() exportedImage {
	return exportedImage{Names: e.Names, config: digest.FromBytes(e.Shared.Config), layers: e.Shared.Layers()}
}

func (e *Exports) write(id string, one exportedImage) error {
	content, err := json.Marshal(one)
	if err == nil {
		err = os.WriteFile(e.path(id)+".new", content, 0o600)
	}
	if err == nil {
		err = os.Rename(e.path(id)+".new", e.path(id))
	}
	if err == nil {
		e.images[id] = one.summary()
	}
	return err
}

// Add lets other nodes have an image of the engine, under a complete name, which means no other from then on.
func (e *Exports) Add(id, name string, found Shared) error {
	if digest.Digest(id).Validate() != nil || found.size() > maxSharedSize {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if slices.Contains(e.images[id].Names, name) {
		return nil
	}
	var errs []error
	for other, info := range e.images {
		if slices.Contains(info.Names, name) {
			one, err := e.read(other)
			if err == nil {
				one.Names = slices.DeleteFunc(one.Names, func(n string) bool { return n == name })
				err = e.write(other, one)
			}
			errs = append(errs, err)
		}
	}
	names := append(slices.Clone(e.images[id].Names), name)
	return errors.Join(append(errs, e.write(id, exportedImage{Names: names, Shared: &found}))...)
}

// Is reports whether an image of the engine is known to be what a registry says. Newer engines make up an ID for what they load.
func (e *Exports) Is(id string, found *Offer) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return found.Is(id) || id != "" && e.images[id].config == digest.FromBytes(found.Config)
}

// Remove ends that other nodes may have an image.
func (e *Exports) Remove(id string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, ok := e.images[id]; !ok {
		return nil
	}
	delete(e.images, id)
	return ignoreNotExist(os.Remove(e.path(id)))
}

// Shares is like [Store.Shares]. The engine is not asked: people may have removed what it had.
func (e *Exports) Shares(name string, layers []digest.Digest) (found *Shared, has []bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	has = make([]bool, len(layers))
	best, limit := "", 0
	for id, one := range e.images {
		if name != "" && slices.Contains(one.Names, name) {
			if complete, err := e.read(id); err == nil {
				found = complete.Shared
			}
		}
		own := 0
		for i, layer := range layers {
			if slices.Contains(one.layers, layer) {
				has[i] = true
				own++
			}
		}
		if own > limit {
			best, limit = id, own
		}
	}
	if limit > 0 { // who looks then takes them one by one, of which other images may have some too
		e.lookups++
		one := e.images[best]
		one.lastWanted = e.lookups
		e.images[best] = one
	}
	return found, has
}

// WriteLayer is like [Store.WriteLayer].
func (e *Exports) WriteLayer(ctx context.Context, layer digest.Digest, to io.Writer) error {
	id := ""
	e.mu.Lock()
	for one, info := range e.images {
		if slices.Contains(info.layers, layer) && (id == "" || e.saved[id] == nil && (e.saved[one] != nil || info.lastWanted > e.images[id].lastWanted)) {
			id = one
		}
	}
	e.mu.Unlock()
	if id == "" {
		return fmt.Errorf("layer %s: %w", layer, fs.ErrNotExist)
	}
	if err := e.engine.MaySave(ctx, id); errors.Is(err, fs.ErrNotExist) {
		return errors.Join(err, e.Remove(id))
	} else if err != nil {
		return err
	}
	var from *savedImage
	defer func() {
		if from != nil {
			e.release(id)
		}
	}()
	return e.layerServer.send(ctx, to, func() (err error) {
		from, err = e.acquire(ctx, id)
		return err
	}, func(to io.Writer) error {
		part := slices.IndexFunc(from.Image.Parts, func(p cluster.ImagePart) bool { return p.Digest == layer.String() })
		if part <= 0 {
			return fmt.Errorf("layer %s is missing from Docker Engine's export of image %s", layer, id)
		}
		content, err := from.Open(part)
		if err != nil {
			return err
		}
		_, err = io.Copy(to, content)
		return errors.Join(err, content.Close())
	})
}

// acquire has the engine write an image, unless it has a moment ago. Who gets one leaves it.
func (e *Exports) acquire(ctx context.Context, id string) (*savedImage, error) {
	release, err := e.locks.Acquire(ctx, "save")
	if err != nil {
		return nil, err
	}
	defer release()
	e.mu.Lock()
	one := e.saved[id]
	if one != nil {
		one.users++
		one.closeTimer.Stop()
	}
	e.mu.Unlock()
	if one != nil {
		return one, nil
	}
	if err := e.engine.MaySave(ctx, id); err != nil { // others may have taken the room while it waited
		return nil, err
	}
	file, err := os.CreateTemp(filepath.Join(e.dir, savedDir), "image-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name()) // who has it open goes on reading
	err = errors.Join(e.engine.Save(ctx, id, file), file.Close())
	var from *Source
	if err == nil {
		from, err = OpenSource(file.Name(), "", "")
	}
	if err != nil {
		return nil, fmt.Errorf("export image %s from Docker Engine: %w", id, err)
	}
	one = &savedImage{Source: from, users: 1}
	one.closeTimer = time.AfterFunc(time.Hour, func() { e.closeIfUnused(id, one) })
	one.closeTimer.Stop()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.saved[id] = one
	return one, nil
}

// release says that somebody has read what he wanted.
func (e *Exports) release(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	one := e.saved[id]
	if one.users--; one.users == 0 {
		one.closeTimer.Reset(savedImageTTL)
	}
}

func (e *Exports) closeIfUnused(id string, one *savedImage) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if one.users == 0 && e.saved[id] == one {
		delete(e.saved, id)
		one.Close()
	}
}
