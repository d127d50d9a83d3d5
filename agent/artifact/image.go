// This file fetches an artifact from the layers of a pushed image.

package artifact

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/files/fstree"
)

// An entry whose name starts with whiteoutPrefix deletes a file of the lower layers. opaqueWhiteout
// deletes everything that they have in its directory.
const whiteoutPrefix, opaqueWhiteout = ".wh.", ".wh..wh..opq"

// layerUnpacker applies the layers of an image to a directory. Unlike for archives, it keeps owners,
// exact modes and all modification times.
type layerUnpacker struct {
	*unpacker
	headers map[string]*tar.Header // of the entries that exist; finish applies their metadata
}

// unpackImage unpacks a pushed image into the staging directory.
func (f *Fetcher) unpackImage(ctx context.Context, src source, namespace string, staging *os.Root, progress *progressReporter) error {
	if f.config.ImageLayers == nil {
		return errors.New("this node cannot read pushed images")
	}
	into, err := staging.OpenRoot(contentDir)
	if err != nil {
		return err
	}
	defer into.Close()
	u := layerUnpacker{f.newUnpacker(ctx, f.config.MaxUnpacked/bombRatio+1, into), map[string]*tar.Header{}} // layers have no compressed size
	progress.report("unpacking image " + src.image)
	if err := f.config.ImageLayers(ctx, namespace, src.image, u.applyLayer); err != nil {
		return err
	}
	return u.finish()
}

func (u layerUnpacker) applyLayer(layer io.Reader) error {
	archive := tar.NewReader(layer)
	added := map[string]bool{} // whiteouts apply only to lower layers
	for {
		h, err := archive.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		name, err := u.cleanName(h.Name)
		if err != nil {
			return err
		}
		hidden, isWhiteout := strings.CutPrefix(path.Base(name), whiteoutPrefix)
		switch {
		case h.Typeflag == tar.TypeXGlobalHeader:
		case path.Base(name) == opaqueWhiteout:
			added[path.Dir(name)] = true
			err = u.removeLower(path.Dir(name), added)
		case isWhiteout:
			err = u.removeLower(path.Join(path.Dir(name), hidden), added)
		default:
			for dir := name; !added[dir]; dir = path.Dir(dir) {
				added[dir] = true
			}
			err = u.applyEntry(name, h, archive)
		}
		if err != nil {
			return err
		}
	}
}

func (u layerUnpacker) applyEntry(name string, h *tar.Header, content io.Reader) error {
	if info, err := u.root.Lstat(name); err == nil && info.IsDir() != (h.Typeflag == tar.TypeDir) {
		if err := u.removeLower(name, nil); err != nil {
			return err
		}
	}
	u.headers[name] = h
	switch h.Typeflag {
	case tar.TypeDir:
		return u.mkdirAll(name)
	case tar.TypeReg, tar.TypeGNUSparse:
		return u.writeFile(name, content, 0o600, h.ModTime)
	case tar.TypeSymlink:
		return u.symlink(name, h.Linkname)
	case tar.TypeLink:
		return u.hardLink(name, h.Linkname)
	}
	return unsafeArchivef("entry %.200q is a device or other special file", h.Name)
}

// removeLower removes name and everything below it, except what the current layer has added.
func (u layerUnpacker) removeLower(name string, added map[string]bool) error {
	var lower []string
	err := walk(u.root, name, func(name string, _ fs.FileMode) error {
		if !added[name] {
			lower = append(lower, name)
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range slices.Backward(lower) {
		delete(u.dirs, name)
		delete(u.headers, name)
		if err := u.root.Remove(name); err != nil {
			return err
		}
	}
	return nil
}

// finish applies owners, modes and times, children first. Files lose setuid and setgid, which would
// let a task run as any user.
func (u layerUnpacker) finish() error {
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(u.headers))) {
		h := u.headers[name]
		mode := h.FileInfo().Mode()
		if h.Typeflag != tar.TypeDir {
			mode &^= fs.ModeSetuid | fs.ModeSetgid
		}
		var err error
		if os.Geteuid() == 0 {
			err = u.root.Lchown(name, h.Uid, h.Gid)
		} else if h.Typeflag == tar.TypeDir {
			mode |= 0o700 // the agent must be able to move it
		}
		if err == nil && h.Typeflag != tar.TypeSymlink {
			err = u.root.Chmod(name, mode)
		}
		if err == nil {
			err = fstree.SetTime(u.root, name, h.ModTime)
		}
		if err != nil {
			return fmt.Errorf("set the owner, mode and time of %.200q: %w", name, err)
		}
	}
	return nil
}
