// This file unpacks a result that is the tar archive of a single file.

package backupstream

import (
	"archive/tar"
	"io"

	"github.com/cluster/cluster/cluster"
)

// CopyFile writes the content of the regular file that the archive starts with. It then reads to the end,
// because only that shows whether the backup is intact.
func (r *Reader) CopyFile(to io.Writer) error {
	archive := tar.NewReader(r)
	h, err := archive.Next()
	for err == nil && h.Typeflag == tar.TypeXGlobalHeader {
		h, err = archive.Next()
	}
	if err == io.EOF || err == nil && h.Typeflag != tar.TypeReg {
		return cluster.Errorf(cluster.CodeInvalid, "read backup: the path is not a regular file: "+
			"restore it to a directory with `cluster backup restore -output DIR`")
	}
	if err == nil {
		_, err = io.Copy(to, archive)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, r)
	}
	return err
}
