package autobackup

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fakeVolumeStore is a node with one volume, and an API client for its routes.
type fakeVolumeStore struct {
	plainVolumes
	*api.Client
	mux      *http.ServeMux
	runner   *volumeBackupRunner
	volume   cluster.Volume
	inUse    bool
	slow     time.Duration // how long a backup takes
	startsAt time.Time     // the volume's task is starting until then
	restores int
	reports  []cluster.VolumeBackup
}

func newFakeVolumeStore(t *testing.T, schedule config.VolumeBackup) *fakeVolumeStore {
	s := &fakeVolumeStore{mux: http.NewServeMux(), volume: cluster.Volume{Namespace: "shop", Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	s.runner = newVolumeBackupRunner(schedule, s)
	s.runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { s.reports = append(s.reports, b) }
	t.Cleanup(s.runner.requests.accept(&operationEnv{t.Context(), schedule, &s.runner.assignments, s, s.runner.tracker, s.runner.report, nil}))
	s.runner.requests.Register(s.mux)
	s.Client, _ = api.New(api.Config{HTTP: &http.Client{Transport: s}})
	return s
}

func (s *fakeVolumeStore) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s.mux.ServeHTTP(w, r)
	return w.Result(), nil
}

func (s *fakeVolumeStore) Volumes() []cluster.Volume { return []cluster.Volume{s.volume} }

func (s *fakeVolumeStore) Volume(cluster.ID) (cluster.Volume, error) { return s.volume, nil }

func (s *fakeVolumeStore) ArchiveVolume(ctx context.Context, v cluster.Volume, to io.Writer, _ work.BackupOptions) error {
	if time.Now().Before(s.startsAt) {
		return work.ErrTaskStarting
	}
	<-time.After(s.slow)
	_, err := volume.WriteBackup(ctx, to, v.HostPath, v)
	return err
}

func (s *fakeVolumeStore) RestoreVolume(ctx context.Context, _ cluster.Volume, _ bool, open func() (io.Reader, error)) (volume.Sum, error) {
	if s.inUse {
		return volume.Sum{}, cluster.Errorf(cluster.CodeRejected, "it is in use")
	}
	from, err := open()
	if err != nil {
		return volume.Sum{}, err
	}
	s.restores++
	return volume.Verify(ctx, from)
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestRequestedRestoreReadsOnlyTheVolumesBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		//lint:ignore SA1019 backups use X25519 keys
		key, _ := age.GenerateX25519Identity()
		s := newFakeVolumeStore(t, config.VolumeBackup{To: t.TempDir(), Interval: time.Hour, Keep: 1, Recipients: []string{key.Recipient().String()}})
		op, err := s.CreateStoredBackup(t.Context(), s.volume.ID)
		if err != nil || op.Running() || op.Bytes == 0 || len(s.reports) != 1 {
			t.Fatalf("got %+v, %v, reports %+v; want a finished, non-empty backup and 1 report", op, err, s.reports)
		}
		restore := func(name, identity string) error {
			_, err := s.RestoreStoredBackup(t.Context(), s.volume.ID, name, api.StoredBackupRestoreRequest{Identity: identity, Replace: true})
			return err
		}
		wantError(t, restore(op.Backup, ""), "needs the age identity (private key) of "+key.Recipient().String())
		wantError(t, restore(op.Backup, "hunter2"), "it is not an age identity")
		wantError(t, restore("../"+op.Backup, key.String()), "has no stored backup")
		s.inUse = true
		wantError(t, restore(op.Backup, key.String()), "in use")
		s.inUse, s.volume.Namespace = false, "other"
		wantError(t, restore(op.Backup, key.String()), "was made of another volume")
		s.volume.Namespace, s.volume.ID = "shop", cluster.ID{8}
		wantError(t, restore(op.Backup, key.String()), "has no stored backup")
		s.volume.ID = cluster.ID{7}
		if err := restore(op.Backup, key.String()); err != nil || s.restores != 1 {
			t.Errorf("got %d restores, %v; want 1 restore", s.restores, err)
		}
	})
}

func TestBackupWithoutNamespaceMustBeNewerThanItsVolume(t *testing.T) {
	created := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	v := cluster.Volume{Namespace: "shop", CreateTime: created.UnixNano()}
	for age, allowed := range map[time.Duration]bool{time.Hour: true, -time.Second: true, -time.Hour: false} {
		if err := checkOrigin(api.ArchiveRequest{Volume: v}, archive.Backup{At: created.Add(age)}, volume.Info{}); (err == nil) != allowed {
			t.Errorf("backup %s after volume creation: error = %v, want allowed = %v", age, err, allowed)
		}
	}
}

