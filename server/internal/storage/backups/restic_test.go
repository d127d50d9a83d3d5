package backups

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func resticAt(location string, edit func(*api.DestinationConfig)) (d api.DestinationConfig) {
	d.Format, d.Location, d.Password = api.FormatRestic, location, "of the destination"
	if edit != nil {
		edit(&d)
	}
	return d
}

func TestResticSettingsAreChecked(t *testing.T) {
	s, _ := newTestState(t, cluster.Volume{}, &cluster.BackupBlock{}, nil)
	s.swap(PutDestination(s.Snapshot(), s, "nas", resticAt("/mnt/nas", nil), false))
	for want, d := range map[string]api.DestinationConfig{
		"":                           resticAt("sftp:me@nas:/srv", nil),
		"needs a password":           resticAt("/mnt/x", func(d *api.DestinationConfig) { d.Password = "" }),
		"need -format restic":        resticAt("/mnt/x", func(d *api.DestinationConfig) { d.Format = "" }),
		"cannot store archives":      resticAt("rest:https://nas", func(d *api.DestinationConfig) { d.Format = "" }),
		`unknown format "borg"`:      resticAt("/mnt/x", func(d *api.DestinationConfig) { d.Format = "borg" }),
		"not to recipients":          resticAt("/mnt/x", func(d *api.DestinationConfig) { d.Recipients = []string{"age1"} }),
		"without a passphrase":       resticAt("sftp:me@nas:/srv", func(d *api.DestinationConfig) { d.SSHKey = "ssh-ed25519 AAAA" }),
		"the host key is invalid":    resticAt("sftp:me@nas:/srv", func(d *api.DestinationConfig) { d.HostKey = "SHA256:x" }),
		"only an SFTP server":        resticAt("rest:https://nas", func(d *api.DestinationConfig) { d.SSHKey = "x" }),
		"only a bucket has":          resticAt("rest:https://nas", func(d *api.DestinationConfig) { d.Region = "x" }),
		"contains credentials":       resticAt("rest:https://me:pw@nas", nil),
		"set the server with":        resticAt("s3:https://nas/bucket", nil),
		`"nas" has another password`: resticAt("/mnt/nas/", func(d *api.DestinationConfig) { d.Password = "new" }),
	} {
		if _, err := PutDestination(s.Snapshot(), s, "new", d, false); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
}

func TestNodeGetsOnlyThePasswordsOfItsVolume(t *testing.T) {
	history := &cluster.BackupHistory{Predecessors: []cluster.VolumePredecessor{{ID: cluster.ID{2}}}}
	s, v := newTestState(t, cluster.Volume{BackupHistory: history}, &cluster.BackupBlock{}, hourly)
	s.swap(PutDestination(s.Snapshot(), s, "offsite", resticAt("rest:https://nas", func(d *api.DestinationConfig) { d.AppendOnly = true }), true))
	register := func(id cluster.ID, attributes map[string]string) {
		s.apply(&state.RegisterNode{Node: &cluster.Node{ID: id, Name: id.Short()[1:2], Attributes: attributes}})
		s.apply(&state.NodeStatus{ID: id, Status: cluster.NodeStatusReady})
	}
	assignment := func() api.BackupAssignment {
		all, err := Assignments(s.Snapshot(), s, nodeA)
		s.must(err)
		return all[v.ID]
	}
	d := assignment().Destination
	text, _ := json.Marshal(d)
	want := []string{"cluster-index", "default_data-01000000", "default_data-02000000"}
	if got := slices.Sorted(maps.Keys(d.RepositoryPasswords)); !slices.Equal(got, want) || strings.Contains(string(text), "of the destination") {
		t.Errorf("the node gets %s, want only the passwords of %q", text, want)
	}
	if got := fmt.Sprint(Warnings(s.Snapshot(), v, v)); got != "[backups will fail on node a, because it has no restic: "+resticspec.InstallAdvice+
		` destination "offsite" is append-only, so no backup in it expires]` {
		t.Errorf("warnings = %s", got)
	}
	if _, err := SetSnapshotPolicy(s.Snapshot(), s, api.BackupPolicyRequest{Policy: hourly, Passphrase: "x"}); err == nil {
		t.Error("snapshots can be sent to a REST server")
	}

	register(nodeB, map[string]string{resticspec.Attribute: "0.18.1"})
	register(cluster.ID{0xc}, map[string]string{resticspec.Attribute: "0.18.1"})
	if got := Readers(s.Snapshot(), v, "rest:https://nas"); len(got) != 1 || got[0].Node != nodeB {
		t.Errorf("readers = %v, want only the first node with restic", got)
	}
	register(nodeA, map[string]string{"backup.policies": "1"})
	if a := assignment(); a.Destination != nil || !strings.Contains(a.Error, "cannot use restic") {
		t.Errorf("a node of 0.4.0 gets %+v, want only an error", a)
	}
}
