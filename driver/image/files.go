// This file looks up files in an image's layers without mounting them.

package image

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// Lstat returns information about a file as the image's containers would see it, without creating
// one. It does not follow symbolic links in the path.
func (i Image) Lstat(name string) (fs.FileInfo, error) {
	info, _, err := i.find(name)
	return info, err
}

// Readlink returns the target of a symbolic link in the image.
func (i Image) Readlink(name string) (string, error) {
	_, layer, err := i.find(name)
	if err != nil {
		return "", err
	}
	root, err := os.OpenRoot(layer)
	if err != nil {
		return "", err
	}
	defer root.Close()
	return root.Readlink(layerPath(name))
}

// Open opens a regular file of the image. Links in its path are not followed.
func (i Image) Open(name string) (fs.File, error) {
	info, layer, err := i.find(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	return os.OpenInRoot(layer, layerPath(name))
}

func layerPath(name string) string { return path.Join(".", strings.TrimLeft(path.Clean(name), "/")) }

// find searches the layers from the top, until one contains the file or hides the lower layers.
func (i Image) find(name string) (info fs.FileInfo, layer string, err error) {
	notFound := &fs.PathError{Op: "find", Path: name, Err: fs.ErrNotExist}
	for _, layer := range slices.Backward(i.Layers) {
		info, hidden, err := statInLayer(layer, layerPath(name))
		switch {
		case err != nil:
			return nil, "", err
		case info != nil && !isWhiteout(info):
			return info, layer, nil
		case info != nil || hidden:
			return nil, "", notFound
		}
	}
	return nil, "", notFound
}

// statInLayer returns a file's information in one layer, or nil if the layer lacks it. hidden
// reports that the layer hides this path in lower layers.
func statInLayer(layer, name string) (info fs.FileInfo, hidden bool, err error) {
	root, err := os.OpenRoot(layer)
	if err != nil {
		return nil, false, err
	}
	defer root.Close()
	for at := 0; at >= 0; { // one path component at a time
		part := name
		next := strings.IndexByte(name[at:], '/')
		if next >= 0 {
			part = name[:at+next]
		}
		info, err := root.Lstat(part)
		if err != nil {
			return nil, hidden, nil
		}
		if next < 0 {
			return info, hidden, nil
		}
		if !info.IsDir() {
			return nil, true, nil
		}
		hidden = hidden || isOpaque(root, part)
		at += next + 1
	}
	return nil, hidden, nil
}
