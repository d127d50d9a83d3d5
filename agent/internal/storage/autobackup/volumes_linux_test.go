package autobackup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
)

// plainVolumes is the part of a node whose volumes no task uses.
type plainVolumes struct{}

func (plainVolumes) ClusterID() cluster.ID { return cluster.ID{1} }

func (plainVolumes) HasDump(cluster.Volume) bool { return false }

func (plainVolumes) DumpVolume(context.Context, cluster.Volume, func(string) error) error {
	return errors.ErrUnsupported
}

func (plainVolumes) VolumesUsedWith(cluster.Volume) []cluster.Volume { return nil }

func (plainVolumes) ReadVolume(ctx context.Context, v cluster.Volume, _ work.BackupOptions, read work.VolumeReader) error {
	return read(ctx, v.HostPath, func(_, update func(context.Context) error) error { return update(ctx) })
}

// fakeVolumeSource is a node with one volume backed by a directory, and one that is not backed up.
type fakeVolumeSource struct {
	plainVolumes
	volume    cluster.Volume
	err       error
	restarted bool // the next poll is that of a new agent
}

func (s *fakeVolumeSource) Volumes() []cluster.Volume {
	return []cluster.Volume{s.volume, {Name: "cache", ID: cluster.ID{9}}}
}

func (s *fakeVolumeSource) ArchiveVolume(ctx context.Context, v cluster.Volume, to io.Writer, _ work.BackupOptions) error {
	if s.err != nil {
		return s.err
	}
	_, err := volume.Write(ctx, to, v.HostPath)
	return err
}

func TestVolumeBackupsFollowSchedule(t *testing.T) {
	store := buckettest.New(t)
	settings := filepath.Join(t.TempDir(), "store.env")
	text := "# the store\nexport AWS_ACCESS_KEY_ID=" + buckettest.ID + "\r\nAWS_SECRET_ACCESS_KEY=\"" + buckettest.Secret + "\"\nAWS_REGION=home-1\nAWS_ENDPOINT_URL=" + store.URL + "\n"
	if err := os.WriteFile(settings, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for to, count := range map[string]func(string) int{
		t.TempDir():                              func(to string) int { entries, _ := os.ReadDir(to); return len(entries) },
		"s3://" + buckettest.Bucket + "/nightly": func(string) int { return len(store.Objects()) },
	} {
		node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
		now, last, reports := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), cluster.VolumeBackup{}, 0
		runner := newVolumeBackupRunner(config.VolumeBackup{To: to, Volumes: []string{"da*"}, Interval: time.Hour, Keep: 3, EnvFile: settings}, node)
		runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { last, reports = b, reports+1 }
		advance := func(d time.Duration) {
			t.Helper()
			now = now.Add(d)
			runner.run(t.Context(), func() time.Time { return now })
		}
		for range 5 {
			advance(time.Hour)
			advance(time.Minute)
		}
		if reports != 5 || count(to) != 3 || last.At != now.Add(-time.Minute).UnixNano() || !strings.HasPrefix(last.Place, to+"/data-07000000-") {
			t.Errorf("%s: %d backups written, %d kept, last %+v; want 5, 3 and one from a minute ago", to, reports, count(to), last)
		}
		runner.next = map[cluster.ID]time.Time{} // as after a restart
		advance(time.Minute)
		if reports != 5 {
			t.Errorf("%s: an agent restart triggered another backup", to)
		}
		node.err = errors.New("the disk fails")
		advance(time.Hour)
		if reports != 6 || !strings.Contains(last.Fault, "the disk fails") || count(to) != 3 {
			t.Errorf("%s: after a failure: %d backups, last report %+v; want 3 and the disk error", to, count(to), last)
		}
		advance(time.Minute)
		node.err = nil
		advance(volumeRetryDelay)
		if reports != 7 || last.Fault != "" {
			t.Errorf("%s: last report = %+v, want a successful retry", to, last)
		}
		runner.isOldCopy = func(context.Context, cluster.Volume) bool { return true }
		if advance(2 * time.Hour); reports != 7 {
			t.Errorf("%s: an old copy was backed up", to)
		}
	}
}

// pollBackups returns a source with one volume, and a function that advances the clock, polls once
// and returns all reports so far.
func pollBackups(t *testing.T, to string) (*fakeVolumeSource, func(time.Duration) []cluster.VolumeBackup) {
	node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	var runner *volumeBackupRunner
	var reports []cluster.VolumeBackup
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	return node, func(d time.Duration) []cluster.VolumeBackup {
		if now = now.Add(d); runner == nil || node.restarted {
			runner, node.restarted = newVolumeBackupRunner(config.VolumeBackup{To: to, Volumes: []string{"data"}, Interval: time.Hour, Keep: 3}, node), false
			runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { reports = append(reports, b) }
			runner.recorded = func(_ context.Context, v cluster.Volume) *cluster.VolumeBackup {
				if v.ID != node.volume.ID {
					return nil
				}
				var status cluster.VolumeBackup
				for _, b := range reports {
					status.At, status.Failed = max(status.At, b.At), b.Failed
				}
				return &status
			}
		}
		runner.run(t.Context(), func() time.Time { return now })
		return reports
	}
}

