package autobackup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// These tests cover the guards before the calls that delete backups or overwrite a volume.

// faultyServer is a server whose snapshots can be stale, missing or corrupt.
type faultyServer struct {
	snapshotServer
	leaderID cluster.ID
	err      error
	corrupt  bool
}

func (s *faultyServer) Leadership() server.Leadership { return server.Leadership{ID: s.leaderID} }

func (s *faultyServer) Backup(_ *state.Snapshot, _, passphrase string) ([]byte, error) {
	if s.corrupt || s.err != nil {
		return []byte("corrupt"), s.err
	}
	about := backup.About{At: time.Now(), Cluster: cluster.ID{0xaa}}
	return backup.Write(about, s.ca, passphrase, nil, func(io.Writer) error { return nil })
}

func writeFile(t *testing.T, dir, name, content string) (path string) {
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func TestSnapshotExpiresOnlyAfterItsSuccessorIsSaved(t *testing.T) {
	ca, err := pki.NewAuthority(cluster.ID{0xaa})
	if err != nil {
		t.Fatal(err)
	}
	times, logger := newTimetable(time.Hour, "", ""), slog.New(slog.DiscardHandler)
	// Each schedule keeps one snapshot. It returns the path of an expired one.
	schedules := map[string]func(*testing.T, *faultyServer) string{
		"block": func(t *testing.T, s *faultyServer) string {
			passphrase := writeFile(t, t.TempDir(), "passphrase", "correct horse battery staple")
			c := ClusterConfig{Server: s, Logger: logger, Tracker: new(Tracker),
				Schedule: config.Backup{Dir: t.TempDir(), Keep: 1, PassphraseFile: passphrase}}
			old := writeFile(t, c.Schedule.Dir, "cluster-20000101-000000.snap", "")
			t.Log(c.backUpIfDue(t.Context(), times, time.Now(), new(time.Duration)))
			return old
		},
		"policy": func(t *testing.T, s *faultyServer) string {
			var schedule api.SnapshotSchedule
			schedule.Policy.Keep, schedule.Destination.Location = 1, t.TempDir()
			old := writeFile(t, schedule.Destination.Location, "cluster-aa000000-20000101-000000.snap", "")
			c := SnapshotConfig{Server: s, Cluster: cluster.ID{0xaa}, Logger: logger}
			t.Log(c.saveIfDue(t.Context(), &schedule, times, time.Now()))
			return old
		},
	}
	for _, test := range []struct {
		schedule, fault string
	}{
		{"block", ""}, {"block", "error"}, {"block", "corrupt"}, {"block", "no leader"},
		{"policy", ""}, {"policy", "error"}, {"policy", "corrupt"},
	} {
		t.Run(test.schedule+"/"+test.fault, func(t *testing.T) {
			s := &faultyServer{corrupt: test.fault == "corrupt"}
			s.ca = ca
			if test.fault == "error" {
				s.err = errors.New("injected error")
			}
			if test.fault != "no leader" {
				s.leaderID = cluster.ID{1}
			}
			if kept := exists(schedules[test.schedule](t, s)); kept != (test.fault != "") {
				t.Errorf("the previous snapshot is kept: %t", kept)
			}
		})
	}
}

func TestBackupWithoutChecksumIsNotDeletedAsDamaged(t *testing.T) {
	//lint:ignore SA1019 backups use X25519 keys
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	schedule := config.VolumeBackup{To: t.TempDir(), Volumes: []string{"data"}, Interval: time.Hour, Keep: 3,
		Recipients: []string{key.Recipient().String()}}
	path := writeFile(t, schedule.To, "data-07000000-20260301-010000.tar.zst.age", "may be intact")
	runner := newVolumeBackupRunner(schedule, node)
	runner.report = func(context.Context, cluster.Volume, cluster.VolumeBackup) {}
	runner.suspects[node.volume.ID] = map[string]suspicion{filepath.Base(path): unverified}
	runner.run(t.Context(), func() time.Time { return hourOfDay(2) })
	if files, _ := filepath.Glob(schedule.To + "/*.age"); len(files) != 2 || !slices.Contains(files, path) {
		t.Errorf("backups = %q, want the one without a checksum and a new one", files)
	}
}

// During a move, the servers grant a restore the move's claim, without the checks of a restore.
func TestRestoreIsRefusedDuringAClassMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeVolumeStore(t, config.VolumeBackup{To: t.TempDir()})
		op, err := s.CreateStoredBackup(t.Context(), s.volume.ID)
		if err != nil {
			t.Fatal(err)
		}
		s.volume.Share, s.volume.ClassMove = new(cluster.Share), &cluster.ClassMove{Phase: cluster.MoveCopying}
		_, err = s.RestoreStoredBackup(t.Context(), s.volume.ID, op.Backup, api.StoredBackupRestoreRequest{Replace: true})
		wantError(t, err, "being moved to another class")
	})
}
