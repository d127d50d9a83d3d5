package autobackup

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// oneVolume is a node with a volume that is a folder.
type oneVolume struct {
	volume cluster.Volume
	fault  error
}

func (o *oneVolume) Volumes() []cluster.Volume {
	return []cluster.Volume{o.volume, {Name: "cache", ID: cluster.ID{9}}}
}

func (o *oneVolume) SaveVolume(ctx context.Context, v cluster.Volume, to io.Writer) error {
	if o.fault != nil {
		return o.fault
	}
	_, err := volume.Write(ctx, to, v.HostPath)
	return err
}

func TestVolumesAreBackedUpByTheClock(t *testing.T) {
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
		node := &oneVolume{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
		now, last, notes := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), cluster.VolumeBackup{}, 0
		k := &volumeKeeper{plan: config.VolumeBackup{To: to, Volumes: []string{"da*"}, Interval: time.Hour, Keep: 3, EnvFile: settings}, node: node, next: map[cluster.ID]time.Time{},
			note: func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { last, notes = b, notes+1 }}
		pass := func(d time.Duration) {
			t.Helper()
			now = now.Add(d)
			if err := k.run(t.Context(), func() time.Time { return now }); err != nil {
				t.Fatal(err)
			}
		}
		for range 5 {
			pass(time.Hour)
			pass(time.Minute)
		}
		if notes != 5 || count(to) != 3 || last.At != now.Add(-time.Minute).UnixNano() || !strings.HasPrefix(last.Place, to+"/data-07000000-") {
			t.Errorf("%s: %d backups were written, %d are kept, the last is %+v", to, notes, count(to), last)
		}
		k.next = map[cluster.ID]time.Time{} // as after a start
		pass(time.Minute)
		if notes != 5 {
			t.Errorf("%s: the agent's start made another backup", to)
		}
		node.fault = errors.New("the disk fails")
		pass(time.Hour)
		if notes != 6 || !strings.Contains(last.Fault, "the disk fails") || count(to) != 3 {
			t.Errorf("%s: after a failure %d are left, noted is %+v", to, count(to), last)
		}
		pass(time.Minute)
		node.fault = nil
		pass(volumeRetry)
		if notes != 7 || last.Fault != "" {
			t.Errorf("%s: it was not tried again in time: %+v", to, last)
		}
		k.oldCopy = func(context.Context, cluster.Volume) bool { return true }
		if pass(2 * time.Hour); notes != 7 {
			t.Errorf("%s: an old copy was backed up", to)
		}
	}
}
