// Package imagebuild is the CLI's side of an image build. It reads the Dockerfile and the build
// contexts, runs the build as a job on a node, and shows its progress. Both `cluster image build`
// and `cluster compose` use it.
package imagebuild

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/containerd/platforms"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/server/api"
)

// Spec describes a build. Call SetContext first, and then set the Dockerfile.
type Spec struct {
	buildsession.Request
	Job api.ImageBuildRequest

	dirs       map[string]string // the directories of the contexts, by name
	ignoreFile string            // the Dockerfile's own ignore file, which need not exist
}

// ErrRemoteContext means that a build context is a URL.
var ErrRemoteContext = errors.New("a Git or HTTP URL is not supported: clone or download it, and specify its directory")

// SetContext sets the directory of the main build context.
func (s *Spec) SetContext(dir string) error { return s.addDir(dockerfile.MainContext, dir) }

// AddContext adds a named build context: a directory, or docker-image://NAME.
func (s *Spec) AddContext(name, source string) error {
	if name == "" || name == dockerfile.MainContext || source == "" {
		return errors.New("a named build context needs a name and a source: use NAME=DIR or NAME=docker-image://IMAGE")
	}
	imageName, isImage := strings.CutPrefix(source, "docker-image://")
	if isImage {
		_, err := image.Parse(imageName)
		set(&s.Contexts, name, imageName)
		return err
	}
	set(&s.Contexts, name, "")
	return s.addDir(name, source)
}

func (s *Spec) addDir(name, dir string) error {
	info, err := os.Stat(dir)
	switch {
	case err != nil && (strings.Contains(dir, "://") || strings.HasPrefix(dir, "git@")):
		return fmt.Errorf("open build context: %w", ErrRemoteContext) // a URL may have a password
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("open build context %q: the directory does not exist", dir)
	case err != nil:
		return fmt.Errorf("open build context: %w", err)
	case !info.IsDir():
		return fmt.Errorf("open build context %q: it is not a directory: specify the directory to build, and a Dockerfile with -f", dir)
	}
	set(&s.dirs, name, dir)
	return nil
}

func set[V any](m *map[string]V, key string, value V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = value
}

// LoadDockerfile reads the Dockerfile from a file, or from the main context if file is "".
func (s *Spec) LoadDockerfile(file string) error {
	if dir := s.dirs[dockerfile.MainContext]; file == "" {
		if file = firstExisting(filepath.Join(dir, "Dockerfile"), filepath.Join(dir, "dockerfile"), filepath.Join(dir, "Containerfile")); file == "" {
			return fmt.Errorf("find the Dockerfile: directory %q has no Dockerfile or Containerfile: create one, or specify another file", dir)
		}
	}
	f, err := os.Open(file)
	if err != nil {
		return fmt.Errorf("read the Dockerfile: %w", err)
	}
	defer f.Close()
	s.ignoreFile = file + ".dockerignore"
	return s.ReadDockerfile(file, f)
}

// ReadDockerfile reads the Dockerfile from r. Messages call it name.
func (s *Spec) ReadDockerfile(name string, r io.Reader) (err error) {
	s.Name = name
	if s.Dockerfile, err = io.ReadAll(io.LimitReader(r, dockerfile.MaxSize+1)); err != nil { // the parser refuses the excess
		return fmt.Errorf("read the Dockerfile: %w", err)
	}
	return nil
}

func firstExisting(files ...string) string {
	for _, file := range files {
		if _, err := os.Stat(file); file != "" && !errors.Is(err, fs.ErrNotExist) {
			return file
		}
	}
	return ""
}

// Check plans the build without its base images. Unless the spec has a target, it checks all stages.
func (s *Spec) Check() (*dockerfile.Plan, error) {
	return s.outline(cmp.Or(s.Job.Architecture, runtime.GOARCH), s.Target == "")
}

func (s *Spec) outline(architecture string, allStages bool) (*dockerfile.Plan, error) {
	options := s.Options
	options.Platform = platforms.Normalize(oci.Platform{OS: "linux", Architecture: architecture})
	return dockerfile.Check(options, allStages)
}

// loadCredentials adds the user's credentials for the registries of the images, and for no others.
func (s *Spec) loadCredentials(ctx context.Context, images []string, warn func(string)) {
	s.Credentials = map[string]*image.Credentials{}
	seen := map[string]bool{}
	for _, name := range images {
		domain, _, _ := strings.Cut(name, "/")
		if seen[domain] {
			continue
		}
		seen[domain] = true
		if found, err := (image.AuthConfig{}).For(ctx, domain); err != nil {
			warn(fmt.Sprintf("cannot read your credentials for %s, so the node uses its own: %v", domain, err))
		} else if found != nil {
			s.Credentials[domain] = found
		}
	}
}

// contexts holds the open directories of a build.
type contexts struct {
	trees  map[string]*buildcontext.Tree
	caches []*buildcontext.DigestCache
}

// openContexts opens the directories. cacheDir keeps the digests of their files, unless it is "".
func (s *Spec) openContexts(cacheDir string) (*contexts, error) {
	all := &contexts{trees: map[string]*buildcontext.Tree{}}
	for name, dir := range s.dirs {
		candidates := []string{"", filepath.Join(dir, ".dockerignore"), filepath.Join(dir, ".containerignore")}
		if name == dockerfile.MainContext {
			candidates[0] = s.ignoreFile
		}
		ignore, err := readIgnoreFile(firstExisting(candidates...))
		var digests *buildcontext.DigestCache
		if absolute, absErr := filepath.Abs(dir); absErr == nil && cacheDir != "" && !s.NoCache {
			digests = buildcontext.LoadDigestCache(filepath.Join(cacheDir, fmt.Sprintf("%x.digests", sha256.Sum256([]byte(absolute)))))
			all.caches = append(all.caches, digests)
		}
		var tree *buildcontext.Tree
		if err == nil {
			tree, err = buildcontext.OpenContext(dir, bytes.NewReader(ignore), digests)
		}
		if err != nil {
			all.close()
			return nil, err
		}
		all.trees[name] = tree
	}
	return all, nil
}

// readIgnoreFile refuses UTF-16, whose patterns would match nothing and so expose excluded files.
func readIgnoreFile(file string) ([]byte, error) {
	if file == "" {
		return nil, nil
	}
	text, err := readAtMost(file, dockerfile.MaxSize)
	if err == nil && bytes.IndexByte(text, 0) >= 0 {
		err = fmt.Errorf("read %s: the file is UTF-16 or binary: save it as UTF-8", file)
	}
	return text, err
}

func readAtMost(file string, limit int64) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("read %s: the file exceeds the limit of %d KB", file, limit>>10)
	}
	return text, err
}

func (c *contexts) close() {
	for _, tree := range c.trees {
		tree.Close()
	}
	for _, cache := range c.caches {
		_ = cache.Save() // without it, the next build reads the files again
	}
}
