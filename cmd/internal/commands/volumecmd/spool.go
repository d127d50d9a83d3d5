// This file spools a piped backup to a temporary file, so that it can be verified before a restore.

package volumecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// isStream reports whether a backup argument can be read only once: standard input or a pipe.
func isStream(arg string) bool {
	if arg == "-" {
		return true
	}
	info, err := os.Stat(arg)
	return err == nil && !info.IsDir() && !info.Mode().IsRegular()
}

// spoolBackup verifies a backup while it copies it to a compressed temporary file, and returns a
// reader of that copy. Closing the reader deletes the file. from is already decrypted, so the file
// is encrypted with a key that exists only in memory.
func spoolBackup(c *cli.Context, from io.Reader) (io.ReadCloser, error) {
	const name = "spool.tar.zst" + archive.EncryptedSuffix
	spoolError := func(err error) error {
		return fmt.Errorf("copy it to a temporary file: %w: set TMPDIR to a directory with enough free space, or restore from a file", err)
	}
	recipients, ids, err := archive.GenerateKey()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(c.App.Getenv("TMPDIR"), "cluster-restore-")
	if err != nil {
		return nil, spoolError(err)
	}
	defer os.RemoveAll(dir) // on Unix the open file stays readable, and a killed restore leaves nothing
	spool, err := archive.Open(dir, c.App.Getenv)
	if err != nil {
		return nil, err
	}
	defer spool.Close()
	var invalid error
	_, err = spool.SaveEncrypted(c.Ctx(), name, recipients, func(to io.Writer) error {
		w := &checkedWriter{to: to}
		invalid = verifyBackup(c, io.TeeReader(from, w))
		if w.err != nil && cluster.CodeOf(w.err) != cluster.CodeInvalid { // SaveEncrypted also verifies
			invalid = nil
		}
		return cmp.Or(w.err, invalid)
	})
	if err != nil {
		return nil, cmp.Or(invalid, spoolError(err))
	}
	copied, err := spool.ReadEncrypted(c.Ctx(), name, ids)
	if err != nil {
		return nil, spoolError(err)
	}
	return spooledBackup{copied, dir}, nil
}

// checkedWriter remembers a write error, which a TeeReader reports as if its input were damaged.
type checkedWriter struct {
	to  io.Writer
	err error
}

func (w *checkedWriter) Write(p []byte) (n int, err error) {
	n, w.err = w.to.Write(p)
	return n, w.err
}

// spooledBackup removes its directory on Close, for systems that cannot delete an open file.
type spooledBackup struct {
	io.ReadCloser
	dir string
}

func (s spooledBackup) Close() error { return errors.Join(s.ReadCloser.Close(), os.RemoveAll(s.dir)) }
