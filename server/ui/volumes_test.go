package ui

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestVolumePageOffersOnlyWhatCanSucceed(t *testing.T) {
	id := cluster.ID{7}
	user := api.AllocListStub{}
	user.JobID, user.ClientStatus = "db", cluster.ClientRunning
	for name, c := range map[string]struct {
		change    func(*testUI, *api.VolumeView, *api.StoredBackups)
		want, not string
	}{
		"unused": {func(*testUI, *api.VolumeView, *api.StoredBackups) {}, `name="identity"`, "cannot be restored"},
		"in use": {func(_ *testUI, v *api.VolumeView, _ *api.StoredBackups) { v.Allocations = []api.AllocListStub{user} }, "cannot be restored while job db uses it", `name="backup"`},
		"reader": {func(w *testUI, _ *api.VolumeView, _ *api.StoredBackups) {
			w.responses["GET "+api.AccessMay.URL(string(api.WriteVolume))] = api.AuthzResult{Refusal: "no"}
		}, "data.tar.zst.age", "Back up now"},
		"no destination": {func(_ *testUI, _ *api.VolumeView, s *api.StoredBackups) { *s = api.StoredBackups{} }, "has no backup destination", "Back up now"},
		"running": {func(_ *testUI, _ *api.VolumeView, s *api.StoredBackups) {
			s.Operation = &api.VolumeOperation{Restore: true, Backup: "x", Started: time.Now()}
		}, "Restoring x", "Back up now"},
		"old node": {func(w *testUI, _ *api.VolumeView, _ *api.StoredBackups) {
			w.responses["GET "+api.StoredBackupsList.URL(id.String())] = cluster.Errorf(cluster.CodeNotFound, "404 page not found")
		}, "upgrade it", "Back up now"},
		"lost": {func(_ *testUI, v *api.VolumeView, _ *api.StoredBackups) {
			v.State, v.NodeLost, v.Backup, v.BackupRecipients = cluster.VolumeUnavailable, true, &cluster.VolumeBackup{At: 1, Place: "x.age"}, []string{"age1key"}
		}, "needs the age identity of <code>age1key", "Back up now"},
	} {
		w := newTestUI(t)
		view := &api.VolumeView{Volume: &cluster.Volume{ID: id, Name: "data", Namespace: "default", State: cluster.VolumeReady}}
		stored := &api.StoredBackups{Destination: "/mnt/backup", Backups: []api.StoredBackup{{Name: "data.tar.zst.age", At: time.Now(), Encrypted: true}}}
		w.responses["GET "+api.VolumeRead.URL(id.String())] = view
		w.responses["GET "+api.StoredBackupsList.URL(id.String())] = stored
		w.responses["GET "+api.AccessMay.URL(string(api.WriteVolume))] = api.AuthzResult{}
		c.change(w, view, stored)
		got := w.get(volumeURL(id))
		if page := got.Body.String(); got.Code != http.StatusOK || !strings.Contains(page, c.want) || strings.Contains(page, c.not) || (got.Header().Get("Refresh") != "") != (name == "running") {
			_, page, _ = strings.Cut(page, "<main")
			t.Errorf("%s: status %d, want %q and not %q:\n%s", name, got.Code, c.want, c.not, page)
		}
	}
}

func TestRestoreSendsTheIdentityOnlyInTheBody(t *testing.T) {
	w, id := newTestUI(t), cluster.ID{7}
	route := "PUT " + api.StoredBackupRestore.URL(id.String())
	w.responses[route] = cluster.Errorf(cluster.CodeInvalid, "it is encrypted to another key")
	form := url.Values{"backup": {"data.age"}, "identity": {"AGE-SECRET-KEY-1X"}}
	if got := w.post(volumeURL(id)+"/restore", form); got.Code != http.StatusForbidden || w.sent[route] != "" {
		t.Errorf("from another site: %d, want 403", got.Code)
	}
	page := w.post(volumeURL(id)+"/restore", form, sameOriginHeaders...).Body.String()
	if want := `backup=data.age {"Identity":"AGE-SECRET-KEY-1X","Replace":true}`; w.sent[route] != want || !strings.Contains(page, "another key") || strings.Contains(page, "AGE-SECRET") {
		t.Errorf("sent %q, and got:\n%s\nwant the identity in the request body only", w.sent[route], page)
	}
}
