// This file gives the translation access to a project's local files.

package composefile

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cmd/internal/filetree"
	"github.com/cluster/cluster/jobspec/compose"
)

// The limits of the read-only files of one service.
const (
	MaxShippedSize  = 256 << 20
	MaxShippedFiles = 20_000
)

// Files implements compose.Files. It is not safe for concurrent use.
type Files struct {
	Dir, Home string
	hashes    map[string]string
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

// Kind implements compose.Files. A path that cannot be examined counts as a directory, so that
// reading it reports the cause.
func (f *Files) Kind(source string) compose.FileKind {
	switch info, err := os.Stat(f.Path(source)); {
	case os.IsNotExist(err):
		return compose.Missing
	case err != nil || info.IsDir():
		return compose.Directory
	}
	return compose.File
}

// Read implements compose.Files.
func (f *Files) Read(source string) ([]byte, error) { return readLimited(f.Path(source)) }

// Hash implements compose.Files. It reads each set of files once.
func (f *Files) Hash(files []compose.ShippedFile) (string, error) {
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
func (f *Files) Sources(files []compose.ShippedFile) (all []filetree.Source) {
	for _, file := range files {
		all = append(all, filetree.Source{Path: f.Path(file.Path), Name: file.Name})
	}
	return all
}

// SeedSources returns the initial content of the volume that replaces a path.
func (f *Files) SeedSources(source string, kind compose.FileKind) []filetree.Source {
	if kind == compose.File {
		return []filetree.Source{{Path: f.Path(source), Name: compose.SeedFile}}
	}
	return []filetree.Source{{Path: f.Path(source), Name: "."}}
}

// Stamp identifies the names, sizes, modes and times of the files at a path. It tells without reading
// them that they are unchanged.
func (f *Files) Stamp(source string) (string, error) {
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
