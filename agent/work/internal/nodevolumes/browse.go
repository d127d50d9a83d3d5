// This file reads single directories and files of any kind of volume.

package nodevolumes

import (
	"context"
	"io"
	"os"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// ReadDir is volume.Manager.ReadDir for any volume.
func (m *Manager) ReadDir(ctx context.Context, v cluster.Volume, name string, offset, limit int) (files []filetree.File, total int, err error) {
	err = m.using(ctx, v.ID, cluster.ClaimNone, func(ctx context.Context, own *Manager) (err error) {
		files, total, err = own.store.ReadDir(ctx, v.ID, name, offset, limit)
		return err
	})
	return files, total, err
}

// OpenFile streams as many bytes as a regular file has now, or else the stream fails. The caller closes
// it. A caller that stops reading does not keep the node from unmounting the volume.
func (m *Manager) OpenFile(ctx context.Context, v cluster.Volume, name string) (io.ReadCloser, error) {
	from, to := io.Pipe()
	stream, opened := &fileStream{PipeReader: from}, make(chan error, 2)
	stream.sender.Go(func() {
		err := m.using(ctx, v.ID, cluster.ClaimNone, func(ctx context.Context, own *Manager) error {
			defer context.AfterFunc(ctx, func() { to.CloseWithError(context.Cause(ctx)) })()
			return own.store.ReadFile(v.ID, name, func(file *os.File, size int64) error {
				opened <- nil
				_, err := io.CopyN(to, file, size)
				if err == io.EOF { // a task has truncated the file, and EOF would mean success
					return io.ErrUnexpectedEOF
				}
				return err
			})
		})
		opened <- err
		to.CloseWithError(err)
	})
	if err := <-opened; err != nil {
		stream.Close()
		return nil, err
	}
	return stream, nil
}

// fileStream is the result of OpenFile.
type fileStream struct {
	*io.PipeReader
	sender sync.WaitGroup
}

// Close returns when the volume is released.
func (s *fileStream) Close() error {
	defer s.sender.Wait()
	return s.PipeReader.Close()
}
