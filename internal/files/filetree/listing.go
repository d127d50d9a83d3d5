// This file describes the files of a tree, so that a local one can be compared with a volume.

package filetree

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// Name is the clean, slash-separated name of a file in a tree; "." is the top directory. Its JSON is
// percent-encoded, because a name need not be UTF-8.
type Name string

// MarshalText implements encoding.TextMarshaler.
func (n Name) MarshalText() ([]byte, error) {
	return []byte(strings.ReplaceAll(url.PathEscape(string(n)), "%2F", "/")), nil
}

// UnmarshalText refuses a name that is not clean, or is outside the tree.
func (n *Name) UnmarshalText(text []byte) error {
	name, err := url.PathUnescape(string(text))
	if err != nil || name != path.Clean(name) || path.IsAbs(name) || strings.HasPrefix(name+"/", "../") {
		return fmt.Errorf("%.200q is not the name of a file in the volume", text)
	}
	*n = Name(name)
	return nil
}

// Dir returns the directory that has the file. That of "." is ".".
func (n Name) Dir() Name { return Name(path.Dir(string(n))) }

// Attributes are a file's permission bits and numeric owner.
type Attributes struct {
	Mode     int64
	UID, GID int
}

// File is a regular file, a directory, a symlink or a special file.
type File struct {
	Name    Name
	Type    byte  // a tar type flag
	Size    int64 `json:",omitempty"` // of a regular file
	ModTime int64 // in Unix nanoseconds
	Attributes
	Digest string `json:",omitempty"` // of a regular file, only if it was requested; see Digest
}

// IsDir reports whether the file is a directory.
func (f File) IsDir() bool { return f.Type == tar.TypeDir }

// MaxDirectoryFiles limits the files in one Directory.
const MaxDirectoryFiles = 500

// Directory is a part of a directory's entries, in the order of their names.
type Directory struct {
	Files []File
	Total int // the entries of the whole directory
}

// DigestLength is the length of a digest.
const DigestLength = 8

// Digest identifies a file by its name and content. The content of a symlink is its target. Of the mode, it
// covers only a regular file's executable bits, because the others depend on the umask of a checkout.
// Projects store digests, so they must not change.
func Digest(f File, content io.Reader) (string, error) {
	sum := sha256.New()
	fmt.Fprintf(sum, "%q", string(f.Name))
	switch f.Type {
	case tar.TypeDir:
		content = strings.NewReader("")
	case tar.TypeReg:
		fmt.Fprintln(sum, fs.FileMode(f.Mode&0o111))
	default:
		fmt.Fprintf(sum, " type %c\n", f.Type)
	}
	_, err := io.Copy(sum, content)
	return base64.StdEncoding.EncodeToString(sum.Sum(nil))[:DigestLength], err
}

// List returns the files that Write would write, each directory before its content. Regular files have no
// digest yet.
func List(source Source) (files []File, err error) {
	err = walk([]Source{source}, func(e entry) (err error) {
		f := File{Name: Name(e.Path), Type: e.Kind, Size: e.Size, ModTime: e.ModTime.UnixNano(),
			Attributes: Attributes{e.Mode, e.UID, e.GID}}
		if f.Type != tar.TypeReg {
			f.Digest, err = Digest(f, strings.NewReader(e.Target))
		}
		files = append(files, f)
		return err
	})
	return files, err
}

// Sub returns the source of one of its files.
func (s Source) Sub(name Name) Source {
	if string(name) == s.Name {
		return s
	}
	return Source{Path: filepath.Join(s.Path, filepath.FromSlash(strings.TrimPrefix(string(name), s.Name+"/"))), Name: string(name)}
}

// Subs is Sub for several files.
func (s Source) Subs(names []Name) (all []Source) {
	for _, name := range names {
		all = append(all, s.Sub(name))
	}
	return all
}

// Digest reads one of the source's regular files.
func (s Source) Digest(f File) (string, error) {
	content, err := os.Open(s.Sub(f.Name).Path)
	if err != nil {
		return "", err
	}
	defer content.Close()
	return Digest(f, content)
}

// Patch changes some files of a volume, in the order of its fields.
type Patch struct {
	Remove     []Name              `json:",omitempty"` // directories with their content
	Copy       []Name              `json:",omitempty"` // likewise; only a directory must not exist yet
	Attributes map[Name]Attributes `json:",omitempty"` // of regular files and directories
}

// IsEmpty reports whether the patch changes nothing.
func (p Patch) IsEmpty() bool { return len(p.Remove)+len(p.Copy)+len(p.Attributes) == 0 }
