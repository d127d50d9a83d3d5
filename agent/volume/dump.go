// This file keeps the dump of a database in a temporary directory.

package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// dumpFileName is the name of the only file in the backup of a dump.
const dumpFileName = "dump"

// Dump is a temporary directory with the output of a task's dump command. The caller must close it.
type Dump struct {
	temp string
	room int64 // leaves a tenth of the free space to the tasks
}

func (m *Manager) newDump() (*Dump, error) {
	temp, err := os.MkdirTemp(m.scratchDir, removedPrefix+"dump-*") // Open removes this prefix after a crash
	if err != nil {
		return nil, err
	}
	d := &Dump{temp: temp, room: maxFileSize}
	if free := freeBytes(temp); free >= 0 {
		d.room = free - free/10
	}
	if err := os.Mkdir(d.Dir(), 0o700); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Dir returns the directory that is backed up. It is named like the top directory of a restic snapshot.
func (d *Dump) Dir() string { return filepath.Join(d.temp, treecopy.StubTreeName) }

// Close removes the dump.
func (d *Dump) Close() error { return fstree.RemoveAll(d.temp) }

// Open opens the dump's content.
func (d *Dump) Open() (*os.File, error) {
	name := filepath.Join(d.Dir(), dumpFileName)
	if info, err := os.Lstat(name); err != nil || !info.Mode().IsRegular() { // users can make a backup by hand
		return nil, cluster.Errorf(cluster.CodeInvalid, "the backup has no file named %s", dumpFileName)
	}
	return os.Open(name)
}

func (d *Dump) errNoSpace() error {
	return cluster.Errorf(cluster.CodeRejected, "the dump needs more than the %s that %s has for it: free up disk space",
		bytesize.Format(d.room), filepath.Dir(d.temp))
}

// WriteDump stores what produce writes. It fails if a write does, whatever produce returns, and if the
// dump is empty.
func (m *Manager) WriteDump(produce func(io.Writer) error) (_ *Dump, err error) {
	d, err := m.newDump()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.Close())
		}
	}()
	file, err := os.OpenFile(filepath.Join(d.Dir(), dumpFileName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	w := &dumpWriter{dump: d, file: file}
	err = produce(w)
	switch closeErr := file.Close(); {
	case w.err != nil:
		return nil, w.err
	case err != nil || closeErr != nil:
		return nil, errors.Join(err, closeErr)
	case w.size == 0:
		return nil, errors.New("it wrote nothing to its standard output")
	}
	return d, nil
}

type dumpWriter struct {
	dump *Dump
	file *os.File
	size int64
	err  error
}

func (w *dumpWriter) Write(p []byte) (n int, _ error) {
	w.size += int64(len(p))
	if w.size > w.dump.room {
		w.err = w.dump.errNoSpace()
	}
	if w.err == nil {
		n, w.err = w.file.Write(p)
	}
	return n, w.err
}

// ReadDump stores the dump of a backup stream, and verifies its checksum.
func (m *Manager) ReadDump(ctx context.Context, from io.Reader, info Info) (*Dump, Sum, error) {
	d, err := m.newDump()
	if err != nil {
		return nil, Sum{}, err
	}
	sum, err := Sum{}, d.errNoSpace()
	if info.Size <= d.room {
		sum, err = Read(ctx, from, d.Dir())
	}
	if err != nil {
		return nil, sum, errors.Join(fmt.Errorf("read dump: %w", err), d.Close())
	}
	return d, sum, nil
}
