// This file compares a copy with its original.

package treecopy

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
)

// Verify returns an error unless every file of the original has the same type, owner, mode and content
// in the copy. Sockets are skipped. Files that were synced are read from the disk, not from the cache.
func Verify(ctx context.Context, original, copied string) error {
	from, err := os.OpenRoot(original)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenRoot(copied)
	if err != nil {
		return err
	}
	defer to.Close()
	return Walk(from, ".", func(name string, err error) error {
		if err != nil {
			return err
		}
		want, err := fingerprint(ctx, from, name)
		if err != nil || want == "" {
			return err
		}
		got, err := fingerprint(ctx, to, name)
		if err == nil && got != want {
			err = fmt.Errorf("the copy of %s differs from the original", name)
		}
		return err
	})
}

// fingerprint returns "" for a file that is not copied.
func fingerprint(ctx context.Context, root *os.Root, name string) (string, error) {
	e, file, err := OpenEntry(root, name)
	if err != nil || e.Kind == 0 {
		return "", err
	}
	defer file.Close()
	sum := sha256.New()
	if e.Kind == tar.TypeReg {
		dropCache(file)
		for err == nil && ctx.Err() == nil {
			_, err = io.CopyN(sum, file, min(ChunkSize, e.Size+1))
		}
	}
	if err == nil || err == io.EOF {
		err = context.Cause(ctx)
	}
	return fmt.Sprint(e.Kind, e.Mode, e.UID, e.GID, e.Major, e.Minor, sum.Sum(nil), e.Target), err
}
