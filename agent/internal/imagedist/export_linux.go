// This file exports the blobs of pushed images to users.

package imagedist

import (
	"cmp"
	"io"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/web"
)

// exportBlob serves api.ImagePartRead. A server has checked that the caller may read the blob.
func (d *Distributor) exportBlob(w http.ResponseWriter, request *http.Request) {
	query, depot := request.URL.Query(), d.depot.Load()
	if depot == nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "this node does not store images"))
		return
	}
	namespace := cmp.Or(query.Get("namespace"), cluster.DefaultNamespace)
	defer depot.LeaseForReading(namespace, query.Get("digest")).Release()
	file, err := depot.OpenVerified(namespace, query.Get("digest"))
	if err != nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the blob"))
		return
	}
	defer file.Close()
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/octet-stream")
	io.Copy(w, file) // the caller detects a short copy by the part's size
}
