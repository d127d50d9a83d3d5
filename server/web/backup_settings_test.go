package web

import (
	"bytes"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestOnlyOperatorsManageDestinationsAndNobodyReadsTheirSecrets(t *testing.T) {
	w := newTestAPI(t) // authentication is not required
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	root, user := HostIdentity{Standing: Operator, Name: "root"}, HostIdentity{Standing: User, Name: "bob"}
	for _, step := range []struct {
		route api.Route
		body  string
	}{
		{api.DestinationWrite, `{"Location": "s3://backups", "AccessKeyID": "hunter2", "SecretAccessKey": "hunter2"}`},
		{api.SnapshotPolicyWrite, `{"Policy": {"Destination": "offsite"}, "Passphrase": "hunter2"}`},
		{api.BackupPolicyWrite, `{"Policy": {"Destination": "offsite"}}`},
		{api.DestinationTest, ""},
		{api.DestinationsList, ""},
	} {
		for who, want := range map[HostIdentity]int{user: http.StatusForbidden, root: http.StatusOK} {
			got := w.doAs(who, "", step.route.Method, step.route.URL("offsite"), step.body)
			if got.Code != want {
				t.Errorf("%s as %s: status = %d (%s), want %d", step.route.Path, who.Name, got.Code, got.Body, want)
			}
			if strings.Contains(got.Body.String(), "hunter2") {
				t.Errorf("%s: response = %s, want no secret", step.route.Path, got.Body)
			}
		}
	}
	for key, value := range w.Snapshot().Metas("") {
		if bytes.Contains(value, []byte("hunter2")) {
			t.Errorf("%s = %s, want no secret", key, value)
		}
	}
}

func TestNewVolumeCannotClaimABackupHistory(t *testing.T) {
	claimed := &cluster.BackupHistory{Predecessors: []cluster.VolumePredecessor{{ID: cluster.ID{1}}}}
	made, err := newVolumeFleet(t).client.CreateVolume(t.Context(), &cluster.Volume{Name: "data", BackupHistory: claimed})
	if err != nil {
		t.Fatal(err)
	}
	if got := made.Volume.BackupHistory; got != nil {
		t.Errorf("history = %+v, want nil", got)
	}
}

// serversOf040 is a backend with a server of release 0.4.0.
type serversOf040 struct{ *testAPI }

func (serversOf040) CheckSupported(kind state.Kind) error {
	if kind >= state.KindFields05 {
		return cluster.NeedsUpgrade("upgrade it first")
	}
	return nil
}

func TestNewPolicySettingsWaitForAllServers(t *testing.T) {
	w := newUnlistenedAPI(t)
	w.handler.(*apiHandler).Core = serversOf040{w}
	for setting, refused := range map[string]bool{`"Keep": 3`: false, `"KeepWeekly": 4`: true, `"Exclude": ["cache"]`: true} {
		for _, route := range []api.Route{api.BackupPolicyWrite, api.SnapshotPolicyWrite, api.VolumePolicyWrite} {
			got := w.doAs(root, "", route.Method, route.URL(cluster.ID{1}.String()), `{"Policy": {`+setting+`}}`)
			if strings.Contains(got.Body.String(), "upgrade it first") != refused {
				t.Errorf("%s with %s: got %d %s, want refused = %v", route.Path, setting, got.Code, got.Body, refused)
			}
		}
	}
}
