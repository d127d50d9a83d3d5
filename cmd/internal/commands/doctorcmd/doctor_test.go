package doctorcmd

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

func TestClusterNodesMergesAllLists(t *testing.T) {
	view := &api.ClusterView{Servers: []api.ServerView{
		{ID: cluster.ID{1}, Name: "server-only", Status: "alive"}, {ID: cluster.ID{2}, Name: "server-down", Status: "failed"}, {ID: cluster.ID{3}, Name: "left", Status: "left"},
	}}
	members := []api.Trusted{{ID: cluster.ID{1}, Name: "old name"}, {ID: cluster.ID{4}, Name: "client"}, {ID: cluster.ID{5}, Name: "collected"}}
	registered := []api.NodeListStub{{ID: cluster.ID{4}, Name: "client", Status: cluster.NodeStatusDown}, {ID: cluster.ID{6}, Name: "removed", Status: cluster.NodeStatusDown}}
	want := []resolve.ClusterNode{{ID: cluster.ID{4}, Name: "client", Down: true}, {ID: cluster.ID{5}, Name: "collected"},
		{ID: cluster.ID{2}, Name: "server-down", Down: true}, {ID: cluster.ID{1}, Name: "server-only"}}
	if got := resolve.ClusterNodes(view, members, registered); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDoctorOutputAndExitStatus(t *testing.T) {
	s := clitest.NewSession(t, Command)
	respond := func(route api.Route, value any) {
		s.Fake.Handlers[route] = func(string, url.Values, []byte) (any, error) { return value, nil }
	}
	var members []api.Trusted
	for i := range 7 {
		members = append(members, api.Trusted{ID: cluster.ID{0xa0, byte(i)}, Name: "web\x1b" + string(rune('1'+i))})
	}
	respond(api.AgentCluster, api.ClusterView{})
	respond(api.TrustedList, members)
	respond(api.NodesList, []api.NodeListStub{})
	respond(api.SnapshotKept, api.KeptBackup{At: clitest.Now})
	respond(api.VolumesList, []api.VolumeStub{})
	respond(api.CertificatesList, []cluster.CertificateStatus{})
	respond(api.NodeFactsRead, api.NodeFacts{Started: clitest.Now, Finished: clitest.Now, Fsync: time.Second, ReplicationObstacle: "install drbd-utils"})

	out, status := s.Run("doctor")
	if status != exitcode.Failed || strings.Count(out, "[warning] fsync:") != 1 || strings.Contains(out, "\x1b") ||
		!strings.Contains(out, "5: fsync takes 1s\n  and 2 more\n  Fix: ") || !strings.HasSuffix(out, "Checked 7 of 7 nodes: 0 critical, 1 warning\n") {
		t.Errorf("status %d:\n%s\nwant one merged fsync warning without color", status, out)
	}
	if out, status := s.Run("doctor", "-skip", "fsync"); status != exitcode.OK || out != "Checked 7 of 7 nodes: no problems found (skipped: fsync)\n" {
		t.Errorf("-skip: status %d:\n%s\nwant status 0 and no problems", status, out)
	}
	if out, status := s.Run("doctor", "-skip", "fsync", "-verbose"); status != exitcode.OK || !strings.Contains(out, "replicated volumes: install drbd-utils") {
		t.Errorf("-verbose: status %d:\n%s\nwant status 0 and a note about replication", status, out)
	}
	var report doctorReport
	out, status = s.Run("-json", "doctor", "-node", "a001")
	if err := json.Unmarshal([]byte(out), &report); err != nil || status != exitcode.Failed || report.Healthy || len(report.Nodes) != 1 || report.Findings[0].Check != "fsync" {
		t.Errorf("-json: status %d, %v:\n%s\nwant a failed report with an fsync finding for 1 node", status, err, out)
	}
	s.Fake.Handlers[api.NodeFactsRead] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeNotFound, "no route")
	}
	if out, status := s.Run("doctor"); status != exitcode.Failed || !strings.HasSuffix(out, "Checked 0 of 7 nodes: 0 critical, 0 warnings, but the results are incomplete\n") {
		t.Errorf("no facts: status %d:\n%s\nwant a failure with incomplete results", status, out)
	}
	for line, want := range map[string]string{
		"doctor -skip disk": `there is no check "disk"`, "doctor -node nope": "no node has that name", "doctor netwrok": "did you mean `cluster doctor network`",
		"doctor network -skip ports": "unknown flag -skip", "doctor -timeout 0s": "expected a duration",
	} {
		if out, status := s.Run(strings.Fields(line)...); status != exitcode.Error || !strings.Contains(out, want) {
			t.Errorf("%s: status %d:\n%s\nwant an error with %q", line, status, out, want)
		}
	}
	if out, _ := s.Run("doctor", "-h"); !strings.Contains(out, "-skip CHECKS") || !strings.Contains(out, "Commands\n  network") {
		t.Errorf("help:\n%s\nwant -skip and the network subcommand", out)
	}
}

