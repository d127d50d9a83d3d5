// This file implements spooling a backup, so that it can be read several times.

package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cluster/cluster/cluster"
)

// maxBuffered is how many bytes of a backup Spool keeps in memory.
const maxBuffered = 16 << 20

// Source holds the bytes of a backup so that they can be read several times. Close releases them.
type Source struct {
	data io.ReaderAt
	size int64
}

// Reader returns a new reader from the first byte. Several readers can be used concurrently.
func (s *Source) Reader() *io.SectionReader { return io.NewSectionReader(s.data, 0, s.size) }

// Close closes the underlying file, if there is one.
func (s *Source) Close() error {
	if file, ok := s.data.(*os.File); ok {
		return file.Close()
	}
	return nil
}

// OpenSource opens a backup file. A pipe or device is spooled, up to limit bytes.
func OpenSource(path string, limit int64) (*Source, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read backup: %w", err)
	}
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		return &Source{file, info.Size()}, nil
	}
	defer file.Close()
	return Spool(file, limit)
}

// Spool reads a stream of at most limit bytes: a small one into memory, a large one into an unlinked
// temporary file. It stops early if a large stream does not start like a backup.
func Spool(from io.Reader, limit int64) (*Source, error) {
	from = io.LimitReader(from, limit+1)
	header, err := io.ReadAll(io.LimitReader(from, maxBuffered+1))
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read backup: %w", err)
	}
	source := &Source{bytes.NewReader(header), int64(len(header))}
	if len(header) > maxBuffered {
		if _, _, err := readAbout(bytes.NewReader(header)); err != nil {
			return nil, err
		}
		if source, err = spoolToFile(io.MultiReader(bytes.NewReader(header), from)); err != nil {
			return nil, fmt.Errorf("copy backup to a temporary file: %w: check that TMPDIR (%s) has free space", err, os.TempDir())
		}
	}
	if source.size > limit {
		source.Close()
		return nil, cluster.Errorf(cluster.CodeTooLarge, "read backup: it exceeds the limit of %d MB", limit>>20)
	}
	return source, nil
}

func spoolToFile(from io.Reader) (*Source, error) {
	file, err := os.CreateTemp("", "cluster-backup-*")
	if err != nil {
		return nil, err
	}
	_ = os.Remove(file.Name()) // the open file stays readable, and a crash leaves nothing behind
	size, err := io.Copy(file, from)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &Source{file, size}, nil
}
