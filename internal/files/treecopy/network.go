// This file has the extra steps of a copy from or to a network file system.

package treecopy

import (
	"archive/tar"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/files/fstree"
)

// Revalidate makes a network file system forget what it has cached about the files of a tree, which
// other hosts may have changed. It opens each file, because clients ask the server then. It also drops
// cached content, which clients keep for as long as the file's times are unchanged.
func Revalidate(ctx context.Context, dir string) error {
	_, err := listNames(ctx, dir, fstree.ProtocolOf(dir) != fstree.NoProtocol)
	return err
}

// VerifyNames returns an error unless every file of the original is in the copy under exactly its name,
// with the same type and size. A file system that ignores case merges some files.
func VerifyNames(ctx context.Context, original, copied string) error {
	want, err := listNames(ctx, original, false)
	if err != nil {
		return err
	}
	got, err := listNames(ctx, copied, false)
	if err != nil {
		return err
	}
	for _, file := range want {
		if i, found := slices.BinarySearchFunc(got, file, listedFile.compare); !found || got[i] != file {
			return fmt.Errorf("the copy of %s differs from the original: the destination may ignore case, or not allow such a name or file", file.name)
		}
	}
	return nil
}

type listedFile struct {
	name string
	kind byte
	size int64 // of a regular file
}

func (f listedFile) compare(other listedFile) int { return strings.Compare(f.name, other.name) }

// listNames returns the files that a copy includes, by name.
func listNames(ctx context.Context, dir string, dropContent bool) (all []listedFile, err error) {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	err = Walk(root, ".", func(name string, err error) error {
		if err != nil {
			return err
		}
		e, file, err := OpenEntry(root, name)
		if err != nil || e.Kind == 0 {
			return err
		}
		if dropContent && e.Kind == tar.TypeReg {
			dropCache(file)
		}
		file.Close()
		listed := listedFile{name: name, kind: e.Kind}
		if e.Kind == tar.TypeReg {
			listed.size = e.Size
		}
		all = append(all, listed)
		return context.Cause(ctx)
	})
	slices.SortFunc(all, listedFile.compare)
	return all, err
}
