// This file reads single directories and files of any kind of volume.

package nodevolumes

import (
	"context"
	"os"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// ReadDir is volume.Manager.ReadDir for any volume.
func (m *Manager) ReadDir(ctx context.Context, v cluster.Volume, name string, offset, limit int) (files []filetree.File, total int, err error) {
	err = m.using(ctx, v.ID, cluster.ClaimNone, func(_ context.Context, own *Manager) (err error) {
		files, total, err = own.store.ReadDir(v.ID, name, offset, limit)
		return err
	})
	return files, total, err
}

// ReadFile is volume.Manager.ReadFile for any volume. read must return when its context ends, because
// the node then needs to unmount the volume.
func (m *Manager) ReadFile(ctx context.Context, v cluster.Volume, name string, read func(ctx context.Context, file *os.File, size int64) error) error {
	return m.using(ctx, v.ID, cluster.ClaimNone, func(ctx context.Context, own *Manager) error {
		return own.store.ReadFile(v.ID, name, func(file *os.File, size int64) error { return read(ctx, file, size) })
	})
}
