// This file reads images from `docker save` archives and OCI layouts.

package image

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
)

// Load imports the images in a `docker save` archive, or in an OCI layout directory or archive, and
// returns their names. An archive may be compressed. An unnamed image is named after the file, with
// the prefix "local/".
func (s *Store) Load(ctx context.Context, file string, notice func(string)) ([]reference.Named, error) {
	from, err := openArchive(ctx, file, filepath.Join(s.dir, workDir), func() error { return s.ensureSpace(ctx) })
	if err == nil {
		defer from.Close()
		var all []archiveImage
		if all, err = from.images(); err == nil {
			return s.loadAll(ctx, file, from, all, notice)
		}
	}
	return nil, fmt.Errorf("load images from %s: %w", file, err)
}

func (s *Store) loadAll(ctx context.Context, file string, from *imageArchive, all []archiveImage, notice func(string)) ([]reference.Named, error) {
	if notice == nil {
		notice = func(string) {}
	}
	var names []reference.Named
	for _, one := range all {
		config, err := from.readMetadata(one.config)
		if err != nil {
			return names, fmt.Errorf("load images from %s: %w", file, err)
		}
		own := one.names
		if len(own) == 0 {
			own = []string{"local/" + nameFromFile(file)}
		}
		var complete []string
		for _, text := range own {
			ref, err := Parse(text)
			if err != nil {
				return names, driver.Invalidf("load images from %s: %w", file, err)
			}
			names, complete = append(names, ref), append(complete, ref.String())
		}
		err = s.add(ctx, digest.FromBytes(config), config, complete, make([]int64, len(one.layers)), func(_ context.Context, i int, _ func(int64, int64)) (io.ReadCloser, error) {
			return from.open(one.layers[i])
		}, func(progress string) { notice(fmt.Sprintf("loading image %s: %s", own[0], progress)) })
		if err != nil {
			return names, fmt.Errorf("load image %s from %s: %w", own[0], file, err)
		}
	}
	return names, nil
}

// nameFromFile derives an image name from a file name.
func nameFromFile(file string) string {
	var name []rune
	for _, r := range path.Base(file) {
		switch {
		case r >= 'A' && r <= 'Z':
			r += 'a' - 'A'
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9':
		default:
			if r = '-'; len(name) == 0 || name[len(name)-1] == '-' {
				continue
			}
		}
		name = append(name, r)
	}
	if len(name) > 0 && name[len(name)-1] == '-' {
		name = name[:len(name)-1]
	}
	return string(name)
}

// imageArchive is a directory or tar archive of images. A tar archive is read in place, or from
// a temporary file if it is compressed.
type imageArchive struct {
	root  *os.Root // set for a directory
	file  *os.File // set for a tar archive
	spool string   // the temporary file, if it could not be removed while open
	files map[string]*io.SectionReader
	links map[string]string // older Docker versions save shared layers as links

	arch        string // the architecture to select
	anyPlatform bool   // accept a sole image for another platform
}

// archiveImage is one image in an imageArchive.
type archiveImage struct {
	names  []string
	config string
	layers []string
}

// openArchive opens an archive. It decompresses a compressed one into tempDir, and calls
// checkSpace now and then while it does.
func openArchive(ctx context.Context, name, tempDir string, checkSpace func() error) (*imageArchive, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		root, err := os.OpenRoot(name)
		return &imageArchive{root: root, arch: runtime.GOARCH}, err
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	b := &imageArchive{file: file, files: map[string]*io.SectionReader{}, links: map[string]string{}, arch: runtime.GOARCH}
	if err := b.spoolIfCompressed(ctx, tempDir, checkSpace); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	if err := b.buildIndex(); err != nil {
		return nil, errors.Join(driver.Invalidf("not a `docker save` archive: %w", err), b.Close())
	}
	return b, nil
}