func TestDoctorJudgesBackupsByTheirSchedule(t *testing.T) {
	s := clitest.NewSession(t, Command)
	respond := func(route api.Route, value any) {
		s.Fake.Handlers[route] = func(string, url.Values, []byte) (any, error) { return value, nil }
	}
	monthly, manual, hourly := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	ago := func(days int) *cluster.VolumeBackup {
		return &cluster.VolumeBackup{At: clitest.Now.AddDate(0, 0, -days).UnixNano()}
	}
	respond(api.AgentCluster, api.ClusterView{})
	respond(api.TrustedList, []api.Trusted{{ID: cluster.ID{0xa0}, Name: "web"}})
	respond(api.NodesList, []api.NodeListStub{})
	respond(api.NodeFactsRead, api.NodeFacts{Started: clitest.Now, Finished: clitest.Now})
	respond(api.SnapshotKept, api.KeptBackup{At: clitest.Now.AddDate(0, 0, -20)})
	respond(api.BackupSettingsRead, api.BackupSettings{Snapshots: &cluster.BackupPolicy{Cron: "@monthly"}})
	respond(api.ProblemsList, api.ProblemList{Problems: []api.Problem{{Code: api.ProblemBackupOverdue, VolumeID: hourly}}})
	respond(api.VolumesList, []api.VolumeStub{
		{ID: monthly, Name: "monthly", Backup: ago(20)}, {ID: manual, Name: "manual", Backup: ago(20)}, {ID: hourly, Name: "hourly", Backup: ago(1)},
	})
	s.Fake.Handlers[api.VolumeRead] = func(id string, _ url.Values, _ []byte) (any, error) {
		return api.VolumeView{Volume: new(cluster.Volume), BackupSchedule: map[string]string{monthly.String(): "every 720h"}[id]}, nil
	}
	out, _ := s.Run("doctor")
	if !strings.Contains(out, "manual") || !strings.Contains(out, "hourly") || strings.Contains(out, "monthly") || strings.Contains(out, "cluster state") {
		t.Errorf("want only the backups of manual and hourly reported as old:\n%s", out)
	}
	for name, view := range map[string]api.VolumeView{
		"its policy is off": {Volume: &cluster.Volume{BackupPolicy: &cluster.BackupPolicy{Off: true}}, BackupSchedule: "off"},
		"its node is down":  {Volume: new(cluster.Volume), BackupSchedule: "every 720h", NodeLost: true},
	} {
		respond(api.VolumeRead, view)
		if out, _ := s.Run("doctor"); !strings.Contains(out, "monthly") {
			t.Errorf("want an old backup reported if %s:\n%s", name, out)
		}
	}
	respond(api.ProblemsList, api.ProblemList{Problems: []api.Problem{{Code: api.ProblemBackupFailed}}})
	if out, _ := s.Run("doctor"); !strings.Contains(out, "cluster state") {
		t.Errorf("want the cluster state reported while its backups fail:\n%s", out)
	}
}
