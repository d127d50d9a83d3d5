// This file stores small files that are not volume backups.

package archive

import (
	"context"
	"fmt"
	"io"
)

// WriteFile stores a file, which appears only when it is complete. [Archive.Remove] deletes it.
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
	return to.commit()
}

// ReadFile returns a file's content. The error has CodeNotFound if it does not exist.
func (a *Archive) ReadFile(ctx context.Context, name string) (content []byte, err error) {
	from, err := a.store.open(ctx, name)
	if err == nil {
		defer from.Close()
		content, err = io.ReadAll(from)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", a.Location(name), err)
	}
	return content, nil
}

// Names returns the names of all files, excluding subdirectories.
func (a *Archive) Names(ctx context.Context) ([]string, error) {
	names, err := a.store.list(ctx)
	if err != nil {
		return nil, fmt.Errorf("list backups in %s: %w", a.location, err)
	}
	return names, nil
}
