// This file serves the routes that list a volume's directories and read its files.

package work

import (
	"cmp"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

func (n *Node) serveVolumeDirectory(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	text := cmp.Or(r.URL.Query().Get("offset"), "0")
	offset, err := strconv.Atoi(text)
	if err != nil || offset < 0 {
		return cluster.Errorf(cluster.CodeInvalid, "parameter offset must be a non-negative number of entries, not %.40q", text)
	}
	files, total, err := n.volumes.ReadDir(r.Context(), v, r.URL.Query().Get("path"), offset, filetree.MaxDirectoryFiles)
	if err != nil {
		return err
	}
	return writeJSON(w, r, filetree.Directory{Files: append([]filetree.File{}, files...), Total: total})
}

// serveVolumeFile sends as many bytes as the file had when it was opened, or aborts the response.
func (n *Node) serveVolumeFile(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	file, err := n.volumes.OpenFile(r.Context(), v, r.URL.Query().Get("path"))
	if err != nil {
		return err
	}
	defer file.Close()
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // not every writer has a deadline
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", "attachment")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, err := io.Copy(w, file); err != nil {
		panic(http.ErrAbortHandler) // a partial file must not look complete
	}
	return nil
}
