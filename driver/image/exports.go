// This file serves the layers of Docker Engine's images to other nodes.

package image

import (
	"context"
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
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// Exports serves Docker Engine's public images to other nodes. The engine keeps layers unpacked and
// exports only whole images, so one export serves all layer requests for a while. It is safe for
// concurrent use.
//
//	images/HEX  an image's metadata, by its ID in the engine
//	saved/      exports that are being read
type Exports struct {
	dir         string
	engine      Engine
	layerServer *layerServer
	locks       Locks // "save" limits the engine to one export at a time

	mu      sync.Mutex
	images  map[string]exportedImage // by ID
	saved   map[string]*savedImage   // by ID
	lookups int                      // number of layer lookups by peers
}

// Engine exports Docker Engine's images.
type Engine interface {
	// MaySave returns an error if the image should not be exported now. The error wraps
	// fs.ErrNotExist if the image is gone.
	MaySave(ctx context.Context, id string) error
	// Save writes an image as `docker save` does.
	Save(ctx context.Context, id string, to io.Writer) error
}

type exportedImage struct {
	Names      []string      // full names, as tasks reference them
	Shared     *Shared       // only on disk
	digest     digest.Digest // of the index or manifest
	config     digest.Digest
	layers     []digest.Digest
	lastWanted int // sequence number of the latest lookup that this image matched best
}

// savedImage is an image that the engine has exported.
type savedImage struct {
	*Source
	users      int
	closeTimer *time.Timer // closes it after the last reader is done
}

// savedImageTTL is how long an export is kept after a read, because the peer may request another
// layer.
const savedImageTTL = 30 * time.Second

// OpenExports opens the list of shared images in dir, creating it if necessary. The result is
// usable even with an error, but lacks the unreadable entries.
func OpenExports(dir string, engine Engine) (*Exports, error) {
	e := &Exports{dir: dir, engine: engine, layerServer: newLayerServer(), images: map[string]exportedImage{}, saved: map[string]*savedImage{}}
	err := errors.Join(os.RemoveAll(filepath.Join(dir, savedDir)), os.MkdirAll(filepath.Join(dir, savedDir), 0o700), os.MkdirAll(filepath.Join(dir, imagesDir), 0o700))
	files, readErr := os.ReadDir(filepath.Join(dir, imagesDir))
	err = errors.Join(err, readErr)
	for _, file := range files {
		id := "sha256:" + file.Name()
		if digest.Digest(id).Validate() != nil { // a temporary file left when the agent exited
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

// savedDir is a sibling of imagesDir.
const savedDir = "saved"

func (e *Exports) path(id string) string {
	return filepath.Join(e.dir, imagesDir, digest.Digest(id).Encoded())
}

func (e *Exports) read(id string) (one exportedImage, err error) {
	err = atomicfile.ReadJSON(e.path(id), &one)
	if err == nil && one.Shared == nil {
		err = fmt.Errorf("%s does not describe the image", e.path(id))
	}
	return one, err
}

// summary returns the part that is kept in memory.
func (e exportedImage) summary() exportedImage {
	return exportedImage{Names: e.Names, digest: e.Shared.digest(), config: digest.FromBytes(e.Shared.Config), layers: e.Shared.Layers()}
}

func (e *Exports) write(id string, one exportedImage) error {
	err := atomicfile.WriteJSON(e.path(id), one, atomicfile.NoSync)
	if err == nil {
		e.images[id] = one.summary()
	}
	return err
}

// Add shares an image under a full name, and removes that name from all other images.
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

// Is reports whether the engine's image id is known to be the resolved image. Newer engines assign
// their own IDs to loaded images.
func (e *Exports) Is(id string, found *RemoteImage) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return found.Is(id) || id != "" && e.images[id].config == digest.FromBytes(found.Config)
}

// Remove stops sharing an image.
func (e *Exports) Remove(id string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, ok := e.images[id]; !ok {
		return nil
	}
	delete(e.images, id)
	return ignoreNotExist(os.Remove(e.path(id)))
}

// Shares is like [Store.Shares]. It does not query the engine, so an image may have been removed
// externally.
func (e *Exports) Shares(name string, layers []digest.Digest) (found *Shared, has []bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	has = make([]bool, len(layers))
	best, limit, pinned := "", 0, parsePinned(name)
	for id, one := range e.images {
		if name != "" && slices.Contains(one.Names, name) || pinned != nil && one.digest == pinned.Digest() {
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
	if limit > 0 { // the peer will request the layers one by one, and other images may contain some of them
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
	return e.WriteImageLayer(ctx, id, layer, to)
}

// Metadata returns the metadata of a shared image, or nil if the image is not shared.
func (e *Exports) Metadata(id string) *Shared {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, shared := e.images[id]; !shared {
		return nil
	}
	one, _ := e.read(id) // an unreadable file shares nothing
	return one.Shared
}

// WriteImageLayer is like WriteLayer for any image of the engine. The caller authorizes the receiver.
func (e *Exports) WriteImageLayer(ctx context.Context, id string, layer digest.Digest, to io.Writer) error {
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

// acquire exports an image, or reuses a recent export. The caller must call release.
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
	if err := e.engine.MaySave(ctx, id); err != nil { // other exports may have used the disk space in the meantime
		return nil, err
	}
	file, err := os.CreateTemp(filepath.Join(e.dir, savedDir), "image-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name()) // the open file stays readable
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

// release ends a use of an export.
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