func TestBackupWaitsForStartingTask(t *testing.T) {
	node, poll := pollBackups(t, t.TempDir())
	node.err = fmt.Errorf("task is starting: %w", work.ErrTaskStarting)
	if reports := poll(0); len(reports) != 0 {
		t.Errorf("a short wait is reported: %+v", reports)
	}
	poll(taskStartTimeout)
	if reports := poll(volumePollInterval); len(reports) != 1 || !strings.Contains(reports[0].Fault, "is starting") {
		t.Errorf("after a long wait: %+v, want one \"is starting\" fault", reports)
	}
	node.err = nil
	if reports := poll(volumePollInterval); len(reports) != 2 || reports[1].At == 0 {
		t.Errorf("once the task runs: %+v, want a second report with a backup", reports)
	}
}

// newBackupStore starts an object store, and selects it in the environment.
func newBackupStore(t *testing.T) *buckettest.Server {
	store := buckettest.New(t)
	for _, name := range []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION", "AWS_USE_INSTANCE_ROLE"} {
		t.Setenv(name, store.Setting(name))
	}
	return store
}

func isDownload(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, ".zst")
}

func refuseDownloads(r *http.Request) int {
	if isDownload(r) {
		return http.StatusForbidden
	}
	return 0
}

func TestUnverifiedBackupIsVerifiedOnRetry(t *testing.T) {
	for _, c := range []struct{ damaged, restarted bool }{{}, {damaged: true}, {restarted: true}, {damaged: true, restarted: true}} {
		store := newBackupStore(t)
		store.Refuse(refuseDownloads)
		node, poll := pollBackups(t, "s3://"+buckettest.Bucket)
		poll(0)
		if reports := poll(volumeRetryDelay); len(reports) != 2 || reports[1].Fault == "" || len(store.Objects()) != 1 {
			t.Errorf("while reading fails: %d objects, %+v; want 1 object and a second report with a fault", len(store.Objects()), reports)
		}
		store.Refuse(nil)
		first := ""
		for name, content := range store.Objects() {
			if first = name; c.damaged {
				store.Put(name, content[:len(content)/2])
			}
		}
		node.restarted = c.restarted
		reports := poll(volumeRetryDelay)
		if _, kept := store.Objects()[first]; len(reports) != 3 || reports[2].At == 0 || len(store.Objects()) != 1 || kept == c.damaged {
			t.Errorf("%+v: %d objects, first kept = %v, reports %+v; want 1 object, replaced only if damaged", c, len(store.Objects()), kept, reports)
		}
	}
}

func TestUnverifiedBackupsDoNotDisplaceGoodOnes(t *testing.T) {
	store := newBackupStore(t)
	_, poll := pollBackups(t, "s3://"+buckettest.Bucket)
	poll(0)
	poll(time.Hour)
	good := slices.Collect(maps.Keys(store.Objects()))
	store.Refuse(refuseDownloads)
	for range 4 {
		poll(time.Hour)
	}
	store.Refuse(nil)
	poll(volumeRetryDelay) // verifies the newest
	if now := store.Objects(); len(now) != 6 || now[good[0]] == nil || now[good[1]] == nil {
		t.Errorf("after the fault: %q, want 6 objects, including both good backups", slices.Sorted(maps.Keys(now)))
	}
	poll(time.Hour)
	if poll(time.Hour); len(store.Objects()) != 3 {
		t.Errorf("with three newer good backups: %q, want 3 objects", slices.Sorted(maps.Keys(store.Objects())))
	}
}

// TestFailedDeletionIsNotRetriedEarly uses a key that may not delete objects.
func TestFailedDeletionIsNotRetriedEarly(t *testing.T) {
	store := newBackupStore(t)
	var downloads atomic.Int32
	store.Refuse(func(r *http.Request) int {
		if isDownload(r) {
			downloads.Add(1)
		}
		if r.Method == http.MethodDelete {
			return http.StatusForbidden
		}
		return 0
	})
	node, poll := pollBackups(t, "s3://"+buckettest.Bucket)
	for range 4 {
		poll(time.Hour)
	}
	poll(volumeRetryDelay)
	node.restarted = true
	reports := poll(volumeRetryDelay)
	if len(reports) != 5 || reports[3].At == 0 || !strings.Contains(reports[4].Fault, "expired ones cannot be deleted") || downloads.Load() != 4 {
		t.Errorf("got %d downloads, reports %+v; want 4 downloads and a fifth report about the deletion", downloads.Load(), reports)
	}
}

