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
		"replicated": {func(w *testUI, v *api.VolumeView, _ *api.StoredBackups) {
			w.responses["GET /v1/nodes"] = cluster.Errorf(cluster.CodeForbidden, "no")
			status := cluster.ReplicaStatus{DRBDState: cluster.DRBDState{Disk: cluster.DiskUpToDate}, Resyncing: true, ResyncPercent: 40, Fault: "<blink>"}
			v.Replication = &cluster.Replication{Formatted: true, Replicas: []cluster.Replica{{Status: status}}}
		}, "Sending, 40 %", "<blink>"},
		"tested": {func(_ *testUI, v *api.VolumeView, _ *api.StoredBackups) {
			v.Backup, v.BackupHistory = &cluster.VolumeBackup{At: 1}, &cluster.BackupHistory{Tests: cluster.BackupTests{
				Passed: &cluster.BackupTestResult{At: 1, Duration: time.Minute, Scope: cluster.TestedSample, SampleFiles: 2, Files: 9}}}
		}, "in 1m0s: only a sample was read: 2 of 9 files", "test restore failed"},
		"test failed": {func(_ *testUI, v *api.VolumeView, _ *api.StoredBackups) {
			v.BackupHistory = &cluster.BackupHistory{Tests: cluster.BackupTests{Failed: &cluster.BackupTestResult{At: 1, Error: "<blink>"}}}
		}, "The test restore failed", "<blink>"},
		"old node": {func(w *testUI, _ *api.VolumeView, _ *api.StoredBackups) {
			w.responses["GET "+api.StoredBackupsList.URL(id.String())] = cluster.Errorf(cluster.CodeNotFound, "404 page not found")
			w.responses["GET "+api.VolumeBackupsList.URL(id.String())] = cluster.Errorf(cluster.CodeNotFound, "404 page not found")
		}, "upgrade it", "Back up now"},
		"lost": {func(_ *testUI, v *api.VolumeView, _ *api.StoredBackups) {
			v.State, v.NodeLost, v.Backup, v.BackupRecipients = cluster.VolumeUnavailable, true, &cluster.VolumeBackup{At: 1, Place: "x.age"}, []string{"age1key"}
		}, "the age identity (private key) of age1key", "Back up now"},
		"lost with backups": {func(_ *testUI, v *api.VolumeView, _ *api.StoredBackups) {
			v.State, v.NodeLost, v.Allocations = cluster.VolumeUnavailable, true, []api.AllocListStub{user}
			v.Restore = &cluster.RestoreAdvice{Cause: "its node is down", Stored: true}
		}, `id="identity-newest"`, "cannot be restored"},
	} {
		w := newTestUI(t)
		view := &api.VolumeView{Volume: &cluster.Volume{ID: id, Name: "data", Namespace: "default", State: cluster.VolumeReady}}
		stored := &api.StoredBackups{Destination: "/mnt/backup", Backups: []api.StoredBackup{{Name: "data.tar.zst.age", At: time.Now(), Encrypted: true}}}
		w.responses["GET "+api.VolumeRead.URL(id.String())] = view
		w.responses["GET "+api.VolumeBackupsList.URL(id.String())] = stored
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

func TestLostVolumesPageLeadsToItsReplacement(t *testing.T) {
	w, id, op := newTestUI(t), cluster.ID{7}, api.VolumeOperation{VolumeID: cluster.ID{8}}
	route := "PUT " + api.VolumeRecover.URL(id.String())
	w.responses[route], w.responses["GET "+api.VolumeRecoveryRead.URL(id.String())] = op, op
	w.responses["GET "+api.VolumeRead.URL(id.String())] = cluster.Errorf(cluster.CodeNotFound, "volume not found")
	form := url.Values{"backup": {"data.age"}, "identity": {"KEY"}, "lost": {"true"}, "namespace": {"shop"}}
	next := w.post(volumeURL(id)+"/restore", form, sameOriginHeaders...).Header().Get("Location")
	if want := `{"Identity":"KEY","Replace":false,"Backup":"data.age","Lost":true}`; strings.TrimSpace(w.sent[route]) != want {
		t.Errorf("request = %s, want %s", w.sent[route], want)
	}
	if got := w.get(next).Header().Get("Location"); got != volumeURL(op.VolumeID) {
		t.Errorf("redirect = %q, want %q", got, volumeURL(op.VolumeID))
	}
}

func TestSharedVolumePageOffersReleaseOnlyForANodeThatIsDown(t *testing.T) {
	id, holder := cluster.ID{7}, cluster.ID{8}
	for name, c := range map[string]struct {
		node      any
		refusal   string
		want, not string
	}{
		"down":    {&cluster.Node{ID: holder, Status: cluster.NodeStatusDown}, "", "Node db1 is powered off", "Ready"},
		"removed": {cluster.Errorf(cluster.CodeNotFound, "node not found"), "", "Node db1 is powered off", "Ready"},
		"up":      {&cluster.Node{ID: holder, Status: cluster.NodeStatusReady}, "", "nfs://nas/export", "Release"},
		"reader":  {&cluster.Node{ID: holder, Status: cluster.NodeStatusDown}, "no", "Cannot fail over", "Release"},
		"failing": {&cluster.Node{ID: holder, Name: "db1", Status: cluster.NodeStatusReady, VolumeFailures: []cluster.VolumeFailure{
			{ID: id, DiskFailure: cluster.DiskFailure{Kind: cluster.DiskShareFailed, Cause: "timed out"}}}}, "", "timed out", "Ready"},
	} {
		w := newTestUI(t)
		w.responses["GET "+api.VolumeRead.URL(id.String())] = &api.VolumeView{Volume: &cluster.Volume{ID: id, Name: "data", Namespace: "default",
			State: cluster.VolumeReady, Class: "nas", Share: &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/export"},
			Sharing: &cluster.Sharing{Claims: []cluster.ShareClaim{{NodeID: holder, NodeName: "db1", Mode: cluster.ClaimSingleNode}}}}}
		w.responses["GET "+api.VolumeBackupsList.URL(id.String())] = &api.StoredBackups{}
		w.responses["GET "+api.AccessMay.URL(string(api.WriteVolume))] = api.AuthzResult{Refusal: c.refusal}
		w.responses["GET /v1/nodes"], w.responses["GET /v1/node/"+holder.String()] = []api.NodeListStub{{ID: holder}}, c.node
		got := w.get(volumeURL(id))
		if _, page, _ := strings.Cut(got.Body.String(), "<main"); got.Code != http.StatusOK || !strings.Contains(page, c.want) || strings.Contains(page, c.not) {
			t.Errorf("%s: status %d, want %q and not %q:\n%s", name, got.Code, c.want, c.not, page)
		}
	}
}

func TestVolumeListFindsSharedVolumesByClassAndClaim(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.VolumesList.Path] = []api.VolumeStub{{Name: "scratch", State: cluster.VolumeReady},
		{Name: "uploads", State: cluster.VolumeReady, Class: "office", Share: &cluster.Share{Type: cluster.SharePath, Path: "/mnt/a"},
			Sharing: &cluster.Sharing{Claims: []cluster.ShareClaim{{NodeName: "db1"}}}}}
	for _, find := range []string{"office", "db1"} {
		if page := w.get("/ui/volumes?find=" + find).Body.String(); !strings.Contains(page, "Claimed by</span> db1") || strings.Contains(page, "scratch") {
			t.Errorf("filter %q: want only the shared volume, with its claim:\n%s", find, page)
		}
	}
}

func TestReleaseNeedsConfirmationAndIsNeverForced(t *testing.T) {
	w, id, node := newTestUI(t), cluster.ID{7}, cluster.ID{8}
	route := "PUT " + api.VolumeRelease.URL(id.String())
	w.responses[route] = api.VolumeResponse{}
	form := url.Values{"node": {node.String()}, "force": {"true"}}
	if w.post(volumeURL(id)+"/release", form, sameOriginHeaders...); w.sent[route] != "" {
		t.Errorf("sent %q without a confirmation", w.sent[route])
	}
	form.Set("off", "true")
	next := w.post(volumeURL(id)+"/release", form, sameOriginHeaders...).Header().Get("Location")
	if want := "node_id=" + node.String(); strings.TrimSpace(w.sent[route]) != want || next != volumeURL(id) {
		t.Errorf("sent %q and redirected to %q, want %q and the volume's page", w.sent[route], next, want)
	}
}
