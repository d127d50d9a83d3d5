// This file serves the node's volume routes.

package work

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// volumeID parses the request's volume ID. The volume need not exist.
func (n *Node) volumeID(r *http.Request) (cluster.ID, error) {
	if err := n.volumes.CheckEnabled(); err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(cmp.Or(r.PathValue("volume"), r.URL.Query().Get("volume")))
}

// withVolume looks up the volume that the request names.
func (n *Node) withVolume(serve func(cluster.Volume, http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		id, err := n.volumeID(r)
		if err != nil {
			return err
		}
		v, err := n.volumes.Volume(id)
		if err != nil {
			return err
		}
		return serve(v, w, r)
	}
}

// serveVolume creates, updates or deletes a volume.
func (n *Node) serveVolume(w http.ResponseWriter, r *http.Request) error {
	id, err := n.volumeID(r)
	if err != nil {
		return err
	}
	if r.Method == http.MethodDelete {
		if err := n.volumes.Delete(id); err != nil {
			return err
		}
		return writeJSON(w, r, cluster.IndexResponse{})
	}
	var v cluster.Volume
	if err := readJSON(r, &v); err != nil {
		return err
	}
	if v.ID != id {
		return cluster.Errorf(cluster.CodeInvalid, "create volume %s: the request body describes volume %s", id, v.ID)
	}
	apply := n.volumes.Create
	if r.URL.Query().Get("update") == "true" {
		apply = n.volumes.Update
	}
	if v, err = apply(v); err != nil {
		return err
	}
	return writeJSON(w, r, v)
}

// serveVolumeData streams a backup of a volume (GET), or restores one.
func (n *Node) serveVolumeData(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	if r.Method == http.MethodGet {
		return n.serveBackup(v, w, r)
	}
	replace := false
	if text := r.URL.Query().Get("replace"); text != "" {
		var err error
		if replace, err = strconv.ParseBool(text); err != nil {
			return cluster.Errorf(cluster.CodeInvalid, "parameter replace must be true or false, not %.40q", text)
		}
	}
	sum, err := n.volumes.Restore(r.Context(), v, replace, func() (io.Reader, error) {
		http.NewResponseController(w).SetReadDeadline(time.Time{}) // no time limit; the sender has its own timeout
		return r.Body, nil
	})
	if err != nil {
		return err
	}
	return writeJSON(w, r, sum)
}

// serveBackup streams a point-in-time archive of the volume.
func (n *Node) serveBackup(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	text := cmp.Or(r.URL.Query().Get("max_pause"), "0")
	maxPause, err := time.ParseDuration(text)
	if err != nil || maxPause < 0 {
		return cluster.Errorf(cluster.CodeInvalid, "parameter max_pause must be a duration such as 5m, not %.40q", text)
	}
	response := &archiveResponse{w: w}
	if err = n.volumes.Save(r.Context(), v, response, BackupOptions{MaxPause: maxPause}); err == nil || !response.started {
		return err
	}
	n.log.Warn("cannot read the whole volume", "volume", v.Name, "err", err)
	abortVolumeStream(w, err)
	return nil
}

// archiveResponse starts the response with the first write, so an earlier error gets a status code.
type archiveResponse struct {
	w       http.ResponseWriter
	started bool
}

func (a *archiveResponse) Write(p []byte) (int, error) {
	if !a.started {
		a.started = true
		a.w.Header().Set("Content-Type", "application/x-tar")
	}
	return a.w.Write(p)
}

// serveVolumeFiles extracts the tar archive in the request over a volume's content.
func (n *Node) serveVolumeFiles(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	http.NewResponseController(w).SetReadDeadline(time.Time{}) // no time limit; the sender has its own timeout
	warning, err := n.volumes.CopyIn(r.Context(), v, r.Body)
	if err != nil {
		return err
	}
	return writeWarning(w, r, warning)
}

func writeWarning(w http.ResponseWriter, r *http.Request, warning string) error {
	return writeJSON(w, r, struct {
		cluster.IndexResponse
		Warning string `json:",omitempty"`
	}{Warning: warning})
}

// maxPatchSize limits the JSON of a patch, in bytes.
const maxPatchSize = 32 << 20

// serveVolumePatch applies the patch at the start of the request, which the files to copy follow.
func (n *Node) serveVolumePatch(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	http.NewResponseController(w).SetReadDeadline(time.Time{}) // no time limit; the sender has its own timeout
	var patch filetree.Patch
	decoder := json.NewDecoder(io.LimitReader(r.Body, maxPatchSize))
	if err := decoder.Decode(&patch); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read the patch, whose JSON is limited to %d MB: %v", maxPatchSize>>20, err)
	}
	warning, err := n.volumes.Patch(r.Context(), v, patch, io.MultiReader(decoder.Buffered(), r.Body))
	if err != nil {
		return err
	}
	return writeWarning(w, r, warning)
}

// serveVolumeListing streams a JSON object with the files, and then the error, which cannot be a status.
func (n *Node) serveVolumeListing(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	var request struct{ Names []filetree.Name }
	if err := readJSON(r, &request); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	encoder, separator := json.NewEncoder(w), ""
	io.WriteString(w, `{"Files":[`)
	_ = http.NewResponseController(w).Flush() // reading a large file takes longer than a response may
	err := n.volumes.ListFiles(r.Context(), v, request.Names, func(f filetree.File) error {
		io.WriteString(w, separator)
		separator = ","
		return encoder.Encode(f)
	})
	io.WriteString(w, "]")
	if err != nil {
		io.WriteString(w, `,"Error":`)
		_ = encoder.Encode(err.Error()) // fails if the receiver is gone
	}
	io.WriteString(w, "}\n")
	return nil
}

// serveFollow streams the changes of a volume that another node lacks.
func (n *Node) serveFollow(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	last := r.URL.Query().Get("last") == "true"
	sender, release, err := n.volumes.BeginPass(v, last)
	if err != nil {
		return err
	}
	defer release()
	w.Header().Set("Content-Type", "application/x-tar")
	write := sender.Precopy
	if last {
		write = sender.Write
	}
	if _, err := write(r.Context(), w, v.HostPath, r.URL.Query().Get("has")); err != nil {
		n.log.Warn("another node could not read the whole volume", "volume", v.Name, "err", err)
		abortVolumeStream(w, err)
	}
	return nil
}

// serveProgress returns the progress of an incoming volume.
func (n *Node) serveProgress(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	return writeJSON(w, r, n.volumes.Progress(v.ID))
}

// abortVolumeStream sends the error of a stream that has begun, and aborts the response, so that it
// does not look complete. It does not return.
func abortVolumeStream(w http.ResponseWriter, cause error) {
	if volume.WriteFailure(w, cause) == nil {
		_ = http.NewResponseController(w).Flush() // fails if the receiver is gone
	}
	panic(http.ErrAbortHandler)
}
