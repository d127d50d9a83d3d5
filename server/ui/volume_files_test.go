package ui

import (
	"archive/tar"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

func TestVolumeFilesAreListedAndDownloaded(t *testing.T) {
	w, id := newTestUI(t), cluster.ID{7}
	page, list, read := volumeURL(id), "GET "+api.VolumeDirRead.URL(id.String()), "GET "+api.VolumeFileRead.URL(id.String())
	w.responses["GET /v1/volume/host/"+id.String()] = api.VolumeView{Volume: &cluster.Volume{ID: id, Name: "data"}}
	w.responses[list] = filetree.Directory{Total: 1200, Files: []filetree.File{
		{Name: "www/a&b.html", Type: tar.TypeReg, Size: 2048}, {Name: "www/img", Type: tar.TypeDir}, {Name: "www/link", Type: tar.TypeSymlink}}}
	w.wantPage(page+"/files?path=/www/&page=1", "<h1>/www</h1>", `files?path=.">`, `files?path=www%2Fimg">img/`, `download?path=www%2Fa%26b.html"`, "2 KiB",
		"link</span>", "symbolic link", "page=0", "page=2", "!www%2Flink")
	checkContains(t, "the query", w.sent[list], "offset=500", "path=www")

	w.responses[read] = "<script>alert(1)</script>"
	got := w.get(page + "/download?path=www/a.html")
	if h := got.Header(); got.Body.String() != w.responses[read] || h.Get("Content-Disposition") != "attachment; filename=a.html" ||
		h.Get("Content-Type") != "application/octet-stream" || h.Get("X-Content-Type-Options") != "nosniff" {
		t.Errorf("got %v\n%s\nwant the file as an attachment", h, got.Body)
	}

	w.responses[list] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) }) // as an older server
	w.responses[read] = w.responses[list]
	for _, path := range []string{"/files", "/download?path=a"} {
		w.expect(w.get(page+path), http.StatusUnprocessableEntity, "runs a version without browsing the files of a volume", "cluster upgrade")
	}
}

func TestInterruptedDownloadOfAVolumesFileIsAborted(t *testing.T) {
	w, id := newTestUI(t), cluster.ID{7}
	w.responses["GET "+api.VolumeFileRead.URL(id.String())] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		strings.NewReader("half").WriteTo(w)
		panic(http.ErrAbortHandler)
	})
	defer func() {
		if got := recover(); got != http.ErrAbortHandler {
			t.Errorf("the response ended with %v, want it aborted", got)
		}
	}()
	w.get(volumeURL(id) + "/download?path=a")
}
