// This file serves the route that copies files into a volume.

package work

import (
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
)

// serveVolumeFiles extracts the tar archive in the request over a volume's content.
func (m *volumeManager) serveVolumeFiles(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	http.NewResponseController(w).SetReadDeadline(time.Time{}) // no time limit; the sender has its own timeout
	if err := m.store.CopyIn(r.Context(), v.ID, r.Body); err != nil {
		return err
	}
	m.log.Info("copied files to volume", "volume", v.Name)
	return writeJSON(w, r, cluster.IndexResponse{})
}