func TestSlowBackupContinuesAndSatisfiesTheSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := newFakeVolumeStore(t, config.VolumeBackup{To: dir, Interval: time.Hour, Keep: 1})
		poll := func() {
			s.runner.run(t.Context(), time.Now)
		}
		poll()
		<-time.After(2 * time.Hour)
		s.slow = time.Minute
		ctx, cancel := context.WithCancel(t.Context())
		op, err := s.CreateStoredBackup(ctx, s.volume.ID)
		if cancel(); err != nil || !op.Running() {
			t.Fatalf("got %+v, %v; want a running operation", op, err)
		}
		_, err = s.CreateStoredBackup(t.Context(), s.volume.ID)
		if wantError(t, err, `a backup of volume "data" is in progress`); cluster.ReasonOf(err) != cluster.ErrorBackupInProgress {
			t.Errorf("the reason is %q", cluster.ReasonOf(err))
		}
		poll() // it is due, but must wait
		<-time.After(2 * time.Minute)
		if due := s.runner.tracker.status(s.volume.ID).Due; !due.Equal(op.Started.Add(time.Hour)) {
			t.Errorf("before the next poll, a backup is due at %v", due)
		}
		poll()
		stored, err := s.StoredBackups(t.Context(), s.volume.ID)
		if err != nil || len(stored.Backups) != 2 || stored.Backups[0].Name != op.Backup || stored.Operation.Running() || !stored.Due.Equal(op.Started.Add(time.Hour)) || stored.Schedule != "every 1h" {
			t.Errorf("got %+v, %v; want 2 backups, the requested one first and the next due in 1h", stored, err)
		}
		os.RemoveAll(dir)
		if stored, err := s.StoredBackups(t.Context(), s.volume.ID); err != nil || !strings.Contains(stored.ListError, "does not exist") {
			t.Errorf("without the directory: %+v, %v; want a \"does not exist\" list error", stored, err)
		}
	})
}

func TestNodeWithoutDestinationOrRoutesSaysSo(t *testing.T) {
	s := newFakeVolumeStore(t, config.VolumeBackup{})
	if stored, err := s.StoredBackups(t.Context(), s.volume.ID); err != nil || stored.Destination != "" {
		t.Errorf("got %+v, %v; want no destination", stored, err)
	}
	_, err := s.CreateStoredBackup(t.Context(), s.volume.ID)
	wantError(t, err, "has no backup destination")
	s.mux = http.NewServeMux()
	_, err = s.CreateStoredBackup(t.Context(), s.volume.ID)
	wantError(t, err, "upgrade it")
}

func TestBackupsExpireAlthoughRequestsKeepPostponingTheSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := newFakeVolumeStore(t, config.VolumeBackup{To: dir, Interval: time.Hour, Keep: 2})
		poll := func() (stored int) {
			s.runner.run(t.Context(), time.Now)
			entries, _ := os.ReadDir(dir)
			return len(entries)
		}
		for i, want := range []int{1, 2, 3, 2, 3, 2} {
			before := poll()
			if _, err := s.CreateStoredBackup(t.Context(), s.volume.ID); err != nil {
				t.Fatal(err)
			}
			if stored := poll(); i > 0 && stored != before+1 {
				t.Errorf("request %d left %d of %d earlier backups", i, stored-1, before)
			}
			<-time.After(40 * time.Minute)
			if stored := poll(); stored != want {
				t.Errorf("after request %d: %d backups, want %d", i, stored, want)
			}
		}
	})
}

func TestAgentStopsWithoutABlockedRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests Operations
		stop, deadShare := requests.accept(&operationEnv{}), make(chan struct{})
		defer close(deadShare)
		_, err := requests.start(cluster.Volume{}, api.VolumeOperation{Restore: true}, func(*operation) (string, error) {
			<-deadShare
			return "", nil
		})
		start := time.Now()
		if stop(); err != nil || time.Since(start) != restoreStopTimeout {
			t.Errorf("stopped after %v (%v), want %v", time.Since(start), err, restoreStopTimeout)
		}
	})
}

func TestRequestedBackupWaitsBrieflyForAStartingTask(t *testing.T) {
	for startup, want := range map[time.Duration]int{3 * time.Second: 1, time.Hour: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeVolumeStore(t, config.VolumeBackup{To: t.TempDir(), Interval: time.Hour, Keep: 1})
			s.startsAt = time.Now().Add(startup)
			op, err := s.runner.requests.startBackup(s.runner.requests.env, s.volume, 0)
			if err != nil {
				t.Fatal(err)
			}
			if <-op.done; len(s.reports) != want || errors.Is(op.err, work.ErrTaskStarting) != (want == 0) {
				t.Errorf("a start of %v: got the error %v and %d backups, want %d", startup, op.err, len(s.reports), want)
			}
		})
	}
}
