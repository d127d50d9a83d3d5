// This file stores files that are not volume backups.

package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"github.com/cluster/cluster/agent/volume"
)

// WriteFile stores a file and reads it back. After an error it is removed, so that it cannot pass
// for a good one. [Archive.Remove] deletes it.
func (a *Archive) WriteFile(ctx context.Context, name string, content []byte) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("write %s: %w", a.Location(name), err)
		}
	}()
	to, err := a.store.create(ctx, name)
	if err != nil {
		return err
	}
	defer to.discard(true)
	to.expect(int64(len(content)))
	if _, err := to.Write(content); err != nil {
		return err
	}
	if err := to.flush(); err != nil {
		return err
	}
	compare := func(_ context.Context, back io.ReadCloser) (_ volume.Sum, err error) {
		defer back.Close()
		got, want := sha256.New(), sha256.Sum256(content)
		if _, err = io.Copy(got, back); err == nil && !bytes.Equal(got.Sum(nil), want[:]) {
			err = errors.New("checksum mismatch")
		}
		return volume.Sum{}, err
	}
	if _, _, err := verifyWritten(ctx, to, int64(len(content)), compare); err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	return to.commit()
}

// OpenFile opens a file, which the caller closes. The error has CodeNotFound if it does not exist.
func (a *Archive) OpenFile(ctx context.Context, name string) (io.ReadCloser, error) {
	return a.store.open(ctx, name)
}

// Names returns the names of all files, excluding subdirectories.
func (a *Archive) Names(ctx context.Context) (names []string, err error) {
	files, err := a.list(ctx)
	for _, file := range files {
		names = append(names, file.name)
	}
	return names, err
}

func (a *Archive) list(ctx context.Context) ([]listedFile, error) {
	files, err := a.store.list(ctx)
	if err != nil {
		return nil, fmt.Errorf("list backups in %s: %w", a.location, err)
	}
	return files, nil
}
