// This file loads images from `docker save` archives.

package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/fstree"
)

// archivePath returns the host path of the file named by option "load". It must be in the task's
// local directory, the task directory or the shared allocation directory.
func (c taskConfig) archivePath(t driver.Task) (string, error) {
	text := c.withHostPaths(t).Load
	taskDir, err := filepath.EvalSymlinks(filepath.Dir(t.LocalDir))
	allocDir, err2 := filepath.EvalSymlinks(t.AllocDir)
	if err := errors.Join(err, err2); err != nil {
		return "", err
	}
	candidates := []string{text}
	if !filepath.IsAbs(text) {
		candidates = []string{filepath.Join(t.LocalDir, text), filepath.Join(taskDir, text)}
	}
	for _, hostPath := range candidates {
		real, err := filepath.EvalSymlinks(hostPath) // tasks can create symbolic links
		if err == nil && (fstree.IsWithin(real, taskDir) || fstree.IsWithin(real, allocDir)) {
			return real, nil
		}
	}
	return "", driver.Invalidf(`option "load": file %q not found in the task directory: fetch it with an artifact block that has options { archive = "false" }, so that it is not unpacked`, c.Load)
}

// loadImage loads the task's image into the engine from an archive.
func (d *Driver) loadImage(ctx context.Context, t driver.Task, c taskConfig, ref reference.Named) error {
	path, err := c.archivePath(t)
	if err != nil {
		return err
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	before, err := d.imageID(ctx, ref)
	if err != nil {
		return err
	}
	err = d.loadFrom(ctx, file, func() {})
	if _, bad := errors.AsType[loadError](err); bad && !strings.Contains(err.Error(), "no space left on device") {
		return driver.Invalidf("load image %q: %s is not a `docker save` archive: %w", reference.FamiliarString(ref), c.Load, err)
	} else if err != nil {
		return fmt.Errorf("load image %q: %w", reference.FamiliarString(ref), err)
	}
	id, err := d.imageID(ctx, ref)
	if err != nil || id == "" {
		return cmp.Or(err, errNotInArchive(ref, c.Load))
	}
	if d.pulled.markUsed(id, time.Now()); id != before {
		if err := d.pulled.set(id, ref.String(), time.Now()); err != nil { // harmless: the image is only never garbage collected
			d.log.Warn("cannot record a loaded image", "err", err)
		}
	}
	return nil
}

// loadError is the engine's error for an archive that it did not load. The cause can also be a full
// disk.
type loadError string

func (e loadError) Error() string { return string(e) }

// loadFrom loads an archive into the engine, and calls progress for each status message.
func (d *Driver) loadFrom(ctx context.Context, from io.Reader, progress func()) error {
	resp, err := d.engine.api().ImageLoad(ctx, from)
	if err != nil {
		return d.engine.classifyError(err)
	}
	defer resp.Close()
	for all := json.NewDecoder(resp); ; {
		var msg struct{ Error string }
		if err := all.Decode(&msg); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		progress()
		if msg.Error != "" {
			return loadError(msg.Error)
		}
	}
}

func errNotInArchive(ref reference.Named, archive string) error {
	return driver.Invalidf(`image %q not found in %s: "docker load" prints the names of the images in it`, reference.FamiliarString(ref), archive)
}
