// This file records on disk which images the node keeps for which jobs.

package imagedist

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/api"
)

// keptImage is an image that a job was able to pull, on this node or on another.
type keptImage struct {
	api.ServiceImage
	Name     string        // the full name, after interpolation
	ID       string        // in the runtime
	Metadata *image.Shared // only on disk
}

// imageLedger has one file for each keptImage. It is safe for concurrent use.
type imageLedger struct {
	dir     string
	writing sync.Mutex // held while a file changes, so that mu never waits for the disk

	mu     sync.Mutex
	images map[api.ServiceImage]keptImage
}

// openLedger removes the files that are damaged. The result is usable even with an error.
func openLedger(dir string) (*imageLedger, error) {
	l := &imageLedger{dir: dir, images: map[api.ServiceImage]keptImage{}}
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	for _, file := range files {
		path := filepath.Join(dir, file.Name())
		kept, readErr := readKeptImage(path)
		if readErr != nil || path != l.path(kept.ServiceImage) {
			err = errors.Join(err, readErr, os.Remove(path))
			continue
		}
		kept.Metadata = nil
		l.images[kept.ServiceImage] = kept
	}
	return l, err
}

func readKeptImage(path string) (kept keptImage, err error) {
	content, err := os.ReadFile(path)
	if err == nil && (json.Unmarshal(content, &kept) != nil || kept.Metadata == nil) {
		err = fmt.Errorf("%s is damaged", path)
	}
	return kept, err
}

func (l *imageLedger) path(key api.ServiceImage) string {
	name := fmt.Appendf(nil, "%q", []string{key.Namespace, key.JobID, key.Group, key.Task, key.Image})
	return filepath.Join(l.dir, fmt.Sprintf("%x", sha256.Sum256(name)))
}

// get returns an entry without its metadata, or zero.
func (l *imageLedger) get(key api.ServiceImage) keptImage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.images[key]
}

// all returns the entries without their metadata.
func (l *imageLedger) all() []keptImage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.images))
}

// find returns the entry with that key. With a full name, it returns the task's entry for that name
// instead, and the key needs no Image.
func (l *imageLedger) find(key api.ServiceImage, name string) (keptImage, bool) {
	for _, kept := range l.all() {
		task := kept.ServiceImage
		if task.Image = key.Image; task == key && kept.Name == name {
			key = kept.ServiceImage
			break
		}
	}
	kept, err := readKeptImage(l.path(key))
	return kept, err == nil && (name == "" || kept.Name == name)
}

func (l *imageLedger) put(kept keptImage) error {
	content, err := json.Marshal(kept)
	kept.Metadata = nil
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.get(kept.ServiceImage) == kept {
		return nil
	}
	if err == nil {
		err = os.MkdirAll(l.dir, 0o700)
	}
	if err == nil {
		err = atomicfile.Write(l.path(kept.ServiceImage), content, atomicfile.SyncAll)
	}
	if err != nil {
		return fmt.Errorf("record the image: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.images[kept.ServiceImage] = kept
	return nil
}

func (l *imageLedger) remove(key api.ServiceImage) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if err := os.RemoveAll(l.path(key)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.images, key)
	return nil
}
