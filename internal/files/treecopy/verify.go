// This file compares a copy with its original.

package treecopy

import (
	"context"
	"fmt"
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
	e, digest, err := readDigest(ctx, root, name, true)
	if err != nil || e.Kind == 0 {
		return "", err
	}
	return fmt.Sprint(e.Kind, e.Mode, e.UID, e.GID, e.Major, e.Minor, e.Size, digest, e.Target), context.Cause(ctx)
}
