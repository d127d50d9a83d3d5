package ui

import (
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// TestFileViewAndDownload checks that text is shown in chunks, and that downloads are never
// rendered.
func TestFileViewAndDownload(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	id := cluster.ID{7}.String()
	at := "/ui/allocations/" + id
	w.responses["GET /v1/client/fs/stat/"+id] = cluster.FileEntry{Name: "big.log", Size: 3 * fileChunkSize}
	w.responses["GET /v1/client/fs/readat/"+id] = "\x84 half a letter, and half of one \xc3"
	got := w.get(at + "/file?path=/big.log&from=65536").Body.String()
	for _, want := range []string{"> half a letter, and half of one <", "from=0", "from=131072", "Download"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in:\n%s", want, got)
		}
	}
	w.responses["GET /v1/client/fs/readat/"+id] = "\x7fELF\x00\x01"
	if got := w.get(at + "/file?path=/program").Body.String(); !strings.Contains(got, "This is a binary file") || strings.Contains(got, "ELF") {
		t.Errorf("want a binary file notice in:\n%s", got)
	}
	w.responses["GET /v1/client/fs/cat/"+id] = "<script>alert(1)</script>"
	kept := w.get(at + "/download?path=/www/pagé.html")
	if kept.Body.String() != "<script>alert(1)</script>" || kept.Header().Get("Content-Type") != "application/octet-stream" || !strings.HasPrefix(kept.Header().Get("Content-Disposition"), "attachment; filename") {
		t.Errorf("got %v\n%s\nwant the file as an attachment", kept.Header(), kept.Body)
	}
	w.responses["GET /v1/client/fs/cat/"+id] = cluster.Errorf(cluster.CodeForbidden, "the secrets of tasks cannot be read")
	if got := w.get(at + "/download?path=/web/secrets/key"); got.Code != http.StatusForbidden || got.Header().Get("Content-Disposition") != "" {
		t.Errorf("got %d %v, want 403 without an attachment", got.Code, got.Header())
	}
	w.responses["GET /v1/client/fs/stat/"+id] = cluster.FileEntry{Name: "www", IsDir: true}
	if got := w.get(at + "/file?path=/www"); got.Header().Get("Location") != at+"/files?path=%2Fwww" {
		t.Errorf("directory: headers = %v, want a redirect to its listing", got.Header())
	}
}
