package ui

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestEncryptedBackupAsksForItsIdentityAndNeverShowsIt(t *testing.T) {
	w, id, route := newTestUI(t), cluster.ID{7}, "PUT "+api.BackupFilesList.URL("data")
	w.responses["GET "+api.VolumeRead.URL(id.String())] = &api.VolumeView{Volume: &cluster.Volume{ID: id, Name: "data", Namespace: "shop"}}
	w.responses[route] = cluster.ErrorIdentityRequired.Errorf(cluster.CodeInvalid, "it needs the age identity of another key")
	if page := w.get(volumeURL(id) + "/files?backup=b").Body.String(); !strings.Contains(page, `name="identity"`) || strings.Contains(page, "is empty") {
		t.Errorf("want only a form for the identity:\n%s", page)
	}
	form := url.Values{"backup": {"b"}, "path": {"/../a b"}, "identity": {"AGE-SECRET-KEY-1X"}}
	page := w.post(volumeURL(id)+"/files", form, sameOriginHeaders...).Body.String()
	if want := `namespace=shop {"Backup":"b","Path":"a%20b","Identity":"AGE-SECRET-KEY-1X"}`; w.sent[route] != want {
		t.Errorf("sent %q, want %q", w.sent[route], want)
	}
	if !strings.Contains(page, "another key") || strings.Contains(page, "KEY-1X") {
		t.Errorf("want the error without the identity:\n%s", page)
	}
}
