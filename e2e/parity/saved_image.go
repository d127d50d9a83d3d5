// This file serves image archives from a registry and describes them as text, for the comparison
// of builders, without the product's own image code.

package parity

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// NewRegistry returns the handler of an empty in-memory registry.
func NewRegistry() http.Handler {
	return registry.New(registry.Logger(log.New(io.Discard, "", 0)))
}

// PushArchive pushes the image of an archive to a registry.
func PushArchive(archive, imageName string) error {
	image, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		return err
	}
	ref, err := name.ParseReference(imageName)
	if err != nil {
		return err
	}
	return remote.Write(ref, image)
}

// SavedImage is the content of an image archive.
type SavedImage struct {
	config string // one line for each field
	tree   imageTree
}

// Has reports whether the image has a file at an absolute path.
func (s SavedImage) Has(path string) bool { return s.tree[path] != nil }

// Describe returns the configuration, and then the paths that differ from those of base. Binary
// content that equals a value of known is shown as its key, because it may vary between hosts.
func (s SavedImage) Describe(base SavedImage, known map[string][]byte) string {
	names := map[string]string{}
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(known))) {
		names[digestOf(known[key])] = key
	}
	return s.config + s.tree.changesFrom(base.tree, names)
}

// imageTree is a root file system, by absolute path. Hard links share their imageFile.
type imageTree map[string]*imageFile

type imageFile struct {
	*tar.Header
	digest string
	text   *string // the content, unless it is long or binary
}

func digestOf(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

// ReadArchive reads an archive in the format of `docker save`.
func ReadArchive(archive string) (saved SavedImage, err error) {
	image, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		return saved, err
	}
	raw, err := image.RawConfigFile()
	if err != nil {
		return saved, err
	}
	var file struct {
		OS, Architecture, Author string
		Config                   map[string]any
		History                  []struct {
			Empty bool `json:"empty_layer"`
		}
	}
	if err := json.Unmarshal(raw, &file); err != nil {
		return saved, err
	}
	saved = SavedImage{config: fmt.Sprintf("Platform %s/%s\n", file.OS, file.Architecture), tree: imageTree{}}
	if file.Author != "" {
		saved.config += "Author " + file.Author + "\n"
	}
	for _, key := range slices.Sorted(maps.Keys(file.Config)) {
		var value strings.Builder
		encoder := json.NewEncoder(&value)
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(file.Config[key]); err != nil {
			return saved, err
		}
		if key != "ArgsEscaped" { // it affects only Windows
			saved.config += key + " " + value.String()
		}
	}
	layers, err := image.Layers()
	if err != nil {
		return saved, err
	}
	unlisted := len(layers)
	for _, entry := range file.History {
		if !entry.Empty {
			unlisted--
		}
	}
	if len(file.History) > 0 && unlisted != 0 {
		return saved, fmt.Errorf("the image has %d layers, but its history lists %d", len(layers), len(layers)-unlisted)
	}
	for _, layer := range layers {
		content, err := layer.Uncompressed()
		if err != nil {
			return saved, err
		}
		if err := errors.Join(saved.tree.apply(tar.NewReader(content)), content.Close()); err != nil {
			return saved, err
		}
	}
	return saved, nil
}

// apply applies a layer as the OCI image specification describes.
func (tree imageTree) apply(layer *tar.Reader) error {
	added := imageTree{}
	removeBelow := func(dir string) {
		maps.DeleteFunc(tree, func(name string, _ *imageFile) bool { return strings.HasPrefix(name, strings.TrimSuffix(dir, "/")+"/") })
	}
	for {
		h, err := layer.Next()
		if err == io.EOF {
			maps.Copy(tree, added)
			return nil
		}
		if err != nil {
			return err
		}
		name := path.Join("/", h.Name)
		switch deleted, isWhiteout := strings.CutPrefix(path.Base(name), ".wh."); {
		case name == "/":
		case deleted == ".wh..opq":
			removeBelow(path.Dir(name))
		case isWhiteout:
			delete(tree, path.Join(path.Dir(name), deleted))
			removeBelow(path.Join(path.Dir(name), deleted))
		case h.Typeflag == tar.TypeLink:
			if added[name] = added[path.Join("/", h.Linkname)]; added[name] == nil {
				return fmt.Errorf("%s is a hard link to %s, which is not in its layer", name, h.Linkname)
			}
			removeBelow(name)
		default:
			content, err := io.ReadAll(layer)
			if err != nil {
				return err
			}
			added[name] = &imageFile{Header: h, digest: digestOf(content)}
			if len(content) < 2000 && utf8.Valid(content) && !slices.Contains(content, 0) {
				added[name].text = new(string(content))
			}
			if h.Typeflag != tar.TypeDir {
				removeBelow(name)
			}
		}
	}
}

// changesFrom lists the paths that differ from those of base. names has labels by digest.
func (tree imageTree) changesFrom(base imageTree, names map[string]string) string {
	before, after := base.describe(names), tree.describe(names)
	for name := range before {
		if after[name] == "" {
			after[name] = "deleted"
		}
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if after[name] != before[name] {
			fmt.Fprintln(&text, name, after[name])
		}
	}
	return text.String()
}

// fixedTimeLimit separates the modification times that tests set from those of the clock.
const fixedTimeLimit = 1_500_000_000

// describe returns the attributes of each file.
func (tree imageTree) describe(names map[string]string) map[string]string {
	all, firstName := map[string]string{}, map[*imageFile]string{}
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		f := tree[name]
		if first := firstName[f]; first != "" {
			all[name] = "hard link to " + first
			continue
		}
		text := fmt.Sprintf("%04o %d:%d ", f.Mode&0o7777, f.Uid, f.Gid)
		switch kind := f.Typeflag; {
		case kind == tar.TypeDir:
			text += "directory"
		case kind == tar.TypeSymlink:
			text += "-> " + f.Linkname
		case kind != tar.TypeReg:
			text += fmt.Sprintf("%s %d,%d", map[byte]string{tar.TypeFifo: "pipe", tar.TypeChar: "char", tar.TypeBlock: "block"}[kind], f.Devmajor, f.Devminor)
		case f.text != nil:
			text += fmt.Sprintf("%q", *f.text)
		case names[f.digest] != "":
			text += "<" + names[f.digest] + ">"
		default:
			text += f.digest
		}
		if at := f.ModTime.Unix(); at < fixedTimeLimit && f.Typeflag != tar.TypeDir {
			text += fmt.Sprintf(" mtime=%d", at)
		}
		for _, key := range slices.Sorted(maps.Keys(f.PAXRecords)) {
			if attribute, ok := strings.CutPrefix(key, "SCHILY.xattr."); ok {
				text += fmt.Sprintf(" %s=%x", attribute, f.PAXRecords[key])
			}
		}
		all[name], firstName[f] = text, name
	}
	return all
}