// spoolIfCompressed replaces a compressed file with a decompressed copy in dir, because the files in
// an archive are not read in order.
func (a *imageArchive) spoolIfCompressed(ctx context.Context, dir string, checkSpace func() error) error {
	start := make([]byte, magicLength)
	n, _ := a.file.ReadAt(start, 0) // buildIndex reports an unreadable file
	format := compressionOf(start[:n])
	if format == "" {
		return nil
	}
	spool, err := os.CreateTemp(dir, "archive-")
	if err != nil {
		return fmt.Errorf("decompress the archive: %w", err)
	}
	if os.Remove(spool.Name()) != nil { // on Windows
		a.spool = spool.Name()
	}
	compressed := a.file
	defer compressed.Close()
	a.file = spool
	plain, err := decompress(compressed)
	if err == nil {
		defer plain.Close()
		_, err = io.Copy(spool, &contextReader{ctx: ctx, inner: plain, onProgress: checkSpace})
	}
	if err == nil {
		_, err = spool.Seek(0, io.SeekStart)
		return err
	}
	if _, isIO := errors.AsType[*fs.PathError](err); isIO || errors.Is(err, errDiskFull) || ctx.Err() != nil {
		return fmt.Errorf("decompress the archive into %s: %w", dir, err)
	}
	return driver.Invalidf("the archive's %s data is corrupt or truncated: %w", format, err)
}

// buildIndex records the offsets of the files in a tar archive.
func (a *imageArchive) buildIndex() error {
	content := tar.NewReader(a.file)
	for {
		header, err := content.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		name := path.Clean(header.Name)
		switch header.Typeflag {
		case tar.TypeReg:
			at, err := a.file.Seek(0, io.SeekCurrent)
			if err != nil {
				return err
			}
			a.files[name] = io.NewSectionReader(a.file, at, header.Size)
		case tar.TypeSymlink:
			a.links[name] = path.Join(path.Dir(name), header.Linkname)
		case tar.TypeLink:
			a.links[name] = path.Clean(header.Linkname)
		}
	}
}

// Close closes the underlying directory or file.
func (a *imageArchive) Close() error {
	if a.root != nil {
		return a.root.Close()
	}
	if a.spool != "" {
		defer os.Remove(a.spool)
	}
	return a.file.Close()
}

