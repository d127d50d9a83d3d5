package backupcmd

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// newShop returns a session whose project shop has the volume shop_data, without a backup. Its node calls
// poll for each request for the status, counting from 1. A test passes if the volume has a backup.
func newShop(t *testing.T, poll func(n int, v *cluster.Volume, status *api.StoredBackups)) *clitest.Session {
	s := clitest.NewSession(t, Command)
	v := &cluster.Volume{ID: cluster.ID{0x70}, Name: "shop_data", Namespace: cluster.DefaultNamespace, NodeID: s.Fake.NodeID(0), State: cluster.VolumeReady}
	status, polls := api.StoredBackups{Destination: "/mnt/backup", Schedule: "every 24h"}, 0
	s.Fake.Volumes = append(s.Fake.Volumes, v)
	s.Fake.ServeJobs(clitest.ComposeJob("shop", "db"))
	s.Fake.Handlers[api.BackupVolumesList] = func(string, url.Values, []byte) (any, error) {
		return []api.BackupVolume{{ID: v.ID, Name: v.Name, Projects: []string{"shop"}}}, nil
	}
	s.Fake.Handlers[api.StoredBackupsList] = func(string, url.Values, []byte) (any, error) {
		polls++
		poll(polls, v, &status)
		return status, nil
	}
	s.Fake.Handlers[api.BackupTestStart] = func(string, url.Values, []byte) (any, error) {
		result := &cluster.BackupTestResult{Backup: "first.tar", Scope: cluster.TestedService, Job: "shop-db", Checks: []string{"ping"}}
		if v.History().Newest == nil && !status.Due.After(clitest.Now) {
			result.Error = "the backup was not found"
		}
		return api.BackupTest{Requested: clitest.Now, Result: result}, nil
	}
	return s
}

func recordBackup(v *cluster.Volume) {
	v.BackupHistory = &cluster.BackupHistory{Newest: &cluster.VolumeBackup{At: clitest.Now.UnixNano(), Place: "/mnt/backup/first.tar"}}
}

func TestBackupTestWaitsForTheFirstBackup(t *testing.T) {
	const passed = "Backup first.tar passed"
	for name, c := range map[string]struct {
		poll   func(n int, v *cluster.Volume, status *api.StoredBackups)
		want   []string
		status int
	}{
		"it is written": {want: []string{"Waiting for the first backup of volume shop_data to start", "Writing the first backup of volume shop_data", passed},
			poll: func(n int, v *cluster.Volume, status *api.StoredBackups) {
				if status.Due = map[bool]time.Time{true: clitest.Now}[n > 1]; n > 2 {
					recordBackup(v)
				}
			}},
		"it fails": {want: []string{"its first backup has failed: disk full", "cluster backup run shop_data"}, status: 1,
			poll: func(n int, v *cluster.Volume, _ *api.StoredBackups) {
				if n > 1 {
					v.Backup = &cluster.VolumeBackup{Failed: 1, Fault: "disk full"}
				}
			}},
		"only the node knows of it": {want: []string{passed},
			poll: func(_ int, _ *cluster.Volume, status *api.StoredBackups) { status.Due = clitest.Now.Add(time.Hour) }},
		"the policy is removed": {want: []string{"Waiting for the first backup", "Error: test "}, status: 1,
			poll: func(n int, _ *cluster.Volume, status *api.StoredBackups) {
				if n > 1 {
					status.Schedule = ""
				}
			}},
	} {
		for _, subject := range []string{"shop", "shop_data"} {
			t.Run(name+"/"+subject, func(t *testing.T) {
				got, status := newShop(t, c.poll).Run("backup", "test", subject)
				for _, want := range c.want {
					if !strings.Contains(got, want) || status != c.status {
						t.Errorf("got status %d and\n%s\nwant status %d and %q", status, got, c.status, want)
					}
				}
			})
		}
	}
}

func TestBackupTestNamesTheService(t *testing.T) {
	s := newShop(t, func(int, *cluster.Volume, *api.StoredBackups) {})
	recordBackup(s.Fake.Volumes[0])
	if got, _ := s.Run("backup", "test", "shop"); !strings.Contains(got, "a copy of shop/db started") {
		t.Errorf("got %s, want the name shop/db", got)
	}
	if got, _ := s.Run("backup", "test", "-json", "shop"); !strings.Contains(got, `"Job": "shop-db"`) {
		t.Errorf("got %s, want the job's ID in the JSON", got)
	}
}
