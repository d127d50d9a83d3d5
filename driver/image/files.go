package image

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// Lstat is a file of the image as its containers see it, found without any. Links in the path to it are not followed.
func (i Image) Lstat(name string) (fs.FileInfo, error) {
	info, _, err := i.find(name)
	return info, err
}

// Readlink is what a link of the image says.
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

// find looks through the layers, the uppermost first, until one has the file or hides those below.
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

// statInLayer finds a file in one layer; nil if it has none. hidden says that the layer hides what lower ones have there.
func statInLayer(layer, name string) (info fs.FileInfo, hidden bool, err error) {
	root, err := os.OpenRoot(layer)
	if err != nil {
		return nil, false, err
	}
	defer root.Close()
	for at := 0; at >= 0; { // one folder after the other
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
