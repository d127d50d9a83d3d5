// This file tells which local files have changed since they were copied into a volume.

package projectdir

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/internal/filetree"
)

const (
	// digestLength is the length of one entry of a manifest.
	digestLength = 8
	// MaxManifestFiles limits the files and directories of a manifest, which must fit in a variable.
	MaxManifestFiles = 8000
)

// Manifest returns a digest of the name, mode and content of each file and directory in the source. It
// returns "" if there are more than MaxManifestFiles.
func Manifest(source filetree.Source) (string, error) {
	var manifest strings.Builder
	err := walkDigests(source, func(_ filetree.Source, digest string) error {
		if manifest.WriteString(digest); manifest.Len() > MaxManifestFiles*digestLength {
			manifest.Reset()
			return fs.SkipAll
		}
		return nil
	})
	return manifest.String(), err
}

// Changed returns the files that are not as in the manifest, and the new directories as a whole.
func Changed(source filetree.Source, manifest string) (changed []filetree.Source, err error) {
	known := map[string]bool{}
	for ; len(manifest) >= digestLength; manifest = manifest[digestLength:] {
		known[manifest[:digestLength]] = true
	}
	newDir := ""
	err = walkDigests(source, func(entry filetree.Source, digest string) error {
		if !known[digest] && (newDir == "" || !strings.HasPrefix(entry.Name, newDir)) {
			changed, newDir = append(changed, entry), entry.Name+"/"
		}
		return nil
	})
	return changed, err
}

// walkDigests visits the regular files and directories. A directory's digest covers only its name.
func walkDigests(source filetree.Source, visit func(entry filetree.Source, digest string) error) error {
	root, err := filepath.EvalSymlinks(source.Path)
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() && !entry.Type().IsRegular() {
			return err
		}
		name := path.Join(source.Name, filepath.ToSlash(file[len(root):]))
		sum := sha256.New()
		fmt.Fprintf(sum, "%q", name)
		if !entry.IsDir() {
			if err := hashFile(sum, file); err != nil {
				return err
			}
		}
		return visit(filetree.Source{Path: file, Name: name}, base64.StdEncoding.EncodeToString(sum.Sum(nil))[:digestLength])
	})
}

func hashFile(sum io.Writer, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	fmt.Fprintln(sum, info.Mode().Perm()&0o111) // other bits depend on the umask of a checkout
	_, err = io.Copy(sum, f)
	return err
}