func TestCronBackupsCatchUpOnceAndExpireWithPlainOnes(t *testing.T) {
	//lint:ignore SA1019 backups use X25519 keys
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	schedule := config.VolumeBackup{To: t.TempDir(), Volumes: []string{"data"}, Cron: "0 3 * * *", TimeZone: "Europe/Berlin", Keep: 2}
	// expect starts an agent at a time in March, and compares the stored files.
	expect := func(day, hour int, want ...string) {
		t.Helper()
		runner := newVolumeBackupRunner(schedule, node)
		runner.report = func(context.Context, cluster.Volume, cluster.VolumeBackup) {}
		for minute := range 2 {
			runner.run(t.Context(), func() time.Time { return time.Date(2026, 3, day, hour, minute, 0, 0, time.UTC) })
		}
		entries, _ := os.ReadDir(schedule.To)
		var got []string
		for _, entry := range entries {
			got = append(got, strings.TrimPrefix(entry.Name(), "data-07000000-202603"))
		}
		if !slices.Equal(got, want) {
			t.Errorf("day %d, hour %d: got %q, want %q", day, hour, got, want)
		}
	}
	expect(1, 12, "01-120000.tar.zst")
	expect(2, 1, "01-120000.tar.zst")
	expect(2, 2, "01-120000.tar.zst", "02-020000.tar.zst")
	schedule.Recipients = []string{key.Recipient().String()}
	expect(9, 12, "02-020000.tar.zst", "09-120000.tar.zst.age", "09-120000.tar.zst.age.sha256")
	expect(9, 13, "02-020000.tar.zst", "09-120000.tar.zst.age", "09-120000.tar.zst.age.sha256")
	schedule.Recipients = nil
	expect(10, 2, "09-120000.tar.zst.age", "09-120000.tar.zst.age.sha256", "10-020000.tar.zst")
	expect(11, 2, "10-020000.tar.zst", "11-020000.tar.zst")
}

func TestScheduleIgnoresOtherVolumesWithTheSameShortID(t *testing.T) {
	for _, c := range []struct {
		name, other string
		created     time.Time
		stays       bool
	}{
		{"another name", "logs-07000000-20260301-125900.tar.zst", time.Unix(0, 0), true},
		{"a deleted volume", "data-07000000-20260301-123000.tar.zst", time.Date(2026, 3, 1, 12, 59, 0, 0, time.UTC), true},
		{"created by a wrong clock", "data-07000000-20260301-110000.tar.zst", time.Date(2028, 1, 1, 0, 0, 0, 0, time.UTC), false},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, c.other), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		node, poll := pollBackups(t, dir)
		node.volume.CreateTime = c.created.UnixNano()
		if len(poll(time.Hour)) != 1 {
			t.Errorf("%s: the volume was not backed up", c.name)
		}
		for range 4 {
			poll(time.Hour)
		}
		if _, err := os.Stat(filepath.Join(dir, c.other)); (err == nil) != c.stays {
			t.Errorf("%s: Stat after expiry = %v, want kept = %v", c.name, err, c.stays)
		}
	}
}

func TestBackupsContinueAfterAClockWasAhead(t *testing.T) {
	const decade = 10 * 365 * 24 * time.Hour
	to := t.TempDir()
	_, advance := pollBackups(t, to)
	advance(decade)
	advance(time.Hour)
	advance(time.Hour)
	advance(-decade)
	advance(time.Hour)
	if reports := advance(time.Hour); len(reports) != 6 || reports[5].Fault != "" {
		t.Errorf("reports = %+v, want 6 successful backups", reports)
	}
	if kept, _ := filepath.Glob(filepath.Join(to, "data-*-2026*")); len(kept) != 3 {
		t.Errorf("backups with the correct date = %q, want 3", kept)
	}
}

// leavingVolume is a node whose volume is moved away during its backup.
type leavingVolume struct {
	fakeVolumeSource
	moved bool
}

func (s *leavingVolume) Volumes() []cluster.Volume {
	if s.moved {
		return nil
	}
	return []cluster.Volume{s.volume}
}

func (s *leavingVolume) ArchiveVolume(context.Context, cluster.Volume, io.Writer, work.BackupOptions) error {
	s.moved = true
	return os.ErrNotExist
}

func TestMoveDuringABackupIsNotAFailure(t *testing.T) {
	node := &leavingVolume{fakeVolumeSource: fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}}}}
	runner := newVolumeBackupRunner(config.VolumeBackup{To: t.TempDir(), Interval: time.Hour, Keep: 1}, node)
	runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { t.Errorf("it has reported %+v", b) }
	if runner.run(t.Context(), time.Now); !node.moved {
		t.Error("no backup has started")
	}
}