func (a *imageArchive) open(name string) (io.ReadCloser, error) {
	if a.root != nil {
		return a.root.Open(name)
	}
	name = path.Clean(name)
	if target, is := a.links[name]; is {
		name = target
	}
	part, ok := a.files[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return io.NopCloser(io.NewSectionReader(part, 0, part.Size())), nil
}

// size returns the size of a file, and whether it is known.
func (a *imageArchive) size(name string) (int64, bool) {
	if a.root != nil {
		info, err := a.root.Stat(name)
		if err != nil {
			return 0, false
		}
		return info.Size(), true
	}
	name = path.Clean(name)
	if target, is := a.links[name]; is {
		name = target
	}
	part, ok := a.files[name]
	if !ok {
		return 0, false
	}
	return part.Size(), true
}

func (a *imageArchive) readMetadata(name string) ([]byte, error) {
	r, err := a.open(name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	content, err := io.ReadAll(io.LimitReader(r, maxManifestSize+1))
	if err == nil && len(content) > maxManifestSize {
		err = driver.Invalidf("%s is larger than %d MB, too large for image metadata", name, maxManifestSize>>20)
	}
	return content, err
}

func (a *imageArchive) images() ([]archiveImage, error) {
	content, err := a.readMetadata("manifest.json")
	if errors.Is(err, fs.ErrNotExist) {
		return a.ociImages()
	}
	var saved []struct {
		Config           string
		RepoTags, Layers []string
	}
	if err == nil {
		err = json.Unmarshal(content, &saved)
	}
	var all []archiveImage
	for _, one := range saved {
		all = append(all, archiveImage{one.RepoTags, one.Config, one.Layers})
	}
	for i := range all {
		all[i] = a.selectPlatform(all[i])
	}
	return all, err
}

// selectPlatform returns the variant of an image in manifest.json that has the selected
// architecture, or else the image itself. With the containerd store, `docker save` lists one
// platform there, and all in index.json, even those whose content it lacks.
func (a *imageArchive) selectPlatform(listed archiveImage) archiveImage {
	if a.platformOf(listed).Architecture == a.arch {
		return listed
	}
	for _, entry := range a.readIndex("index.json") {
		if entry.Digest.Validate() != nil || !slices.ContainsFunc(a.readIndex(blobPath(entry.Digest)), func(variant oci.Descriptor) bool {
			image, err := a.manifest(variant, 1)
			return err == nil && image.config == path.Clean(listed.config)
		}) {
			continue
		}
		image, err := a.manifest(entry, 0)
		lacksLayer := slices.ContainsFunc(image.layers, func(name string) bool { _, found := a.size(name); return !found })
		if err == nil && !lacksLayer && a.platformOf(image).Architecture == a.arch {
			image.names = listed.names
			return image
		}
	}
	return listed
}

// platformOf returns the platform in an image's configuration. It is zero if that is unreadable.
func (a *imageArchive) platformOf(image archiveImage) (platform oci.Platform) {
	if content, err := a.readMetadata(image.config); err != nil || json.Unmarshal(content, &platform) != nil {
		return oci.Platform{}
	}
	return platform
}

// readIndex returns the entries of an index, or nil if the file is not an index.
func (a *imageArchive) readIndex(name string) []oci.Descriptor {
	var index oci.Index
	if content, err := a.readMetadata(name); err != nil || json.Unmarshal(content, &index) != nil {
		return nil
	}
	return index.Manifests
}

// ociImages returns the images in an OCI layout.
func (a *imageArchive) ociImages() ([]archiveImage, error) {
	content, err := a.readMetadata("index.json")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, driver.Invalidf("the archive has neither the manifest.json of `docker save` nor the index.json of an OCI layout")
	}
	var index oci.Index
	if err == nil {
		err = json.Unmarshal(content, &index)
	}
	if err != nil {
		return nil, err
	}
	var all []archiveImage
	for _, one := range index.Manifests {
		image, err := a.manifest(one, 0)
		if err != nil {
			return nil, err
		}
		if name := one.Annotations["io.containerd.image.name"]; name != "" {
			image.names = []string{name}
		} else if name := one.Annotations[oci.AnnotationRefName]; name != "" {
			if _, err := Parse(name); err == nil {
				image.names = []string{name}
			}
		}
		all = append(all, image)
	}
	return all, nil
}

// manifest resolves a descriptor to the image for the selected platform.
func (a *imageArchive) manifest(one oci.Descriptor, depth int) (archiveImage, error) {
	if err := one.Digest.Validate(); err != nil {
		return archiveImage{}, driver.Invalidf("the archive refers to an image without a valid digest: %w", err)
	}
	content, err := a.readMetadata(blobPath(one.Digest))
	if err != nil {
		return archiveImage{}, err
	}
	var index oci.Index
	if err := json.Unmarshal(content, &index); err == nil && len(index.Manifests) > 0 && depth < 2 {
		chosen, err := choosePlatform(index.Manifests, linuxPlatform(a.arch))
		if only, is := onlyImage(index.Manifests); err != nil && a.anyPlatform && is {
			chosen, err = only, nil
		}
		if err != nil {
			return archiveImage{}, err
		}
		return a.manifest(chosen, depth+1)
	}
	var m oci.Manifest
	if err := readManifest(content, &m); err != nil {
		return archiveImage{}, err
	}
	image := archiveImage{config: blobPath(m.Config.Digest)}
	for _, l := range m.Layers {
		image.layers = append(image.layers, blobPath(l.Digest))
	}
	return image, nil
}

// onlyImage returns the image in a multi-platform index, if there is exactly one.
func onlyImage(all []oci.Descriptor) (oci.Descriptor, bool) {
	all = slices.DeleteFunc(slices.Clone(all), isAttachment)
	if len(all) != 1 {
		return oci.Descriptor{}, false
	}
	return all[0], true
}

func blobPath(d digest.Digest) string { return path.Join("blobs", d.Algorithm().String(), d.Encoded()) }
