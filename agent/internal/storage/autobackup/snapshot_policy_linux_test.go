package autobackup

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

type snapshotServer struct {
	ca       *pki.Authority
	mu       sync.Mutex
	leader   bool
	schedule api.SnapshotSchedule
}

func (s *snapshotServer) Leadership() server.Leadership {
	s.mu.Lock()
	defer s.mu.Unlock()
	return server.Leadership{Self: s.leader}
}

func (s *snapshotServer) SnapshotSchedule() (*api.SnapshotSchedule, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return new(s.schedule), nil
}

func (*snapshotServer) Snapshot() *state.Snapshot                          { return nil }
func (*snapshotServer) ReportBackup(context.Context, api.KeptBackup) error { return nil }

func (s *snapshotServer) Backup(*state.Snapshot, string, string) ([]byte, error) {
	return backup.Write(backup.About{At: time.Now(), Cluster: cluster.ID{0xaa}}, s.ca, "", nil, func(io.Writer) error { return nil })
}

func TestSnapshotPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := pki.NewAuthority(cluster.ID{0xaa})
		if err != nil {
			t.Fatal(err)
		}
		dir, s := t.TempDir(), &snapshotServer{ca: ca}
		s.schedule.Policy, s.schedule.Destination.Location = cluster.BackupPolicy{Interval: time.Hour, Keep: 2}, dir
		foreign := filepath.Join(dir, "cluster-bb000000-20000101-000500.snap") // recent enough to satisfy the schedule
		if err := os.WriteFile(foreign, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var tracker Tracker
		go RunSnapshotPolicy(t.Context(), SnapshotConfig{Server: s, Cluster: cluster.ID{0xaa}, Tracker: &tracker, Logger: slog.New(slog.DiscardHandler)})
		for _, step := range []struct {
			name    string
			change  func()
			minutes time.Duration
			want    string // the hours and minutes of the snapshots
			fails   bool
		}{
			{"follower", func() {}, 10, "", false},
			{"leader", func() { s.leader = true }, 10, "0010", false},
			{"follower again", func() { s.leader = false }, 10, "0010", false},
			{"leader again", func() { s.leader = true }, 110, "0110 0210", false},
			{"new passphrase", func() { s.schedule.Policy.ModifyTime = time.Now().UnixNano() }, 10, "0210 0220", false},
			{"missing directory", func() { s.schedule.Destination.Location += "/missing" }, 10, "0210 0220", true},
			{"corrected", func() { s.schedule.Destination.Location = dir }, 10, "0210 0220", false},
		} {
			s.mu.Lock()
			step.change()
			s.mu.Unlock()
			<-time.After(step.minutes * time.Minute)
			synctest.Wait()
			prefix := dir + "/cluster-aa000000-20000101-"
			files, _ := filepath.Glob(prefix + "*")
			for i := range files {
				files[i] = files[i][len(prefix):][:4]
			}
			if got := strings.Join(files, " "); got != step.want {
				t.Errorf("%s: snapshots = %q, want %q", step.name, got, step.want)
			}
			if got := tracker.Statuses(); (len(got) == 1 && got[0].Err != "") != step.fails {
				t.Errorf("%s: statuses = %+v, want a failure: %v", step.name, got, step.fails)
			}
		}
		if _, err := os.Stat(foreign); err != nil {
			t.Errorf("another cluster's snapshot: %v, want it kept", err)
		}
	})
}
