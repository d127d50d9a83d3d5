// Package projectdir gives translators and the deployment engine access to a project's local files,
// and tells which of them have changed.
package projectdir

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project"
)

// The limits of the read-only files of one service.
const (
	MaxShippedSize  = 256 << 20
	MaxShippedFiles = 20_000
)

// Files reads paths that are absolute, start with "~/", or are relative to Dir.
// It is not safe for concurrent use.
type Files struct {
	Dir, Home string
	// Checkout means that the files were written for this run, so that their times and owners mean nothing.
	Checkout bool
	hashes   map[string]string
}

// Path returns the local path for a source in the project.
func (f *Files) Path(source string) string {
	switch local := filepath.FromSlash(source); {
	case source == "~" || strings.HasPrefix(source, "~/"):
		return filepath.Join(f.Home, local[1:])
	case strings.HasPrefix(source, "/") || filepath.IsAbs(local):
		return local
	default:
		return filepath.Join(f.Dir, local)
	}
}

// Kind returns what a path refers to. A path that cannot be examined counts as a directory, so that
// reading it reports the cause.
func (f *Files) Kind(source string) project.FileKind {
	switch info, err := os.Stat(f.Path(source)); {
	case os.IsNotExist(err):
		return project.Missing
	case err != nil || info.IsDir():
		return project.Directory
	}
	return project.File
}

// Read returns the content of a file of at most MaxFileSize.
func (f *Files) Read(source string) ([]byte, error) { return ReadFile(f.Path(source)) }

// Hash identifies files that are small enough to ship. It reads each set of files once.
func (f *Files) Hash(files []project.ShippedFile) (string, error) {
	key := fmt.Sprintf("%q", files)
	if hash, known := f.hashes[key]; known {
		return hash, nil
	}
	summary, err := filetree.Scan(f.Sources(files), filetree.Limit{Bytes: MaxShippedSize, Files: MaxShippedFiles})
	if err != nil {
		return "", fmt.Errorf("%w; to use large files, build them into the image, or remove :ro so that they become a volume", err)
	}
	if f.hashes == nil {
		f.hashes = map[string]string{}
	}
	f.hashes[key] = summary.Hash
	return summary.Hash, nil
}

// Sources returns the local files for an image of shipped files.
func (f *Files) Sources(files []project.ShippedFile) (all []filetree.Source) {
	for _, file := range files {
		all = append(all, filetree.Source{Path: f.Path(file.Path), Name: file.Name})
	}
	return all
}

// SeedSource returns the initial content of the volume that replaces a path.
func (f *Files) SeedSource(source string, kind project.FileKind) filetree.Source {
	if kind == project.File {
		return filetree.Source{Path: f.Path(source), Name: project.SeedFile}
	}
	return filetree.Source{Path: f.Path(source), Name: "."}
}

// RealPath returns the absolute path of a source, with the symlinks in the part that exists resolved.
func (f *Files) RealPath(source string) string {
	file, rest := f.Path(source), ""
	for ; filepath.Dir(file) != file; file, rest = filepath.Dir(file), filepath.Join(filepath.Base(file), rest) {
		if resolved, err := filepath.EvalSymlinks(file); err == nil {
			file = resolved
			break
		}
	}
	return filepath.ToSlash(filepath.Join(file, rest))
}

// Stamp identifies the names, sizes, modes and times of the files at a path. Another stamp proves a
// change, but writes through mmap can leave it the same. The files of a Checkout are read.
func (f *Files) Stamp(source string) (string, error) {
	if f.Checkout {
		summary, err := filetree.Scan([]filetree.Source{f.SeedSource(source, f.Kind(source))}, filetree.Limit{})
		return summary.Hash, err
	}
	root, err := filepath.EvalSymlinks(f.Path(source))
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	err = filepath.WalkDir(root, func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			fmt.Fprintf(sum, "%q %d %d %d\n", file[len(root):], info.Size(), info.Mode(), info.ModTime().UnixNano())
		}
		return err
	})
	return hex.EncodeToString(sum.Sum(nil)[:12]), err
}

// MaxFileSize limits a file that defines a project, an .env file, and the file of a secret.
const MaxFileSize = 1 << 20

// ReadFile returns the content of a file of at most MaxFileSize.
func ReadFile(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, MaxFileSize+1))
	if len(text) > MaxFileSize {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "%s exceeds the limit of %d MB", file, MaxFileSize>>20)
	}
	return text, err
}
